//! Looks up groups, their offsets and the ends of their partitions, each with a few requests for all.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{
    AdminError, CommittedOffset, ErrorCode, GroupDescription, GroupResults, GroupState, GroupType,
    Metadata, OffsetSpec, TopicPartition,
};

use crate::{
    failure::{Failure, Outcome},
    offset_range::known_offsets,
    session::Session,
};

pub(crate) type ByPartition<T> = BTreeMap<TopicPartition, T>;

/// A group's committed offsets, or a share group's start offsets and lags.
#[derive(Clone, Default)]
pub(super) struct Stored {
    pub(super) offsets: ByPartition<CommittedOffset>,
    pub(super) share_lags: ByPartition<Option<i64>>,
}

/// Describes a group, or fails if it does not exist.
pub(crate) async fn existing(session: &Session, name: &str) -> Outcome<GroupDescription> {
    require_existing(name, session.admin.describe_group(name).await)
}

/// Fails if a group does not exist. Brokers report an unknown group as `Dead`.
pub(super) fn require_existing(
    name: &str,
    described: Result<GroupDescription, AdminError>,
) -> Outcome<GroupDescription> {
    let described =
        described.map_err(|error| Failure::from(error).context(format!("group {name}")))?;
    if described.state == GroupState::Dead && described.members.is_empty() {
        return Err(Failure::not_found(format!("there is no group {name}"))
            .hint("`ottla group list` lists the groups"));
    }
    Ok(described)
}

/// Returns the type of a group, or `None` if it does not exist.
pub(crate) async fn group_type(session: &Session, name: &str) -> Outcome<Option<GroupType>> {
    match session.admin.describe_group(name).await {
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::GroupIdNotFound => Ok(None),
        described => Ok(Some(described?.kind)),
    }
}

/// Returns the offsets of each group that was described.
pub(super) async fn stored_offsets(
    session: &Session,
    groups: &GroupResults<GroupDescription>,
) -> GroupResults<Stored> {
    let mut stored = GroupResults::new();
    let mut others = Vec::new();
    for (name, group) in groups {
        match group {
            Ok(group) if group.kind == GroupType::Share => {
                stored.insert(name.clone(), share_offsets(session, name).await);
            }
            Ok(_) => others.push(name.as_str()),
            Err(error) => drop(stored.insert(name.clone(), Err(error.clone()))),
        }
    }
    for (name, offsets) in session.admin.offsets_of_groups(&others).await {
        let share_lags = BTreeMap::new();
        stored.insert(
            name,
            offsets.map(|offsets| Stored {
                offsets,
                share_lags,
            }),
        );
    }
    stored
}

pub(super) async fn share_offsets(session: &Session, name: &str) -> Result<Stored, AdminError> {
    let mut stored = Stored::default();
    for row in session.admin.share_group_offsets(name).await? {
        let partition = TopicPartition::new(row.topic.as_str(), row.partition);
        let start = CommittedOffset::new(row.start_offset);
        stored.offsets.insert(partition.clone(), start);
        stored.share_lags.insert(partition, row.lag);
    }
    Ok(stored)
}

/// Returns the metadata of the topics of `partitions`.
pub(crate) async fn topics_of<'a>(
    session: &Session,
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Outcome<Metadata> {
    let names = Vec::from_iter(BTreeSet::from_iter(partitions.map(|key| &*key.topic)));
    if names.is_empty() {
        return Ok(Metadata::default());
    }
    Ok(session.admin.describe_topics(Some(&names)).await?)
}

/// Returns the high watermark of each of `partitions` that has a leader which responds.
pub(crate) async fn log_ends<'a>(
    session: &Session,
    metadata: &Metadata,
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> ByPartition<i64> {
    let led = partitions.filter(|partition| metadata.leader(partition).is_some());
    known_offsets(session, &Vec::from_iter(led.cloned()), OffsetSpec::Latest).await
}
