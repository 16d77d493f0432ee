//! OffsetCommit and OffsetFetch requests.

use std::{collections::BTreeMap, sync::Arc};

use tokio::time::Instant;

use ottla_wire::{
    ErrorCode,
    messages::{
        GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
        OffsetFetchResponse,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch_request::{
            OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
        },
        offset_fetch_response::OffsetFetchResponseGroup,
    },
};

use super::{Coordinator, GroupError, GroupQuery};
use crate::{
    cluster::ConnectionKind,
    error::{check, code},
    leaders::{by_topic, text, wire_name},
    metadata::TopicPartition,
};

/// A group's committed offset for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to consume.
    pub offset: i64,
    /// Leader epoch of the last consumed record, if known.
    pub leader_epoch: Option<i32>,
    /// An application-defined string stored with the offset.
    pub metadata: String,
}

impl CommittedOffset {
    /// Creates a committed offset without a leader epoch or metadata.
    pub const fn new(offset: i64) -> CommittedOffset {
        CommittedOffset {
            offset,
            leader_epoch: None,
            metadata: String::new(),
        }
    }
}

/// Offsets to commit in a transaction, with the group membership that fences them (KIP-447).
#[derive(Clone, Debug)]
pub struct GroupOffsets {
    pub(crate) group_id: String,
    pub(crate) committer: Committer,
    pub(crate) offsets: BTreeMap<TopicPartition, CommittedOffset>,
}

impl GroupOffsets {
    /// Creates offsets for a group that has no members, which only the transactional id fences.
    pub fn without_member(
        group_id: impl Into<String>,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> GroupOffsets {
        GroupOffsets {
            group_id: group_id.into(),
            committer: Committer::non_member(),
            offsets,
        }
    }
}

/// The member id, instance id and generation sent in group requests.
#[derive(Clone, Debug)]
pub(crate) struct Committer {
    pub(crate) generation_id: i32,
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
}

impl Committer {
    /// Returns the identity of a non-member, which may commit only while the group is empty.
    pub(crate) fn non_member() -> Committer {
        Committer {
            generation_id: -1,
            member_id: String::new(),
            instance_id: None,
        }
    }
}

pub(crate) type CommitResults = BTreeMap<TopicPartition, Result<(), ErrorCode>>;

/// Commits offsets and returns the result for each partition.
pub(crate) async fn commit(
    coordinator: &Coordinator,
    committer: &Committer,
    offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    deadline: Instant,
) -> Result<CommitResults, GroupError> {
    let build = |version: i16| {
        let topics = by_topic(offsets.iter().map(|(p, o)| (p.clone(), o)));
        let topics = topics.into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(index, offset)| {
                let mut row = OffsetCommitRequestPartition::default()
                    .with_partition_index(index)
                    .with_committed_offset(offset.offset)
                    .with_committed_metadata(Some(text(&offset.metadata)));
                if version >= 6 {
                    row.committed_leader_epoch = offset.leader_epoch.unwrap_or(-1);
                }
                row
            });
            OffsetCommitRequestTopic::default()
                .with_name(wire_name(&name))
                .with_partitions(partitions.collect())
        });
        let mut request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(coordinator.key())))
            .with_generation_id_or_member_epoch(committer.generation_id)
            .with_member_id(text(&committer.member_id))
            .with_topics(topics.collect());
        if version >= 7 {
            request.group_instance_id = committer.instance_id.as_deref().map(text);
        }
        request
    };
    // OffsetCommit has no top-level error: a group-level error is repeated on every partition.
    // Extract that error, so that `Coordinator::call` can retry the request.
    let error_of = |response: &OffsetCommitResponse| {
        let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        let mut codes = rows.map(|row| code(row.error_code));
        codes
            .find(|error| is_group_error(*error))
            .unwrap_or(ErrorCode::None)
    };
    let response = coordinator
        .call(ConnectionKind::Control, deadline, build, error_of)
        .await?;
    let mut results = BTreeMap::new();
    for topic in response.topics {
        for row in topic.partitions {
            let partition = TopicPartition::new(&*topic.name.0, row.partition_index);
            results.insert(partition, check(row.error_code));
        }
    }
    Ok(results)
}

const fn is_group_error(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::RequestTimedOut
            | ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::FencedInstanceId
            | ErrorCode::RebalanceInProgress
            | ErrorCode::InvalidGroupId
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::GroupIdNotFound
            | ErrorCode::StaleMemberEpoch
    )
}

