//! The share partitions of one group that a broker leads, and their *syncs*: calls that load or
//! store their state at the group coordinator.
//!
//! One round of syncs is in flight at a time, and the next round covers all changes made meanwhile.
//! A failed round is repeated with newer snapshots; nothing is rolled back.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{LeaderEpoch, MonotonicMs, Offset, PartitionId};

use super::{
    api::{AckBatch, SessionId, ShareError, ShareRules},
    partition::{NOT_ACQUIRED, SharePartition},
    state::{SyncItem, SyncResult},
};

/// How long a share partition stays in memory after its last fetch.
const IDLE_MS: u64 = 30_000;
/// The interval at which an unchanged share partition is synced with the coordinator, to detect an
/// offset reset.
const REFRESH_MS: u64 = 10_000;

/// Identifies the round of syncs with the coordinator that must succeed before a response is sent.
#[derive(Clone, Copy, Debug)]
pub struct SyncTicket {
    partition: PartitionId,
    /// The [`Entry::instance`] for which the ticket was issued.
    instance: u64,
    round: u64,
}

#[derive(Debug)]
enum Phase {
    /// The state is being loaded from the coordinator. If it has none, the share partition starts
    /// at this offset.
    Loading(Offset, ShareRules),
    Loaded(SharePartition),
}

#[derive(Debug)]
struct Entry {
    phase: Phase,
    leader_epoch: LeaderEpoch,
    /// Distinguishes this entry from earlier entries for the same partition.
    instance: u64,
    /// The last sync round that included this entry.
    sent_round: u64,
    /// The last sync round that succeeded for this entry.
    synced_round: u64,
    synced_at: MonotonicMs,
    used_at: MonotonicMs,
}

/// The share partitions of one group that this broker leads, and their rounds of syncs with the
/// coordinator.
#[derive(Debug, Default)]
pub struct ShareLeader {
    entries: BTreeMap<PartitionId, Entry>,
    /// The partitions to sync with the coordinator in the next round.
    unsynced: BTreeSet<PartitionId>,
    round: u64,
    instances: u64,
}

impl ShareLeader {
    /// Records a fetch, and returns whether the partition is loaded in this leader epoch.
    pub fn touch(&mut self, now: MonotonicMs, id: PartitionId, leader_epoch: LeaderEpoch) -> bool {
        self.entries.get_mut(&id).is_some_and(|entry| {
            entry.used_at = now;
            entry.leader_epoch == leader_epoch && matches!(entry.phase, Phase::Loaded(_))
        })
    }

    /// Starts to load a partition, unless it is open in this or a later leader epoch. A group that
    /// has no state for the partition starts at `initial`.
    pub fn open(
        &mut self,
        now: MonotonicMs,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        initial: Offset,
        rules: ShareRules,
    ) -> SyncTicket {
        if self
            .entries
            .get(&id)
            .is_none_or(|entry| entry.leader_epoch < leader_epoch)
        {
            self.instances += 1;
            let entry = Entry {
                phase: Phase::Loading(initial, rules),
                leader_epoch,
                instance: self.instances,
                sent_round: 0,
                synced_round: 0,
                synced_at: now,
                used_at: now,
            };
            self.entries.insert(id, entry);
        }
        self.request_sync(id)
    }

    /// Runs `action` on a loaded partition, and schedules a sync if its durable state changed.
    pub fn with<T>(
        &mut self,
        id: PartitionId,
        action: impl FnOnce(&mut SharePartition) -> T,
    ) -> Option<T> {
        let Phase::Loaded(partition) = &mut self.entries.get_mut(&id)?.phase else {
            return None;
        };
        let version = partition.version();
        let result = action(partition);
        if partition.version() != version {
            self.unsynced.insert(id);
        }
        Some(result)
    }

    /// Applies ascending, disjoint acknowledgements. They are durable once [`ShareLeader::poll`]
    /// reports success for the returned ticket.
    ///
    /// # Errors
    /// Fails if the session does not hold the lock of one of the records. No acknowledgement is
    /// applied then.
    pub fn acknowledge(
        &mut self,
        now: MonotonicMs,
        id: PartitionId,
        session: SessionId,
        acks: &[AckBatch],
    ) -> Result<SyncTicket, ShareError> {
        self.with(id, |partition| partition.acknowledge(now, session, acks))
            .ok_or(NOT_ACQUIRED)??;
        Ok(self.request_sync(id))
    }

    /// Releases all locks of a closed session.
    pub fn release(&mut self, session: SessionId) {
        for id in self.ids() {
            self.with(id, |partition| {
                partition.release(|owner, _| owner == session)
            });
        }
    }

