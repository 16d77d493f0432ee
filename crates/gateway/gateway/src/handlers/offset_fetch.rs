//! OffsetFetch: returns the committed offsets of groups.

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::{FetchOffsetsRequest, FetchedOffset, FetchedTopic};
use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, PartitionIndex};
use ottla_wire::{
    ErrorCode, StrBytes,
    messages::{
        OffsetFetchRequest, OffsetFetchResponse, TopicName,
        offset_fetch_request::{
            OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
        },
        offset_fetch_response::{
            OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
            OffsetFetchResponseTopic, OffsetFetchResponseTopics,
        },
    },
};

use crate::{
    context::RequestContext,
    translate::{error_code, first_by, lookup},
};

pub(super) async fn handle(
    cx: &RequestContext,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    if cx.version() >= 8 {
        many_groups(cx, request).await
    } else {
        one_group(cx, request).await
    }
}

async fn many_groups(cx: &RequestContext, mut request: OffsetFetchRequest) -> OffsetFetchResponse {
    // Skip duplicate group ids, so that a small request cannot produce a huge response.
    let is_first = first_by(|group: &OffsetFetchRequestGroup| group.group_id.clone());
    request.groups.retain(is_first);
    let denied = cx.take_denied(&mut request.groups, |group| {
        Resource::group(&group.group_id)
    });
    let image = cx.image();
    let by_id = cx.version() >= 10;
    let unknown = request
        .groups
        .iter_mut()
        .map(|group| match &mut group.topics {
            Some(topics) if by_id => resolve_ids(&image, topics),
            _ => Vec::new(),
        });
    let unknown: Vec<_> = unknown.collect();
    let require_stable = request.require_stable;
    let requested = request.groups.iter().map(|group| FetchOffsetsRequest {
        group_id: group.group_id.to_string(),
        member: member(group),
        topics: group.topics.as_ref().map(|topics| {
            let topics = topics.iter();
            topics
                .map(|topic| (topic.name.to_string(), indexes(&topic.partition_indexes)))
                .collect()
        }),
        require_stable,
    });
    let fetched = cx.groups().call_all(requested.collect()).await;
    let groups =
        request
            .groups
            .into_iter()
            .zip(fetched)
            .zip(unknown)
            .map(|((group, result), unknown)| {
                if let (Some(_), Ok(topics)) = (&group.topics, &result) {
                    record_lookup(cx, &group.group_id, topics);
                }
                let row = OffsetFetchResponseGroup::default().with_group_id(group.group_id);
                match result {
                    Ok(topics) => row.with_topics(
                        authorized(cx, topics, group.topics.is_some())
                            .map(|(name, partitions)| new_topic(&image, name, partitions))
                            .filter(|topic| !(by_id && topic.topic_id.is_nil()))
                            .chain(unknown)
                            .collect(),
                    ),
                    Err(error) => row.with_error_code(error_code::group(&error).code()),
                }
            });
    let denied = denied.into_iter().map(|group| {
        OffsetFetchResponseGroup::default()
            .with_group_id(group.group_id)
            .with_error_code(ErrorCode::GroupAuthorizationFailed.code())
    });
    OffsetFetchResponse::default().with_groups(groups.chain(denied).collect())
}

/// Fills in the names of topics requested by id. Removes topics with an unknown id from `topics`,
/// and returns their error rows.
fn resolve_ids(
    image: &Image,
    topics: &mut Vec<OffsetFetchRequestTopics>,
) -> Vec<OffsetFetchResponseTopics> {
    let unknown = topics.extract_if(.., |topic| {
        let found = lookup::topic_by_id(image, topic.topic_id);
        found
            .map(|found| topic.name = TopicName(found.name.to_string().into()))
            .is_err()
    });
    let rows = unknown.map(|topic| {
        let indexes = topic.partition_indexes.iter();
        let rows = indexes.map(|index| without_offset(*index, ErrorCode::UnknownTopicId));
        new_topic(image, String::new(), rows.collect()).with_topic_id(topic.topic_id)
    });
    rows.collect()
}

