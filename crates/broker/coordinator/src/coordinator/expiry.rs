//! Expiry of committed offsets and empty groups (guarantee `no-early-expiry`).
//!
//! Age is measured on the monotonic clock, from when this process applied the record, so a
//! wall-clock jump deletes nothing. That underestimates the age of state that was loaded from the
//! log. Such state therefore also expires by its timestamp and the cluster's clock, but only after
//! a grace period in which consumers can return from an outage.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{
    CLOCK_TOLERANCE_MS, MonotonicMs, PartitionIndex, REPLAY_GROUP_PREFIX, TopicId, WallClockMs,
    restart_grace_ms,
};

use crate::{
    ClassicState, CommittedGroup, CommittedOffset, Now, OffsetsRecord,
    group::{Group, Kind},
    outbox::Purpose,
};

use super::{Coordinator, Topics, admin::tombstone};

/// Which of a group's offsets are eligible for expiry.
enum ExpiryPolicy {
    /// No offset may expire, because the members or a replay may still need any of them.
    Nothing,
    /// All offsets may expire. Their age counts from this time or their commit time, whichever is
    /// later. A wall-clock time of zero means unknown.
    AllSince(MonotonicMs, WallClockMs),
    /// Only offsets outside these subscribed topics may expire, measured from their commit time.
    Unsubscribed(BTreeSet<String>),
}

impl ExpiryPolicy {
    fn for_group(group_id: &str, group: &Group) -> ExpiryPolicy {
        if group_id.starts_with(REPLAY_GROUP_PREFIX) {
            return ExpiryPolicy::Nothing;
        }
        let group = match group.kind() {
            Kind::Classic(group) => group,
            Kind::Managed(group) if group.membership.members().is_empty() => {
                let emptied_at = group.membership.header().emptied_at;
                return ExpiryPolicy::AllSince(group.departed_at, emptied_at);
            }
            Kind::Managed(group) => {
                return ExpiryPolicy::Unsubscribed(group.membership.subscribed_topics());
            }
        };
        let (since, timestamp) = group.state_since();
        match group.state() {
            // The group only stores offsets, and has never had a member.
            ClassicState::Empty if group.protocol_type().is_none() => {
                ExpiryPolicy::AllSince(MonotonicMs(0), WallClockMs(1))
            }
            ClassicState::Empty => ExpiryPolicy::AllSince(since, timestamp),
            ClassicState::Stable if group.is_consumer_group() => group
                .subscribed_topics()
                .map_or(ExpiryPolicy::Nothing, ExpiryPolicy::Unsubscribed),
            ClassicState::Stable
            | ClassicState::PreparingRebalance
            | ClassicState::CompletingRebalance
            | ClassicState::Dead => ExpiryPolicy::Nothing,
        }
    }

    fn has_expired(
        &self,
        now: Now,
        activated_at: MonotonicMs,
        topic: &str,
        offset: &CommittedOffset,
        retention_ms: u64,
    ) -> bool {
        let (since, emptied_at) = match self {
            ExpiryPolicy::Nothing => return false,
            ExpiryPolicy::AllSince(since, at) => ((*since).max(offset.seen_at), *at),
            ExpiryPolicy::Unsubscribed(topics) if topics.contains(topic) => return false,
            ExpiryPolicy::Unsubscribed(_) => (offset.seen_at, offset.commit_timestamp),
        };
        let retention_ms = offset.retention_ms(retention_ms);
        let margin_ms = now.uncertainty_ms.saturating_add(CLOCK_TOLERANCE_MS);
        let cutoff = now
            .wall
            .0
            .saturating_sub_unsigned(retention_ms.saturating_add(margin_ms));
        let is_old = |timestamp: WallClockMs| (1..=cutoff).contains(&timestamp.0);
        let grace_ms = restart_grace_ms(retention_ms);
        now.monotonic.ms_since(since) >= retention_ms
            || (since <= activated_at
                && now.monotonic.ms_since(activated_at) >= grace_ms
                && is_old(offset.commit_timestamp)
                && is_old(emptied_at))
    }
}

impl Coordinator {
    /// Writes tombstones for expired offsets, offsets of deleted topics, and empty groups without
    /// offsets. The leader calls this periodically.
    pub fn expire(&mut self, now: Now, topics: &dyn Topics) {
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        for group_id in ids {
            self.expire_group(now, &group_id, topics);
            self.store_owner(&group_id);
        }
        self.on_topics_changed(topics);
        if !self.in_doubt.is_empty() {
            // Write a no-op tombstone (the empty group id never has metadata). Once it is
            // committed, the outcome of all earlier in-doubt commits is known.
            let no_op = OffsetsRecord::Group {
                group_id: String::new(),
                value: None,
            };
            self.outbox.persist(vec![no_op], Purpose::Housekeeping);
        }
    }

