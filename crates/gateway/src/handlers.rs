//! The list of all APIs: which handler answers which request.
//!
//! A handler is a file of the API's name with `handle(context, request) -> response`. Produce and
//! Fetch, which carry records, answer with what is to be written instead.

use std::sync::Arc;

use bytes::BytesMut;
use tokio::time::Instant;

use ottla_wire::{
    Api, DecodeError, HeaderError, HeaderSummary, ProduceDecodeError, decode_request,
    decoded_bytes_of_frame, take_header,
};

use crate::{
    connection::{Answer, Call, Service},
    context::{Peer, RequestContext, Shared},
};

mod alter_configs;
mod alter_partition_reassignments;
mod api_versions;
mod config_changes;
mod configs;
mod controller_call;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_acls;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod elect_leaders;
mod fetch;
mod find_coordinator;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod logger_changes;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod strays;
mod sync_group;
mod unregister_broker;
mod update_features;

pub(crate) use fetch::File;
pub(crate) use produce::{METADATA_WAITS_MAX, UnknownTopics};

/// How many errors a response carries, for the metrics.
pub(crate) trait CountErrors {
    /// Errors anywhere in the response.
    fn count_errors(&self) -> usize;
}

/// How many of these codes are errors.
fn count(codes: impl IntoIterator<Item = i16>) -> usize {
    codes.into_iter().filter(|code| *code != 0).count()
}

/// Why a frame closes its connection.
#[derive(Debug, thiserror::Error)]
enum Unservable {
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error("decode: {0}")]
    Decode(#[from] DecodeError),
    #[error("decode produce: {0}")]
    Produce(#[from] ProduceDecodeError),
}

/// Serves one connection's requests.
pub(crate) struct Handlers {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
}

impl Handlers {
    pub(crate) fn new(shared: Arc<Shared>, peer: Peer) -> Handlers {
        Handlers {
            shared,
            peer: Arc::new(peer),
        }
    }

    fn reject(&self, header: Option<&HeaderSummary>, error: &Unservable) -> Call<File> {
        self.shared.rejections.log(&self.peer, header, error);
        Call::Refused
    }
}

impl Service for Handlers {
    type File = File;

    fn decoded_bytes_max(&self, frame: &BytesMut) -> usize {
        decoded_bytes_of_frame(frame)
    }

    fn call(&mut self, mut frame: BytesMut) -> Call<File> {
        let frame_bytes = frame.len();
        let header = match take_header(&mut frame) {
            Ok(header) => Arc::new(header),
            Err(HeaderError::UnsupportedApiVersions { correlation_id, .. }) => {
                let answer = api_versions::unsupported(correlation_id);
                return Call::Admitted(Box::pin(std::future::ready(answer)));
            }
            Err(error) => return self.reject(HeaderSummary::peek(&frame).as_ref(), &error.into()),
        };
        let cx = RequestContext {
            shared: Arc::clone(&self.shared),
            peer: Arc::clone(&self.peer),
            header: Arc::clone(&header),
            arrived: Instant::now(),
            frame_bytes,
        };
        dispatch(cx, frame)
            .unwrap_or_else(|error| self.reject(Some(&HeaderSummary::from(&*header)), &error))
    }
}

fn dispatch(cx: RequestContext, body: BytesMut) -> Result<Call<File>, Unservable> {
    /// Decodes now, so that nonsense closes at once, and handles when the turn comes.
    macro_rules! handler {
        ($module:ident) => {{
            let request = decode_request(cx.header.api, cx.header.version, body.freeze())?;
            Call::Admitted(Box::pin(async move {
                let response = $module::handle(&cx, request).await;
                cx.answer(&response)
            }))
        }};
    }
    Ok(match cx.header.api {
        Api::Produce => produce::admit(cx, body)?,
        Api::Fetch => {
            let request = decode_request(cx.header.api, cx.header.version, body.freeze())?;
            Call::Admitted(Box::pin(async move { fetch::handle(&cx, request).await }))
        }
        Api::ListOffsets => handler!(list_offsets),
        Api::Metadata => handler!(metadata),
        Api::OffsetCommit => handler!(offset_commit),
        Api::OffsetFetch => handler!(offset_fetch),
        Api::FindCoordinator => handler!(find_coordinator),
        Api::JoinGroup => handler!(join_group),
        Api::Heartbeat => handler!(heartbeat),
        Api::LeaveGroup => handler!(leave_group),
        Api::SyncGroup => handler!(sync_group),
        Api::DescribeGroups => handler!(describe_groups),
        Api::ListGroups => handler!(list_groups),
        Api::ApiVersions => handler!(api_versions),
        Api::CreateTopics => handler!(create_topics),
        Api::DeleteTopics => handler!(delete_topics),
        Api::DeleteRecords => handler!(delete_records),
        Api::InitProducerId => handler!(init_producer_id),
        Api::OffsetForLeaderEpoch => handler!(offset_for_leader_epoch),
        Api::DescribeAcls => handler!(describe_acls),
        Api::CreateAcls => handler!(create_acls),
        Api::DeleteAcls => handler!(delete_acls),
        Api::DescribeConfigs => handler!(describe_configs),
        Api::AlterConfigs => handler!(alter_configs),
        Api::CreatePartitions => handler!(create_partitions),
        Api::ElectLeaders => handler!(elect_leaders),
        Api::IncrementalAlterConfigs => handler!(incremental_alter_configs),
        Api::UpdateFeatures => handler!(update_features),
        Api::DescribeCluster => handler!(describe_cluster),
        Api::DescribeLogDirs => handler!(describe_log_dirs),
        Api::DeleteGroups => handler!(delete_groups),
        Api::AlterPartitionReassignments => handler!(alter_partition_reassignments),
        Api::ListPartitionReassignments => handler!(list_partition_reassignments),
        Api::OffsetDelete => handler!(offset_delete),
        Api::DescribeQuorum => handler!(describe_quorum),
        Api::DescribeProducers => handler!(describe_producers),
        Api::ListConfigResources => handler!(list_config_resources),
        Api::UnregisterBroker => handler!(unregister_broker),
        Api::DescribeTopicPartitions => handler!(describe_topic_partitions),
    })
}

/// `None` for what the wire says with an empty string.
fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// What a request that was not answered in pieces answers: nothing to stream.
impl From<ottla_wire::EncodeError> for Answer<File> {
    fn from(error: ottla_wire::EncodeError) -> Answer<File> {
        tracing::error!(%error, "encode response");
        Answer::Close
    }
}
