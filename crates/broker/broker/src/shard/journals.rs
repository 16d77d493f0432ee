//! A shard's syncs of the journals.
//!
//! # Invariant
//! At most one sync per disk is in flight, and none waits for another disk.

use std::{collections::BTreeSet, sync::Arc};

use ottla_types::PartitionId;

use super::Shard;
use crate::{journal::JournalSync, partition::Partition};

#[derive(Clone, Default)]
struct Queue {
    /// Partitions whose appends wait for the next sync.
    unsynced: BTreeSet<PartitionId>,
    is_syncing: bool,
}

pub(super) struct Journals {
    by_disk: Vec<Queue>,
    /// The disk whose sync occupies one of the shard's own threads.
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

    pub(super) fn on_synced(&mut self, disk: usize) {
        self.by_disk[disk].is_syncing = false;
        self.inline.take_if(|inline| *inline == disk);
    }
}

impl Shard {
    /// Starts the waiting flushes of a disk without a sync in flight. After each round, call it until
    /// it returns `None`, run the syncs without blocking the shard, and post their results.
    pub(crate) fn begin_sync(&mut self) -> Option<JournalSync> {
        for (queue, disk) in self.journals.by_disk.iter_mut().zip(self.disks.iter()) {
            if queue.is_syncing || queue.unsynced.is_empty() {
                continue;
            }
            let begin = |id| {
                // A partition that was removed and added again may be on another disk by now.
                let partition = self.slots.hosted_mut(id);
                let partition =
                    partition.filter(|partition| partition.disk().number == disk.number)?;
                Some((id, partition.begin_journaled_flush(&self.env)?))
            };
            let waiting = std::mem::take(&mut queue.unsynced).into_iter();
            let jobs: Vec<_> = waiting.filter_map(begin).collect();
            if !jobs.is_empty() {
                queue.is_syncing = true;
                return Some(JournalSync {
                    jobs,
                    disk: Arc::clone(disk),
                    clock: self.env.clock.clone(),
                    shard: Arc::clone(&self.env.mailbox),
                });
            }
        }
        None
    }
}
