//! OffsetDelete: deletes a group's committed offsets for specific partitions (KIP-496).

use std::collections::BTreeMap;

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::DeleteOffsets;
use ottla_events::Subject;
use ottla_gateway::{RequestContext, translate::error_code};
use ottla_types::PartitionIndex;
use ottla_wire::{
    ErrorCode,
    messages::{
        OffsetDeleteRequest, OffsetDeleteResponse,
        offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic},
    },
};

use crate::audit::audit;

pub(crate) async fn handle(
    cx: &RequestContext,
    mut request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let denied = cx.take_denied(&mut request.topics, |topic| Resource::topic(&topic.name));
    let requested = request.topics.iter().map(|topic| {
        let indexes = topic.partitions.iter();
        let indexes = indexes.map(|partition| PartitionIndex(partition.partition_index));
        (topic.name.to_string(), indexes.collect())
    });
    let requested: Vec<(String, Vec<PartitionIndex>)> = requested.collect();
    let audit = audit(
        cx,
        format!(
            "delete offsets of group {}: {requested:?}",
            request.group_id.0
        ),
    )
    .about(Subject::Group(request.group_id.to_string()));
    let deleted = match cx
        .groups()
        .call(DeleteOffsets {
            group_id: request.group_id.to_string(),
            topics: requested,
        })
        .await
    {
        Ok(deleted) => deleted,
        Err(error) => {
            let code = error_code::group(&error);
            audit.finish(Some(code));
            return OffsetDeleteResponse::default().with_error_code(code.code());
        }
    };
    let codes: BTreeMap<(String, PartitionIndex), ErrorCode> = deleted
        .into_iter()
        .map(|(topic, partition, result)| {
            let code = result.map_or_else(|error| error_code::group(&error), |()| ErrorCode::None);
            ((topic, partition), code)
        })
        .collect();
    // Audit the request as successful if at least one offset was deleted.
    audit.finish(
        codes
            .values()
            .copied()
            .min_by_key(|code| *code != ErrorCode::None),
    );
    let allowed = request
        .topics
        .into_iter()
        .map(|topic| (topic, ErrorCode::UnknownTopicOrPartition));
    let denied = denied
        .into_iter()
        .map(|topic| (topic, ErrorCode::TopicAuthorizationFailed));
    let topics = allowed.chain(denied).map(|(topic, fallback)| {
        let rows = topic.partitions.iter().map(|partition| {
            let key = (
                topic.name.to_string(),
                PartitionIndex(partition.partition_index),
            );
            let code = codes.get(&key).copied().unwrap_or(fallback);
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code.code())
        });
        let rows = rows.collect();
        OffsetDeleteResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(rows)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}
