//! OffsetForLeaderEpoch: returns the end offset of a leader epoch in the leader's log (KIP-320).

use ottla_access::{Operation, Resource};
use ottla_types::LeaderEpoch;
use ottla_wire::{
    ErrorCode,
    messages::{
        OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
        offset_for_leader_epoch_request::OffsetForLeaderPartition,
        offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult},
    },
};

use crate::{
    context::RequestContext,
    translate::{error_code, lookup},
};

pub(super) async fn handle(
    cx: &RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    let is_broker = cx.allows(Operation::ClusterAction, Resource::CLUSTER);
    for topic in request.topics {
        let name = topic.topic.as_str();
        let name = if is_broker {
            Ok(name)
        } else {
            cx.authorize_item(Resource::topic(name)).map(|()| name)
        };
        let mut rows = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            rows.push(epoch_end_offset(cx, name, partition).await);
        }
        let result = OffsetForLeaderTopicResult::default().with_topic(topic.topic);
        topics.push(result.with_partitions(rows));
    }
    OffsetForLeaderEpochResponse::default().with_topics(topics)
}

async fn epoch_end_offset(
    cx: &RequestContext,
    topic: Result<&str, ErrorCode>,
    requested: &OffsetForLeaderPartition,
) -> EpochEndOffset {
    let row = EpochEndOffset::default()
        .with_partition(requested.partition)
        .with_leader_epoch(-1)
        .with_end_offset(-1);

    let id = match topic
        .and_then(|topic| lookup::partition_by_name(&cx.image(), topic, requested.partition))
    {
        Ok(id) => id,
        Err(code) => return row.with_error_code(code.code()),
    };
    // A negative leader epoch is undefined, so its end offset is -1. The leadership is still
    // checked.
    let epoch = LeaderEpoch::new(requested.leader_epoch);
    let current = LeaderEpoch::new(requested.current_leader_epoch);
    match cx
        .broker()
        .offset_for_leader_epoch(id, current, epoch.unwrap_or(LeaderEpoch::ZERO))
        .await
    {
        Ok(Some((found, end))) if epoch.is_some() => row
            .with_leader_epoch(found.get())
            .with_end_offset(end.get()),
        Ok(_) => row,
        Err(error) => row.with_error_code(error_code::list_offsets(&error).code()),
    }
}