type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

/// Fetches the committed offsets of `partitions`, or all if `None`. Partitions without an offset
/// are omitted.
pub(crate) async fn committed(
    coordinator: &Coordinator,
    partitions: Option<&[TopicPartition]>,
    deadline: Instant,
) -> Result<Offsets, GroupError> {
    let build = |version: i16| FetchOffsets(partitions).build(&[coordinator.key()], version);
    let read = |response: &OffsetFetchResponse| match response.groups.first() {
        Some(group) => read_group(group),
        None => read_only_group(response),
    };
    let error_of = |response: &OffsetFetchResponse| read(response).err().unwrap_or(ErrorCode::None);
    let response = coordinator
        .call(ConnectionKind::Control, deadline, build, error_of)
        .await?;
    read(&response).map_err(GroupError::Rejected)
}

/// OffsetFetch for these partitions, or for all if `None`.
pub(crate) struct FetchOffsets<'a>(pub(crate) Option<&'a [TopicPartition]>);

impl GroupQuery for FetchOffsets<'_> {
    type Request = OffsetFetchRequest;
    type Output = Offsets;
    const SEVERAL_SINCE: i16 = 8;

    fn build(&self, groups: &[&str], version: i16) -> OffsetFetchRequest {
        let topics = self
            .0
            .map(|all| by_topic(all.iter().map(|p| (p.clone(), ()))));
        let indexes = |rows: Vec<(i32, ())>| rows.into_iter().map(|(index, ())| index).collect();
        let mut ids = groups.iter().map(|group| GroupId(text(group)));
        let mut request = OffsetFetchRequest::default();
        request.require_stable = version >= 7;
        if version >= Self::SEVERAL_SINCE {
            let topics: Option<Vec<_>> = topics.map(|topics| {
                let rows = topics.into_iter().map(|(name, rows)| {
                    OffsetFetchRequestTopics::default()
                        .with_name(wire_name(&name))
                        .with_partition_indexes(indexes(rows))
                });
                rows.collect()
            });
            request.groups = Vec::from_iter(ids.map(|id| {
                OffsetFetchRequestGroup::default()
                    .with_group_id(id)
                    .with_topics(topics.clone())
            }));
        } else {
            request.group_id = ids.next().unwrap_or_default();
            request.topics = topics.map(|topics| {
                let rows = topics.into_iter().map(|(name, rows)| {
                    OffsetFetchRequestTopic::default()
                        .with_name(wire_name(&name))
                        .with_partition_indexes(indexes(rows))
                });
                rows.collect()
            });
        }
        request
    }

    fn read(
        response: OffsetFetchResponse,
        groups: &[&str],
    ) -> Vec<(String, Result<Offsets, ErrorCode>)> {
        if let ([group], []) = (groups, &response.groups[..]) {
            return vec![((*group).to_owned(), read_only_group(&response))];
        }
        let read =
            |group: &OffsetFetchResponseGroup| (group.group_id.0.to_string(), read_group(group));
        response.groups.iter().map(read).collect()
    }
}

/// Defines a function that returns a group's offsets, or its first error. OffsetFetch has different
/// types with the same field names up to version 7 and from version 8.
macro_rules! read_offsets {
    ($name:ident, $group:ty) => {
        fn $name(group: &$group) -> Result<Offsets, ErrorCode> {
            check(group.error_code)?;
            let mut offsets = Offsets::new();
            for topic in &group.topics {
                let name: Arc<str> = topic.name.0.as_str().into();
                for row in &topic.partitions {
                    // A deleted topic simply has no offsets and must not fail the whole request.
                    if code(row.error_code) != ErrorCode::UnknownTopicOrPartition {
                        check(row.error_code)?;
                    }
                    let epoch = row.committed_leader_epoch;
                    let committed = CommittedOffset {
                        offset: row.committed_offset,
                        leader_epoch: (epoch >= 0).then_some(epoch),
                        metadata: row.metadata.as_deref().unwrap_or_default().to_owned(),
                    };
                    if committed.offset >= 0 {
                        let partition = TopicPartition::new(Arc::clone(&name), row.partition_index);
                        offsets.insert(partition, committed);
                    }
                }
            }
            Ok(offsets)
        }
    };
}

read_offsets!(read_only_group, OffsetFetchResponse);
read_offsets!(read_group, OffsetFetchResponseGroup);