    pub fn set_rules(&mut self, new: ShareRules) {
        for entry in self.entries.values_mut() {
            let (Phase::Loading(_, rules) | Phase::Loaded(SharePartition { rules, .. })) =
                &mut entry.phase;
            *rules = new;
        }
    }

    /// Releases expired locks, and drops the partitions that are idle or have a new leader epoch.
    pub fn on_time(
        &mut self,
        now: MonotonicMs,
        led_epoch: impl Fn(PartitionId) -> Option<LeaderEpoch>,
    ) {
        for id in self.ids() {
            self.with(id, |partition| partition.release(|_, until| until <= now));
        }
        self.entries.retain(|id, entry| {
            // Keep a partition whose last sync has an unknown outcome. That snapshot could reach
            // the coordinator after a reload, and reuse a version number of the reloaded state.
            let is_synced = entry.sent_round == entry.synced_round && !self.unsynced.contains(id);
            let is_idle = now.ms_since(entry.used_at) > IDLE_MS
                && match &entry.phase {
                    Phase::Loading(..) => true,
                    Phase::Loaded(partition) => {
                        is_synced
                            && partition.locked() == 0
                            && partition.dead_letters().next().is_none()
                    }
                };
            if is_synced && now.ms_since(entry.synced_at) > REFRESH_MS {
                self.unsynced.insert(*id);
            }
            !is_idle && led_epoch(*id) == Some(entry.leader_epoch)
        });
    }

    /// Includes a partition in the next round of syncs with the coordinator.
    pub fn request_sync(&mut self, partition: PartitionId) -> SyncTicket {
        self.unsynced.insert(partition);
        let instance = self
            .entries
            .get(&partition)
            .map_or(0, |entry| entry.instance);
        SyncTicket {
            partition,
            instance,
            round: self.round + 1,
        }
    }

    /// Returns `Some(Ok(()))` once the coordinator has committed the ticket's sync round, and
    /// `None` until then.
    ///
    /// # Errors
    /// Fails with `Fenced` if the partition's state was discarded after the ticket was issued. The
    /// change may have been stored nevertheless.
    #[must_use]
    pub fn poll(&self, ticket: SyncTicket) -> Option<Result<(), ShareError>> {
        match self.entries.get(&ticket.partition) {
            Some(entry) if entry.instance == ticket.instance => {
                (entry.synced_round >= ticket.round).then_some(Ok(()))
            }
            _ => Some(Err(ShareError::Fenced)),
        }
    }

    pub fn needs_sync(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// Starts a round of syncs with the coordinator. Call [`ShareLeader::finish_sync`] for every
    /// returned item before starting the next round.
    pub fn start_sync(&mut self) -> Vec<(PartitionId, SyncItem)> {
        self.round += 1;
        let items = std::mem::take(&mut self.unsynced)
            .into_iter()
            .filter_map(|id| {
                let entry = self.entries.get_mut(&id)?;
                entry.sent_round = self.round;
                Some(match &entry.phase {
                    Phase::Loading(initial, _) => {
                        (id, SyncItem::Load(entry.leader_epoch, *initial))
                    }
                    Phase::Loaded(partition) => (id, SyncItem::Store(partition.snapshot())),
                })
            });
        items.collect()
    }

    /// Handles the coordinator's result for an item of the current round, or `None` if it failed.
    pub fn finish_sync(&mut self, now: MonotonicMs, id: PartitionId, result: Option<SyncResult>) {
        let Some(entry) = self
            .entries
            .get_mut(&id)
            .filter(|entry| entry.sent_round == self.round)
        else {
            return;
        };
        match (result, &entry.phase) {
            (Some(SyncResult::Loaded(state)), Phase::Loading(_, rules)) => {
                entry.phase = Phase::Loaded(SharePartition::load(state, *rules));
            }
            (Some(SyncResult::Stored), Phase::Loaded(_)) => {}
            (Some(_), _) => return drop(self.entries.remove(&id)),
            (None, _) => return self.unsynced.extend([id]),
        }
        entry.synced_round = self.round;
        entry.synced_at = now;
    }

    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &SharePartition)> {
        self.entries
            .iter()
            .filter_map(|(id, entry)| match &entry.phase {
                Phase::Loading(..) => None,
                Phase::Loaded(partition) => Some((*id, partition)),
            })
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn ids(&self) -> Vec<PartitionId> {
        self.entries.keys().copied().collect()
    }
}