async fn one_group(cx: &RequestContext, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let topics = request.topics.as_ref().map(|topics| {
        let topics = topics.iter();
        topics
            .map(|topic| (topic.name.to_string(), indexes(&topic.partition_indexes)))
            .collect()
    });
    let requested = FetchOffsetsRequest {
        group_id: request.group_id.to_string(),
        member: None,
        topics,
        require_stable: request.require_stable,
    };
    let fetched = match cx.authorize_item(Resource::group(&request.group_id)) {
        Ok(()) => cx
            .groups()
            .call(requested)
            .await
            .map_err(|error| error_code::group(&error)),
        Err(code) => Err(code),
    };
    if let (Some(_), Ok(topics)) = (&request.topics, &fetched) {
        record_lookup(cx, &request.group_id, topics);
    }
    let response = OffsetFetchResponse::default();
    match fetched {
        Ok(topics) => response.with_topics(
            authorized(cx, topics, request.topics.is_some())
                .map(old_topic)
                .collect(),
        ),
        Err(code) => {
            if cx.version() >= 2 {
                return response.with_error_code(code.code());
            }
            // OffsetFetch v0-1 have no top-level error code, so set the error on every partition.
            let requested = request.topics.unwrap_or_default();
            response.with_topics(
                requested
                    .iter()
                    .map(|topic| failed_topic(topic, code))
                    .collect(),
            )
        }
    }
}

/// Records a lookup of named partitions, which a consumer makes when it is assigned them.
fn record_lookup(cx: &RequestContext, group_id: &str, topics: &[FetchedTopic]) {
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let found_any = partitions.any(|row| row.committed.is_some() || row.unstable);
    if let Some(activity) = cx.activity() {
        let names = topics.iter().map(|topic| topic.name.as_str());
        activity.on_offset_lookup(group_id, names, found_any);
    }
}

fn member(group: &OffsetFetchRequestGroup) -> Option<(String, i32)> {
    let member_id = group.member_id.as_ref()?;
    (group.member_epoch >= 0).then(|| (member_id.to_string(), group.member_epoch))
}

fn indexes(indexes: &[i32]) -> Vec<PartitionIndex> {
    indexes.iter().map(|index| PartitionIndex(*index)).collect()
}

/// One partition's committed offset, independent of the OffsetFetch response version.
struct Stored {
    partition_index: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: StrBytes,
    error: ErrorCode,
}

fn without_offset(partition_index: i32, error: ErrorCode) -> Stored {
    Stored {
        partition_index,
        offset: -1,
        leader_epoch: -1,
        metadata: StrBytes::new(),
        error,
    }
}

fn stored(fetched: FetchedOffset) -> Stored {
    let none = without_offset(fetched.partition.get(), ErrorCode::None);
    match fetched.committed {
        _ if fetched.unstable => Stored {
            error: ErrorCode::UnstableOffsetCommit,
            ..none
        },
        None => none,
        Some(committed) => Stored {
            offset: committed.offset,
            leader_epoch: committed.leader_epoch.map_or(-1, LeaderEpoch::get),
            metadata: committed.metadata.into(),
            ..none
        },
    }
}

/// Removes the offsets of denied topics. Such a topic gets an error if the request named it, and is
/// omitted otherwise.
fn authorized(
    cx: &RequestContext,
    topics: Vec<FetchedTopic>,
    named: bool,
) -> impl Iterator<Item = (String, Vec<Stored>)> {
    let visible = topics
        .into_iter()
        .filter(move |topic| named || cx.allows_item(Resource::topic(&topic.name)));
    visible.map(|topic| {
        let access = cx.authorize_item(Resource::topic(&topic.name));
        let rows = topic.partitions.into_iter().map(|fetched| match access {
            Ok(()) => stored(fetched),
            Err(error) => without_offset(fetched.partition.get(), error),
        });
        (topic.name, rows.collect())
    })
}

fn new_topic(image: &Image, name: String, partitions: Vec<Stored>) -> OffsetFetchResponseTopics {
    let rows = partitions.into_iter().map(|stored| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(stored.partition_index)
            .with_committed_offset(stored.offset)
            .with_committed_leader_epoch(stored.leader_epoch)
            .with_metadata(Some(stored.metadata))
            .with_error_code(stored.error.code())
    });
    OffsetFetchResponseTopics::default()
        .with_topic_id(lookup::topic_id(image, &name))
        .with_name(TopicName(name.into()))
        .with_partitions(rows.collect())
}

fn old_topic((name, partitions): (String, Vec<Stored>)) -> OffsetFetchResponseTopic {
    let rows = partitions.into_iter().map(old_row);
    OffsetFetchResponseTopic::default()
        .with_name(TopicName(name.into()))
        .with_partitions(rows.collect())
}

fn old_row(stored: Stored) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition::default()
        .with_partition_index(stored.partition_index)
        .with_committed_offset(stored.offset)
        .with_committed_leader_epoch(stored.leader_epoch)
        .with_metadata(Some(stored.metadata))
        .with_error_code(stored.error.code())
}

fn failed_topic(topic: &OffsetFetchRequestTopic, error: ErrorCode) -> OffsetFetchResponseTopic {
    let rows = topic
        .partition_indexes
        .iter()
        .map(|index| old_row(without_offset(*index, error)));
    OffsetFetchResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(rows.collect())
}
