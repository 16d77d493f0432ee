//! Administrative operations: listing, describing and deleting groups and offsets.

use std::{collections::BTreeSet, ops::Bound};

use ottla_types::PartitionIndex;

use crate::{
    ClassicState, GroupDescription, GroupError, GroupListing, MemberState, Now, OffsetsRecord,
    Reply, ReplyToken, TopicIds,
    classic::ClassicGroup,
    group::{Group, Kind},
    outbox::{DeletedOffset, Purpose},
};

use super::{Coordinator, Topics, check_group_id};

impl Coordinator {
    pub fn list(&self) -> impl Iterator<Item = GroupListing> {
        self.list_after(None)
    }

    /// Like [`Coordinator::list`], but starts after a group id.
    pub fn list_after(&self, after: Option<&str>) -> impl Iterator<Item = GroupListing> + use<'_> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let living = self
            .groups
            .range::<str, _>((start, Bound::Unbounded))
            .map(|(_, group)| group)
            .filter(|group| !group.is_dead());
        living.map(Group::listing)
    }

    /// Returns the state of every classic group, including those being deleted.
    pub fn states(&self) -> impl Iterator<Item = ClassicState> {
        self.groups
            .values()
            .filter_map(Group::classic)
            .map(ClassicGroup::state)
    }

    /// Describes a classic group and its members, or fails with `GroupIdNotFound`.
    pub fn describe(&self, group_id: &str) -> Result<GroupDescription, GroupError> {
        match self.groups.get(group_id).and_then(Group::classic) {
            Some(group) if group.state() != ClassicState::Dead => Ok(group.describe(group_id)),
            _ => Err(GroupError::GroupIdNotFound),
        }
    }

    /// Returns the size in bytes of what [`Self::subscribed_topics`] reads, without parsing it.
    pub fn subscription_bytes(&self, group_id: &str) -> usize {
        match self.groups.get(group_id).map(Group::kind) {
            Some(Kind::Managed(group)) => group.membership.subscription_bytes(),
            Some(Kind::Classic(group)) if group.is_consumer_group() => group.subscription_bytes(),
            Some(Kind::Classic(_)) | None => 0,
        }
    }

    /// Returns the topics that a group's members subscribe to, as far as the broker can parse them.
    pub fn subscribed_topics(&self, group_id: &str) -> BTreeSet<String> {
        match self.groups.get(group_id).map(Group::kind) {
            Some(Kind::Managed(group)) => group.membership.subscribed_topics(),
            Some(Kind::Classic(group)) if group.is_consumer_group() => {
                group.subscribed_topics().unwrap_or_default()
            }
            Some(Kind::Classic(_)) | None => BTreeSet::new(),
        }
    }

    /// Returns the size in bytes of what [`Self::member_states`] reads, without parsing it.
    pub fn member_state_bytes(&self, group_id: &str) -> usize {
        match self.groups.get(group_id).map(Group::kind) {
            Some(Kind::Managed(group)) => group.membership.member_state_bytes(),
            Some(Kind::Classic(group)) => group.member_state_bytes(),
            None => 0,
        }
    }

    /// Returns the members of a group of any type, or none if it does not exist.
    pub fn member_states(&self, group_id: &str, topic_ids: TopicIds<'_>) -> Vec<MemberState> {
        match self.groups.get(group_id).map(Group::kind) {
            Some(Kind::Managed(group)) => group.membership.member_states(topic_ids),
            Some(Kind::Classic(group)) => group.member_states(topic_ids),
            None => Vec::new(),
        }
    }

    /// Deletes an empty group and its offsets. The reply is emitted once the tombstones are
    /// committed.
    pub fn delete_group(&mut self, now: Now, group_id: &str, token: ReplyToken) {
        let result = match self.groups.get(group_id) {
            Some(group) if group.is_empty() => Ok(()),
            Some(group) if !group.is_dead() => Err(GroupError::NonEmptyGroup),
            _ => Err(GroupError::GroupIdNotFound),
        };
        match result {
            Ok(()) => self.remove_group(now, group_id, Some(token)),
            Err(error) => self.outbox.reply(token, Reply::DeleteGroup(Err(error))),
        }
    }

    /// Writes tombstones for the group's metadata and for its committed, pending and in-flight
    /// offsets.
    pub(super) fn remove_group(&mut self, now: Now, group_id: &str, token: Option<ReplyToken>) {
        let Some(group) = self.groups.get_mut(group_id) else {
            return;
        };
        let mut offsets: BTreeSet<(String, PartitionIndex)> =
            group.pending_offsets().cloned().collect();
        offsets.extend(self.in_doubt.partitions_of(group_id).cloned());
        offsets.extend(self.committed.pending.partitions_of(group_id));
        let mut keys = BTreeSet::from_iter(group.unwritten_keys().cloned());
        if let Some(stored) = self.committed.group(group_id) {
            keys.extend(stored.membership.keys().cloned());
            let partitions = stored.offsets.iter().flat_map(|(topic, partitions)| {
                partitions
                    .keys()
                    .map(|partition| (topic.clone(), *partition))
            });
            offsets.extend(partitions);
        }
        group.kill(now, &mut self.outbox);
        let mut records: Vec<OffsetsRecord> = offsets
            .into_iter()
            .map(|(topic, partition)| tombstone(group_id, &topic, partition))
            .chain(self.share_tombstones(group_id))
            .collect();
        records.push(OffsetsRecord::Group {
            group_id: group_id.to_owned(),
            value: None,
        });
        records.extend(keys.into_iter().map(|key| OffsetsRecord::Membership {
            group_id: group_id.to_owned(),
            key,
            value: None,
        }));
        records.extend(self.owner_tombstone(group_id));
        let purpose = Purpose::DeleteGroup {
            group_id: group_id.to_owned(),
            token,
        };
        self.outbox.persist(records, purpose);
        self.schedule(group_id);
    }

    pub(super) fn on_group_deleted(
        &mut self,
        now: Now,
        group_id: &str,
        token: Option<ReplyToken>,
        result: Result<(), GroupError>,
    ) {
        if result.is_ok() {
            self.groups.remove(group_id);
            self.share_writes.on_deleted(group_id);
        } else if let Some(group) = self.groups.get_mut(group_id) {
            group.revive(now);
        }
        if let Some(token) = token {
            self.outbox.reply(token, Reply::DeleteGroup(result));
        }
        self.reschedule_or_remove(group_id);
    }

    /// Deletes offsets of topics that no member subscribes to (KIP-496). The reply is emitted once
    /// the tombstones are committed.
    pub fn delete_offsets(
        &mut self,
        group_id: &str,
        wanted: &[(String, Vec<PartitionIndex>)],
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        let subscribed = match self.undeletable_topics(group_id) {
            Ok(subscribed) => subscribed,
            Err(error) => {
                self.outbox.reply(token, Reply::DeleteOffsets(Err(error)));
                return;
            }
        };
        let mut response: Vec<DeletedOffset> = Vec::new();
        let mut records = Vec::new();
        for (topic, partitions) in wanted {
            for partition in partitions {
                let result = if !topics.has_partition(topic, *partition) {
                    Err(GroupError::UnknownTopicOrPartition)
                } else if subscribed.contains(topic) {
                    Err(GroupError::GroupSubscribedToTopic)
                } else {
                    if self.is_stored_or_pending(group_id, topic, *partition) {
                        records.push(tombstone(group_id, topic, *partition));
                    }
                    Ok(())
                };
                response.push((topic.clone(), *partition, result));
            }
        }
        if records.is_empty() {
            self.outbox.reply(token, Reply::DeleteOffsets(Ok(response)));
        } else {
            self.outbox
                .persist(records, Purpose::DeleteOffsets { token, response });
        }
    }

    /// Returns the topics that the group's members subscribe to. If any subscription cannot be
    /// parsed, every topic counts as subscribed.
    fn undeletable_topics(&self, group_id: &str) -> Result<Subscribed, GroupError> {
        check_group_id(group_id)?;
        let group = self
            .groups
            .get(group_id)
            .filter(|group| !group.is_dead())
            .ok_or(GroupError::GroupIdNotFound)?;
        match group.kind() {
            Kind::Managed(group) => {
                group.membership.check_has_offsets()?;
                Ok(Subscribed::To(group.membership.subscribed_topics()))
            }
            Kind::Classic(_) if group.is_empty() => Ok(Subscribed::To(BTreeSet::new())),
            Kind::Classic(group) if !group.is_consumer_group() => Err(GroupError::NonEmptyGroup),
            Kind::Classic(group) => Ok(group
                .subscribed_topics()
                .map_or(Subscribed::Unknown, Subscribed::To)),
        }
    }

    fn is_stored_or_pending(&self, group_id: &str, topic: &str, partition: PartitionIndex) -> bool {
        let stored = self.committed.group(group_id);
        stored.is_some_and(|group| group.offset(topic, partition).is_some())
            || self.committed.is_unstable(group_id, topic, partition)
            || self
                .groups
                .get(group_id)
                .is_some_and(|group| group.has_pending_offset(topic, partition))
            || self
                .in_doubt
                .partitions_of(group_id)
                .any(|(name, index)| name == topic && *index == partition)
    }
}

enum Subscribed {
    To(BTreeSet<String>),
    Unknown,
}

impl Subscribed {
    fn contains(&self, topic: &str) -> bool {
        match self {
            Subscribed::To(topics) => topics.contains(topic),
            Subscribed::Unknown => true,
        }
    }
}

pub(super) fn tombstone(group_id: &str, topic: &str, partition: PartitionIndex) -> OffsetsRecord {
    OffsetsRecord::Offset {
        group_id: group_id.to_owned(),
        topic: topic.to_owned(),
        partition,
        value: None,
    }
}
