//! AlterShareGroupOffsets: sets the start offsets of a share group without members (KIP-932).

use std::collections::BTreeMap;

use ottla_coordinator_runtime::groups::AlterShareOffsets;
use ottla_events::Subject;
use ottla_gateway::{
    RequestContext,
    translate::{error_code, lookup},
};
use ottla_types::Offset;
use ottla_wire::{
    ErrorCode,
    messages::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
        alter_share_group_offsets_response::{
            AlterShareGroupOffsetsResponsePartition as Partition,
            AlterShareGroupOffsetsResponseTopic as Topic,
        },
    },
};

use crate::audit::audit;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let image = cx.image();
    let mut offsets = BTreeMap::new();
    let mut topics = Vec::new();
    for requested in request.topics {
        let topic = cx.topic_by_name(&image, &requested.topic_name);
        let rows = requested.partitions.iter().map(|partition| {
            let id = topic.and_then(|topic| lookup::partition(topic, partition.partition_index));
            offsets.extend(id.map(|id| (id, Offset::new(partition.start_offset))));
            Partition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(id.err().map_or(0, ErrorCode::code))
        });
        topics.push(
            Topic::default()
                .with_topic_id(topic.map(|topic| topic.topic_id.uuid()).unwrap_or_default())
                .with_partitions(rows.collect())
                .with_topic_name(requested.topic_name),
        );
    }
    let group_id = request.group_id.to_string();
    let audit = audit(
        cx,
        format!("alter {} offsets of share group {group_id}", offsets.len()),
    )
    .about(Subject::Group(group_id.clone()));
    let result = cx
        .groups()
        .call_as(&cx.peer.tenant, AlterShareOffsets { group_id, offsets })
        .await;
    audit.finish(result.as_ref().err().map(error_code::group));
    let response = AlterShareGroupOffsetsResponse::default();
    match result {
        Ok(()) => response.with_responses(topics),
        Err(error) => response
            .with_error_code(error_code::group(&error).code())
            .with_error_message(Some(error.to_string().into())),
    }
}
