//! ShareAcknowledge: acknowledges records. Handled as a ShareFetch that acquires no records and
//! does not change the session's partitions (KIP-932).

use ottla_wire::{
    ErrorCode, SharePartitionResponse,
    messages::{
        ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
        share_acknowledge_request::AcknowledgeTopic,
        share_acknowledge_response::{
            LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
        },
        share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic},
    },
};

use super::share_fetch;
use crate::{context::RequestContext, outbox::File};

pub(super) async fn handle(
    cx: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let request = ShareFetchRequest::default()
        .with_group_id(request.group_id)
        .with_member_id(request.member_id)
        .with_share_session_epoch(request.share_session_epoch)
        .with_is_renew_ack(request.is_renew_ack)
        .with_max_bytes(0)
        .with_topics(request.topics.into_iter().map(fetch_topic).collect());
    let response = share_fetch::respond(cx, request).await;
    let topics = response.topics.into_iter().map(|(topic_id, rows)| {
        ShareAcknowledgeTopicResponse::default()
            .with_topic_id(topic_id)
            .with_partitions(rows.into_iter().map(row).collect())
    });
    let endpoints = response.node_endpoints.into_iter().map(|endpoint| {
        NodeEndpoint::default()
            .with_node_id(endpoint.node_id.into())
            .with_host(endpoint.host)
            .with_port(endpoint.port)
            .with_rack(endpoint.rack)
    });
    let (code, message) = response.error.unzip();
    ShareAcknowledgeResponse::default()
        .with_error_code(code.map_or(0, ErrorCode::code))
        .with_error_message(message.map(Into::into))
        .with_acquisition_lock_timeout_ms(response.acquisition_lock_timeout_ms)
        .with_responses(topics.collect())
        .with_node_endpoints(endpoints.collect())
}

fn fetch_topic(topic: AcknowledgeTopic) -> FetchTopic {
    let partitions = topic.partitions.into_iter().map(|partition| {
        let batches = partition.acknowledgement_batches.into_iter().map(|batch| {
            AcknowledgementBatch::default()
                .with_first_offset(batch.first_offset)
                .with_last_offset(batch.last_offset)
                .with_acknowledge_types(batch.acknowledge_types)
        });
        FetchPartition::default()
            .with_partition_index(partition.partition_index)
            .with_acknowledgement_batches(batches.collect())
    });
    FetchTopic::default()
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

fn row(row: SharePartitionResponse<File>) -> PartitionData {
    let (code, message) = row.acknowledge_error.unzip();
    let leader = LeaderIdAndEpoch::default()
        .with_leader_id(row.current_leader.leader_id)
        .with_leader_epoch(row.current_leader.leader_epoch);
    PartitionData::default()
        .with_partition_index(row.partition_index)
        .with_error_code(code.map_or(0, ErrorCode::code))
        .with_error_message(message.map(Into::into))
        .with_current_leader(leader)
}
