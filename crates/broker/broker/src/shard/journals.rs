//! Starts a shard's journal syncs. Each disk has a journal: a write-ahead log through which the
//! small appends of many partitions share one fsync.
//!
//! # Invariant
//! No sync waits for another disk.

use std::sync::Arc;

use ottla_replication::{IndexSet, KEPT_CAPACITY};
use ottla_types::{MonotonicMs, PartitionId};

use super::{Shard, overlap::Overlap};
use crate::{disk::journal::JournalSync, partition::Partition};

#[derive(Clone, Default)]
struct Queue {
    /// Partitions whose appends wait for the next sync.
    unsynced: IndexSet<PartitionId>,
    syncs: Overlap,
}

impl Queue {
    fn due_time(&self) -> Option<MonotonicMs> {
        self.syncs
            .next_begin()
            .filter(|_| !self.unsynced.is_empty())
    }
}

pub(super) struct Journals {
    by_disk: Vec<Queue>,
    /// The disk whose journal sync is running on one of the shard's own threads instead of the
    /// journal pool. Such a sync began when no other sync of that disk was in flight.
    pub(super) inline: Option<usize>,
}

impl Journals {
    pub(super) fn new(disks: usize) -> Journals {
        Journals {
            by_disk: vec![Queue::default(); disks],
            inline: None,
        }
    }

    /// Includes a partition in the next sync of its disk, if it waits for one.
    pub(super) fn enqueue(&mut self, id: PartitionId, partition: &Partition) {
        if partition.awaits_journal() {
            self.by_disk[partition.disk().number].unsynced.insert(id);
        }
    }

    /// Returns, for each disk with unsynced appends, the time from which its next journal sync may
    /// begin. Skips disks on which a sync must end first.
    pub(super) fn due_times(&self) -> impl Iterator<Item = MonotonicMs> {
        self.by_disk.iter().filter_map(Queue::due_time)
    }

    pub(super) fn on_synced(&mut self, disk: usize, overlapped: bool, micros: u64) {
        self.by_disk[disk].syncs.end(overlapped, micros);
        self.inline.take_if(|inline| *inline == disk && !overlapped);
    }
}

impl Shard {
    /// Begins a journal sync for the waiting appends of a disk whose next sync is due. After each
    /// round, call this until it returns `None`, run the syncs without blocking the shard, and post
    /// their results.
    pub(crate) fn begin_sync(&mut self) -> Option<JournalSync> {
        let clock = &self.env.clock;
        for (queue, disk) in self.journals.by_disk.iter_mut().zip(self.disks.iter()) {
            if queue.due_time().is_none_or(|due| due > clock.now()) {
                continue;
            }
            let begin = |id| {
                // A partition that was removed and added again may be on another disk by now.
                let partition = self.slots.hosted_mut(id);
                let partition =
                    partition.filter(|partition| partition.disk().number == disk.number)?;
                Some((id, partition.begin_journal_sync(&self.env)?))
            };
            let count = queue.unsynced.len();
            let mut requests = Vec::with_capacity(count);
            requests.extend(queue.unsynced.drain(..).filter_map(begin));
            queue.unsynced.shrink_to(count.max(KEPT_CAPACITY));
            if !requests.is_empty() {
                return Some(JournalSync {
                    requests,
                    overlaps: queue.syncs.begin(clock.now()),
                    begun: clock.micros(),
                    disk: Arc::clone(disk),
                    clock: clock.clone(),
                    shard: Arc::clone(&self.env.mailbox),
                });
            }
        }
        None
    }
}
