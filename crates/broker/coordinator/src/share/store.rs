//! The group coordinator's half of share partitions: stored snapshots and the fencing of writers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use ottla_mutants::{Mutant, active};
use ottla_types::{LeaderEpoch, MonotonicMs, Offset, PartitionId, PartitionIndex, TopicId};

use crate::{Topics, Truncation};

use super::{
    mirrored::MirroredShare,
    state::{ShareRecord, ShareState, StateEpoch, SyncItem, SyncResult},
};

/// The committed share partitions of one group.
pub(crate) type Committed = BTreeMap<PartitionId, ShareState>;

/// The share states that an active coordinator has written and not yet seen committed.
///
/// A failed write may still commit, so its state stays here and the next sync writes it again.
#[derive(Debug, Default)]
pub(crate) struct ShareWrites {
    /// By group, the last written state of each partition and the number of its write.
    uncommitted: BTreeMap<String, BTreeMap<PartitionId, (u64, Option<ShareState>)>>,
    last_epoch: StateEpoch,
    last_write: u64,
}

/// A write to the share partitions of one group, under construction.
pub(crate) struct ShareWrite<'a> {
    writes: &'a mut ShareWrites,
    group_id: &'a str,
    committed: &'a Committed,
    records: Vec<ShareRecord>,
}

impl ShareWrites {
    pub(crate) fn new(coordinator_epoch: LeaderEpoch, now: MonotonicMs) -> ShareWrites {
        // Seed the counter from the clock, so that state epochs stay unique if a coordinator
        // reloads its log and is activated twice in one leader epoch.
        let counter = now.0.cast_signed() << 20;
        ShareWrites {
            last_epoch: StateEpoch(coordinator_epoch, counter),
            ..ShareWrites::default()
        }
    }

    pub(crate) fn begin<'a>(
        &'a mut self,
        group_id: &'a str,
        committed: &'a Committed,
    ) -> ShareWrite<'a> {
        self.last_write += 1;
        ShareWrite {
            writes: self,
            group_id,
            committed,
            records: Vec::new(),
        }
    }

    /// Returns a group's states whose writes are in flight or have failed.
    pub(crate) fn uncommitted(
        &self,
        group_id: &str,
    ) -> impl Iterator<Item = (&PartitionId, &ShareState)> {
        let states = self.uncommitted.get(group_id).into_iter().flatten();
        states.filter_map(|(id, (_, state))| Some((id, state.as_ref()?)))
    }

    /// Forgets a group whose deletion has been committed.
    pub(crate) fn on_deleted(&mut self, group_id: &str) {
        self.uncommitted.remove(group_id);
    }

    /// Forgets the states of a write that has been committed and applied.
    pub(crate) fn on_committed(&mut self, group_id: &str, write: u64) {
        if let Some(states) = self.uncommitted.get_mut(group_id) {
            states.retain(|_, (number, _)| *number != write);
            if states.is_empty() {
                self.uncommitted.remove(group_id);
            }
        }
    }
}

