//! DescribeShareGroupOffsets: the start offset and lag of share partitions (KIP-932, KIP-1226).

use std::collections::{BTreeMap, BTreeSet};

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::DescribeShareOffsets;
use ottla_gateway::{
    RequestContext,
    translate::{error_code, lookup},
};
use ottla_metadata::Image;
use ottla_types::PartitionId;
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, TopicName,
        describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic as RequestTopic,
        describe_share_group_offsets_response::{
            DescribeShareGroupOffsetsResponseGroup as Group,
            DescribeShareGroupOffsetsResponsePartition as Partition,
            DescribeShareGroupOffsetsResponseTopic as Topic,
        },
    },
};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::new();
    let mut seen = BTreeSet::new();
    for group in request.groups {
        // Skip duplicate group ids, so that a small request cannot produce a huge response.
        if !seen.insert(group.group_id.clone()) {
            continue;
        }
        let row = match describe(cx, &group.group_id, group.topics).await {
            Ok(topics) => Group::default().with_topics(topics),
            Err(code) => Group::default().with_error_code(code.code()),
        };
        groups.push(row.with_group_id(group.group_id));
    }
    DescribeShareGroupOffsetsResponse::default().with_groups(groups)
}

async fn describe(
    cx: &RequestContext,
    group_id: &str,
    topics: Option<Vec<RequestTopic>>,
) -> Result<Vec<Topic>, ErrorCode> {
    cx.authorize_item(Resource::group(group_id))?;
    let states = cx
        .groups()
        .call(DescribeShareOffsets(group_id.to_owned()))
        .await;
    let states = states.map_err(|error| error_code::group(&error))?;
    let ids: Vec<PartitionId> = states.keys().copied().collect();
    let image = cx.image();
    let topics = topics.unwrap_or_else(|| visible_topics(cx, &image, &ids));
    let bounds = cx.shares().log_bounds(ids).await;
    let stored = states.into_iter().map(|(id, state)| {
        let row = Partition::default()
            .with_start_offset(state.start_offset.get())
            .with_leader_epoch(state.leader_epoch.get())
            .with_lag(bounds.get(&id).map_or(-1, |log| state.lag(log.clone())));
        (id, row)
    });
    let stored: BTreeMap<PartitionId, Partition> = stored.collect();
    let topics = topics.into_iter().map(|requested| {
        let topic = cx.topic_by_name(&image, &requested.topic_name);
        // As in Kafka, an unknown partition has no offset and no error.
        let denied = topic
            .err()
            .filter(|code| *code == ErrorCode::TopicAuthorizationFailed);
        let absent = Partition::default()
            .with_start_offset(-1)
            .with_error_code(denied.map_or(0, ErrorCode::code));
        let rows = requested.partitions.iter().map(|index| {
            let id = topic
                .and_then(|topic| lookup::partition(topic, *index))
                .ok();
            id.and_then(|id| stored.get(&id))
                .unwrap_or(&absent)
                .clone()
                .with_partition_index(*index)
        });
        Topic::default()
            .with_topic_id(topic.map(|topic| topic.topic_id.uuid()).unwrap_or_default())
            .with_partitions(rows.collect())
            .with_topic_name(requested.topic_name)
    });
    Ok(topics.collect())
}

/// Groups sorted partitions by topic, without the topics that the client may not describe.
fn visible_topics(cx: &RequestContext, image: &Image, ids: &[PartitionId]) -> Vec<RequestTopic> {
    let topics = ids
        .chunk_by(|a, b| a.topic_id == b.topic_id)
        .filter_map(|ids| {
            let name = &image.topics.get(&ids[0].topic_id)?.name;
            cx.allows_item(Resource::topic(name)).then(|| {
                RequestTopic::default()
                    .with_topic_name(TopicName(name.clone().into()))
                    .with_partitions(ids.iter().map(|id| id.partition.get()).collect())
            })
        });
    topics.collect()
}
