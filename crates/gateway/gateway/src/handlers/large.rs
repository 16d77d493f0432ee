//! Decides which requests run on a blocking thread, because they would occupy a network thread for
//! too long (guarantee `tenant-fairness`).

use bytes::Bytes;

use ottla_wire::{Api, decode_request, messages::MetadataRequest};

use super::metadata;
use crate::{
    budgets::is_bulk_description, connection::LARGE_DECODED_BYTES, context::RequestContext,
};

/// Maximum number of topics plus partitions in a Metadata response that is built on a network
/// thread.
const METADATA_ROWS_MAX: usize = 5_000;

/// Returns whether a request is large, or can be expected to have a large response.
pub(super) fn is_large(cx: &RequestContext, body: &[u8], decoded_bytes: usize) -> bool {
    let api = cx.header.api;
    match api {
        // DescribeEvents authorizes every event of the history, which takes milliseconds.
        Api::DescribeEvents => true,
        // These APIs compile regular expressions, decompress data, or visit every connection.
        Api::GetTelemetrySubscriptions | Api::PushTelemetry | Api::DescribeClients => true,
        // From version 1 on, each described group can have a topology description of megabytes.
        Api::StreamsGroupDescribe if cx.version() >= 1 => true,
        _ if decoded_bytes > decoded_bytes_max(api) => true,
        _ => api == Api::Metadata && has_many_rows(cx, body),
    }
}

fn decoded_bytes_max(api: Api) -> usize {
    match api {
        Api::OffsetFetch => 16 << 10,
        // These APIs validate each config, and compare an unknown key with all known keys.
        Api::CreateTopics | Api::AlterConfigs | Api::IncrementalAlterConfigs => 16 << 10,
        // These APIs write a line to the audit log for each item, which can block.
        Api::DeleteGroups | Api::DeleteRecords | Api::DeleteTopics | Api::CreatePartitions => {
            2 << 10
        }
        // 2 KiB holds about 20 DescribeConfigs resources, each with a description of several KiB.
        _ if is_bulk_description(api) => 2 << 10,
        _ => LARGE_DECODED_BYTES,
    }
}

fn has_many_rows(cx: &RequestContext, body: &[u8]) -> bool {
    let request = decode_request::<MetadataRequest>(cx.version(), Bytes::copy_from_slice(body));
    let Ok(request) = request else {
        return false;
    };
    let image = cx.image();
    let mut rows = 0;
    // Topics that the client may not describe do not count, so that the response time does not
    // reveal that they exist.
    metadata::requested(&image, &request, cx.version())
        .filter(|topic| metadata::is_visible(cx, &topic.name))
        .any(|topic| {
            rows += 1 + topic.partitions.len();
            rows > METADATA_ROWS_MAX
        })
}

#[cfg(test)]
mod tests {
    use ottla_wire::decoded_bytes_max as decoded_bytes;

    use super::*;

    #[test]
    fn a_describe_request_is_large_only_if_it_names_many_resources() {
        let is_large = |resources: u8| {
            let resource = [32, 0, 1, b'g', 255, 255, 255, 255];
            let body = [
                vec![0, 0, 0, resources],
                resource.repeat(resources.into()),
                vec![1, 1],
            ];
            let api = Api::DescribeConfigs;
            decoded_bytes(api, 3, &body.concat()) > decoded_bytes_max(api)
        };
        assert_eq!([1, 5, 100].map(is_large), [false, false, true]);
    }
}
