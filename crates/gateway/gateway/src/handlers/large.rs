//! Chooses the requests that would occupy a network thread for too long (guarantee
//! `tenant-fairness`).

use bytes::Bytes;

use ottla_wire::{Api, decode_request, messages::MetadataRequest};

use super::metadata;
use crate::{
    budgets::is_bulk_description, connection::LARGE_DECODED_BYTES, context::RequestContext,
};

/// The most topics and partitions of a Metadata response that a network thread builds.
const METADATA_ROWS_MAX: usize = 5_000;

/// Returns whether a request is large, or can be expected to have a large response.
pub(super) fn is_large(cx: &RequestContext, body: &[u8], decoded_bytes: usize) -> bool {
    let api = cx.header.api;
    match api {
        // It checks the caller's right to each event of the history, which takes milliseconds.
        Api::DescribeEvents => true,
        // These compile patterns, decompress, or visit every connection.
        Api::GetTelemetrySubscriptions | Api::PushTelemetry | Api::DescribeClients => true,
        // Each group can add a topology description of megabytes.
        Api::StreamsGroupDescribe if cx.version() >= 1 => true,
        _ if decoded_bytes > decoded_bytes_max(api) => true,
        _ => api == Api::Metadata && has_many_rows(cx, body),
    }
}

fn decoded_bytes_max(api: Api) -> usize {
    match api {
        Api::OffsetFetch => 16 << 10,
        // Each config is validated, and an unknown key is compared with all known ones.
        Api::CreateTopics | Api::AlterConfigs | Api::IncrementalAlterConfigs => 16 << 10,
        // Each item waits for its line in the audit log.
        Api::DeleteGroups | Api::DeleteRecords | Api::DeleteTopics | Api::CreatePartitions => {
            2 << 10
        }
        // About 20 resources of DescribeConfigs, each of which is answered with kilobytes.
        _ if is_bulk_description(api) => 2 << 10,
        _ => LARGE_DECODED_BYTES,
    }
}

fn has_many_rows(cx: &RequestContext, body: &[u8]) -> bool {
    let request = decode_request::<MetadataRequest>(cx.version(), Bytes::copy_from_slice(body));
    let (Ok(request), image, mut rows) = (request, cx.image(), 0) else {
        return false;
    };
    // Hidden topics do not count, so that the response time does not reveal them.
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
    fn only_a_description_of_many_resources_is_large() {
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
