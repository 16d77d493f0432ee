//! Makes clients switch away from a *silent leader* before their request timeout
//! (docs/internals/replication.md#refresh-hints). A silent leader is frozen or unreachable, but has
//! not closed its connections.
//!
//! After the controller has fenced such a leader, each connection that was already open gets one
//! metadata refresh hint in its next Produce or Fetch response. A producer gets the hint only if it
//! is idempotent and uses no transactions.
//!
//! # Invariants
//! * No connection is closed, and no batch is rejected.
//! * A producer that gets the hint behaves as if the leader's process had been killed.

use std::sync::Arc;

use ottla_broker::{FetchPartition, SilentLeader};
use ottla_metadata::Image;
use ottla_types::PartitionId;
use ottla_wire::{
    ErrorCode,
    messages::{
        BrokerId, ProduceResponse,
        produce_response::{LeaderIdAndEpoch, NodeEndpoint},
    },
};

use crate::{
    context::RequestContext,
    translate::{endpoints::endpoint, leader_hint::current_leader},
};

/// The oldest Fetch version that gets a refresh hint. Older clients may mishandle the hint's error
/// code: kafkajs, for example, does not treat it as a sign of stale metadata.
const FETCH_VERSION_MIN: i16 = 13;
/// The client libraries (KIP-511 names) whose consumers get a refresh hint. librdkafka is excluded:
/// it would keep consuming while it cannot commit to a frozen coordinator, and later consume those
/// records again (docs/internals/replication.md#no-worse-than-kafka).
const CONSUMERS_THAT_FOLLOW_HINTS: [&str; 2] =
    ["apache-kafka-java", ottla_wire::CLIENT_SOFTWARE_NAME];
/// The first Produce version with leader hints (KIP-951).
const PRODUCE_VERSION_MIN: i16 = 10;

/// Gives a consumer a metadata refresh hint, if one is due. The hint is a retriable error on one
/// partition of a topic that had a silent leader. The consumer then refreshes its metadata and
/// fetches the same offset again.
pub(crate) fn add_hint_for_consumer(
    cx: &RequestContext,
    image: &Image,
    partitions: &mut [Result<FetchPartition, ErrorCode>],
) {
    let Some(leaders) = take_due_hint(cx, image).filter(|_| cx.version() >= FETCH_VERSION_MIN)
    else {
        return;
    };
    if !CONSUMERS_THAT_FOLLOW_HINTS.contains(&cx.peer.client.software()[0]) {
        return;
    }
    let is_affected = |id: PartitionId| {
        still_fenced(&leaders, image).any(|leader| leader.topics.contains(&id.topic_id))
    };
    let mut rows = partitions.iter_mut();
    if let Some(row) = rows.find(|row| row.as_ref().is_ok_and(|row| is_affected(row.id))) {
        *row = Err(ErrorCode::ReplicaNotAvailable);
    }
}

/// Gives a producer a metadata refresh hint, if one is due: adds the current leader to the
/// response's first partition, `id`, and lists each silent leader's endpoint with port 0.
///
/// librdkafka closes its connection to a broker whose address changes, and then refreshes its
/// metadata. A leadership error would not work, because librdkafka follows the error's leader hint
/// without a refresh.
pub(crate) fn add_hint_for_producer(
    cx: &RequestContext,
    image: &Image,
    id: PartitionId,
    response: &mut ProduceResponse,
) {
    let Some(leaders) = take_due_hint(cx, image).filter(|_| cx.version() >= PRODUCE_VERSION_MIN)
    else {
        return;
    };
    let endpoints = still_fenced(&leaders, image).filter_map(|leader| {
        let host = &endpoint(image.broker(leader.broker_id)?, &cx.peer.listener)?.host;
        let row = NodeEndpoint::default().with_node_id(BrokerId(leader.broker_id.get()));
        Some(row.with_host(host.clone().into()).with_port(0))
    });
    let endpoints: Vec<_> = endpoints.collect();
    let topics = response.responses.iter_mut();
    let mut rows = topics.flat_map(|topic| &mut topic.partition_responses);
    if !endpoints.is_empty()
        && let Some(first) = rows.next()
        && let Some(leader) = current_leader(image, id, None)
    {
        if first.current_leader.leader_epoch < leader.leader_epoch {
            first.current_leader = LeaderIdAndEpoch::default()
                .with_leader_id(BrokerId(leader.leader_id))
                .with_leader_epoch(leader.leader_epoch);
        }
        response.node_endpoints.extend(endpoints);
    }
}

fn take_due_hint(cx: &RequestContext, image: &Image) -> Option<Arc<Vec<SilentLeader>>> {
    cx.refresh_hints.as_ref()?.take(cx.broker(), image)
}

fn still_fenced<'a>(
    leaders: &'a [SilentLeader],
    image: &Image,
) -> impl Iterator<Item = &'a SilentLeader> {
    leaders.iter().filter(|leader| leader.is_fenced(image))
}