    fn expire_group(&mut self, now: Now, group_id: &str, topics: &dyn Topics) {
        let Some(group) = self.groups.get(group_id) else {
            return;
        };
        if self.in_doubt.has_group(group_id) || self.committed.has_open_transaction(group_id) {
            return; // A tombstone could delete a newer offset that is in doubt or pending.
        }
        let Some(stored) = self.committed.group(group_id) else {
            if group.is_idle() && group.had_generation() {
                // Write tombstones, because an uncommitted metadata record may be in the log.
                self.remove_group(now, group_id, None);
            } else {
                self.reschedule_or_remove(group_id);
            }
            return;
        };
        if group.is_dead() {
            return;
        }
        let policy = ExpiryPolicy::for_group(group_id, group);
        let retention = self.rules.offsets_retention_ms;
        let due: Vec<(String, PartitionIndex)> = offsets_of(stored)
            .filter(|(topic, partition, offset)| {
                !group.has_pending_offset(topic, *partition)
                    && (is_orphan(topic, offset.topic_id, topics)
                        || policy.has_expired(now, self.activated_at, topic, offset, retention))
            })
            .map(|(topic, partition, _)| (topic.clone(), partition))
            .collect();
        let none_left = due.len() == offsets_of(stored).count();
        if none_left && group.is_idle() {
            self.remove_group(now, group_id, None);
        } else if !due.is_empty() {
            self.write_tombstones(group_id, due);
        }
    }

    /// Deletes the offsets of deleted topics in all groups, including those of open transactions,
    /// as Kafka does. Tombstones are keyed by topic name. So if a recreated topic of the same name
    /// may have an offset, the deletion is left to [`Coordinator::expire`].
    pub fn on_topics_changed(&mut self, topics: &dyn Topics) {
        self.delete_orphaned_shares(topics);
        let mut orphans = BTreeSet::new();
        for (group_id, stored) in self.committed.groups() {
            for (topic, partition, offset) in offsets_of(stored) {
                if is_orphan(topic, offset.topic_id, topics) {
                    orphans.insert((group_id, topic, partition));
                }
            }
        }
        let mut current = BTreeSet::new();
        for (_, record) in self.committed.open_records() {
            if let OffsetsRecord::Offset {
                group_id,
                topic,
                partition,
                value: Some(value),
            } = record
            {
                if is_orphan(topic, value.topic_id, topics) {
                    orphans.insert((group_id, topic, *partition));
                } else {
                    current.insert((group_id, topic, *partition));
                }
            }
        }
        let mut due = BTreeMap::<String, Vec<_>>::new();
        for &(group_id, topic, partition) in orphans.difference(&current) {
            if !self.may_have_newer_offset(group_id, topic, partition, topics) {
                due.entry(group_id.clone())
                    .or_default()
                    .push((topic.clone(), partition));
            }
        }
        for (group_id, offsets) in due {
            self.write_tombstones(&group_id, offsets);
        }
    }

    /// Returns whether an offset commit that is in flight or in doubt may be for a recreated topic
    /// of this name.
    fn may_have_newer_offset(
        &self,
        group_id: &str,
        topic: &str,
        partition: PartitionIndex,
        topics: &dyn Topics,
    ) -> bool {
        let group = self.groups.get(group_id);
        let is_in_flight = group.is_some_and(|group| group.has_pending_offset(topic, partition));
        topics.topic_id(topic).is_some() && (is_in_flight || self.in_doubt.has_group(group_id))
    }

    fn write_tombstones(&mut self, group_id: &str, offsets: Vec<(String, PartitionIndex)>) {
        let records: Vec<OffsetsRecord> = offsets
            .into_iter()
            .map(|(topic, partition)| tombstone(group_id, &topic, partition))
            .collect();
        self.outbox.persist(records, Purpose::Housekeeping);
    }
}

fn offsets_of(
    group: &CommittedGroup,
) -> impl Iterator<Item = (&String, PartitionIndex, &CommittedOffset)> {
    group.offsets.iter().flat_map(|(topic, partitions)| {
        partitions
            .iter()
            .map(move |(partition, offset)| (topic, *partition, offset))
    })
}

/// Returns whether the offset's topic was deleted, even if a new topic has the same name (guarantee
/// `epoch-fencing`).
fn is_orphan(topic: &str, topic_id: Option<TopicId>, topics: &dyn Topics) -> bool {
    match topic_id {
        Some(stored) => topics.is_deleted(topic, stored),
        None => topics.topic_id(topic).is_none(),
    }
}