impl ShareWrite<'_> {
    /// Loads or stores a state for a partition leader. Without `may_create`, no state is created.
    pub(crate) fn sync(
        &mut self,
        id: PartitionId,
        item: SyncItem,
        may_create: bool,
        topics: &dyn Topics,
    ) -> SyncResult {
        let uncommitted = self
            .writes
            .uncommitted
            .get(self.group_id)
            .and_then(|states| states.get(&id));
        let is_committed = uncommitted.is_none();
        let current = uncommitted
            .map_or(self.committed.get(&id), |(_, state)| state.as_ref())
            .cloned();
        let is_load = matches!(item, SyncItem::Load(..));
        let next = match (item, &current) {
            (SyncItem::Load(leader_epoch, initial), None) if may_create => {
                let count = self.first_partition_count(id, topics);
                // Start a partition that was added to the topic later at offset 0. With `latest`,
                // the group would miss the records written before its first fetch.
                let is_added = (1..=id.partition.get()).contains(&count);
                let start_offset = if is_added { Offset::ZERO } else { initial };
                ShareState {
                    leader_epoch,
                    ..self.new_state(start_offset, count)
                }
            }
            (SyncItem::Load(leader_epoch, _), Some(current))
                if leader_epoch >= current.leader_epoch =>
            {
                let mut next = ShareState {
                    leader_epoch,
                    ..current.clone()
                };
                for truncation in [
                    topics.truncation_between(id, current.leader_epoch, leader_epoch),
                    topics.cloned_since(id, current.leader_epoch),
                ] {
                    match truncation {
                        Truncation::None => {}
                        Truncation::At(_) if active(Mutant::ShareGroupNotMovedBack) => {}
                        Truncation::At(end) => {
                            let (start_offset, runs) = MirroredShare::from(next.clone()).up_to(end);
                            next.start_offset = start_offset;
                            next.runs = runs;
                        }
                        Truncation::Unknown => return SyncResult::Fenced,
                    }
                }
                next
            }
            (SyncItem::Store(state), Some(current))
                if (state.state_epoch, state.leader_epoch)
                    == (current.state_epoch, current.leader_epoch)
                    && state.version >= current.version =>
            {
                if state.version > current.version {
                    state
                } else {
                    current.clone()
                }
            }
            (SyncItem::Load(..), None) if !is_committed => {
                // Write the tombstone again: the earlier deletion may have failed, which would
                // leave the old state in the log.
                self.put(id, None);
                return SyncResult::Fenced;
            }
            _ => return SyncResult::Fenced,
        };
        if !is_committed || current.as_ref() != Some(&next) {
            self.put(id, Some(next.clone()));
        }
        if is_load {
            SyncResult::Loaded(next)
        } else {
            SyncResult::Stored
        }
    }

    /// Replaces a partition's state with a new state that starts at `offset`. The new state epoch
    /// fences the snapshots of the partition's leader.
    pub(crate) fn reset(
        &mut self,
        id: PartitionId,
        offset: Offset,
        runs: Bytes,
        topics: &dyn Topics,
    ) {
        let state = self.new_state(offset, self.first_partition_count(id, topics));
        let state = ShareState {
            runs,
            leader_epoch: topics.clone_epoch(id),
            ..state
        };
        self.put(id, Some(state));
    }

    /// Deletes the committed and uncommitted states of the matching partitions, and returns their
    /// topics.
    pub(crate) fn delete(&mut self, matches: impl Fn(PartitionId) -> bool) -> BTreeSet<TopicId> {
        let uncommitted = self
            .writes
            .uncommitted
            .get(self.group_id)
            .into_iter()
            .flat_map(BTreeMap::keys);
        let ids = uncommitted
            .filter(|id| !self.committed.contains_key(id))
            .chain(self.committed.keys());
        let ids: Vec<PartitionId> = ids.copied().filter(|id| matches(*id)).collect();
        for id in &ids {
            self.put(*id, None);
        }
        ids.iter().map(|id| id.topic_id).collect()
    }

    /// Returns the write's number, for [`ShareWrites::on_committed`], and the records to append.
    pub(crate) fn finish(self) -> (u64, Vec<ShareRecord>) {
        (self.writes.last_write, self.records)
    }

    /// Returns the topic's partition count when the group began to read it: from another committed
    /// share partition of the topic, or else the current count.
    fn first_partition_count(&self, id: PartitionId, topics: &dyn Topics) -> i32 {
        let partition = PartitionIndex(0);
        match self
            .committed
            .range(PartitionId { partition, ..id }..)
            .next()
        {
            Some((known, state)) if known.topic_id == id.topic_id => state.first_partition_count,
            _ => topics
                .topic_name(id.topic_id)
                .map_or(0, |name| topics.partition_count(name)),
        }
    }

    fn new_state(&mut self, start_offset: Offset, first_partition_count: i32) -> ShareState {
        self.writes.last_epoch.1 += 1;
        ShareState {
            state_epoch: self.writes.last_epoch,
            start_offset,
            first_partition_count,
            ..ShareState::default()
        }
    }

    fn put(&mut self, partition: PartitionId, value: Option<ShareState>) {
        let group_id = self.group_id.to_owned();
        let states = self.writes.uncommitted.entry(group_id.clone()).or_default();
        states.insert(partition, (self.writes.last_write, value.clone()));
        self.records.push(ShareRecord {
            group_id,
            partition,
            value,
        });
    }
}
