//! What injected faults leave behind: corrupt batches, disk copies and permitted data loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use ottla_invariants::BatchFacts;
use ottla_types::{BrokerEpoch, LeaderEpoch, PartitionId};

use super::replicas::ReplicaState;
use crate::{
    disks::Disk,
    mix::FaultKind,
    params::{Fault, Micros},
};

/// The faults of a run.
#[derive(Default)]
pub(crate) struct Injection {
    pub(crate) plan: Vec<Fault>,
    /// The node of each fault that has yet to heal, by its place in the plan.
    pub(crate) active: BTreeMap<usize, usize>,
    /// The faults that wait for a broker to reach a certain step.
    pub(crate) armed: BTreeMap<FaultKind, Fault>,
    pub(crate) backup: Option<Backup>,
    /// The real disks of each node, while the brokers run on empty directories.
    pub(crate) unmounted: Vec<Vec<Disk>>,
    pub(crate) ended: bool,
    pub(crate) ended_at: Micros,
    /// Whether the cluster has converged once since the faults ended, apart from compaction.
    pub(crate) has_converged: bool,
}

/// A batch with an injected bit flip.
pub(crate) struct CorruptBatch {
    pub(crate) id: PartitionId,
    /// The segment, relative to its log directory: a move copies the corruption to another disk.
    pub(crate) path: PathBuf,
    pub(crate) position: usize,
    pub(crate) original: Vec<u8>,
    pub(crate) corrupt: Vec<u8>,
    /// The offset after the batch's last record.
    pub(crate) next: i64,
}

impl CorruptBatch {
    /// Writes the corrupt bytes. Returns `false` if the batch is no longer in the file.
    pub(crate) fn inject(&self, disks: &[Disk]) -> bool {
        self.swap(disks, &self.original, &self.corrupt)
    }

    pub(crate) fn undo(&self, disks: &[Disk]) -> bool {
        self.swap(disks, &self.corrupt, &self.original)
    }

    pub(crate) fn is_present(&self, disks: &[Disk]) -> bool {
        self.undo(disks) && self.inject(disks)
    }

    fn swap(&self, disks: &[Disk], old: &[u8], new: &[u8]) -> bool {
        // Also look in the directory of a soft-deleted topic: its corruption returns with an
        // undelete.
        let suffix = format!(".{}-retained/", self.id.topic_id.uuid().simple());
        let soft_deleted = PathBuf::from(self.path.to_string_lossy().replacen('/', &suffix, 1));
        disks.iter().any(|disk| {
            [&self.path, &soft_deleted].iter().any(|path| {
                disk.files
                    .swap(&disk.path.join(path), self.position, old, new)
            })
        })
    }
}

/// An entry of an offset index that a fault has changed.
pub(crate) struct CorruptIndexEntry {
    /// The index, relative to its log directory.
    path: PathBuf,
    bytes: Vec<u8>,
}

impl CorruptIndexEntry {
    const BYTES: usize = 8;

    /// Returns the entry that has the byte `at` of this file, if the file is an offset index.
    pub(crate) fn find(disks: &[Disk], path: &Path, at: usize) -> Option<CorruptIndexEntry> {
        path.extension().filter(|suffix| *suffix == "index")?;
        let disk = disks.iter().find(|disk| path.starts_with(&disk.path))?;
        let content = disk.files.content(path)?;
        Some(CorruptIndexEntry {
            path: path.strip_prefix(&disk.path).ok()?.to_owned(),
            bytes: content.chunks(Self::BYTES).nth(at / Self::BYTES)?.to_vec(),
        })
    }

    /// Returns whether the entry is from the index at this relative path, and is still in it.
    pub(crate) fn is_in(&self, disks: &[Disk], index: &Path) -> bool {
        let content = |disk: &Disk| disk.files.content(&disk.path.join(index));
        let has_entry = |file: Vec<u8>| file.chunks(Self::BYTES).any(|entry| entry == self.bytes);
        self.path == index && disks.iter().filter_map(content).any(has_entry)
    }
}

/// A crash-consistent copy of one machine's disks.
pub(crate) struct Backup {
    pub(crate) node: usize,
    pub(crate) disks: Vec<Disk>,
    /// Broker epoch at the time of the copy.
    pub(crate) epoch: BrokerEpoch,
}

/// Power failures and rewound logs, and the records they lost.
#[derive(Default)]
pub(crate) struct Losses {
    /// Whether something has happened that may leave a whole log as a stray (guarantee
    /// `no-unrequested-deletion`).
    pub(crate) may_have_strays: bool,
    /// The partitions with a rewound log, until their ISR is full again. Each has the committed
    /// batches that a leader lacked and another replica held.
    pub(crate) rewound: BTreeMap<PartitionId, Vec<BatchFacts>>,
    /// The committed batches of rewound partitions that did not come back, until they are found in
    /// a stray.
    pub(crate) set_aside: BTreeMap<PartitionId, Vec<BatchFacts>>,
    /// The leader epochs whose leader was stopped and rewound. Their uploads can still be
    /// committed.
    pub(crate) interrupted_epochs: BTreeSet<(PartitionId, i32)>,
    /// The last leader epoch that began while a partition was rewound.
    pub(crate) suspect_epochs: BTreeMap<PartitionId, i32>,
    /// Partitions that may have lost their last eligible log, and then wait for an operator
    /// (guarantee `leader-completeness`).
    pub(crate) may_need_operator: BTreeSet<PartitionId>,
    /// Whether the final phase, in which one node stays down, has begun.
    pub(crate) has_had_absence: bool,
    /// Partitions that an undelete brought back without a leader, with their leader epoch then.
    pub(crate) undeleted_offline: BTreeMap<PartitionId, LeaderEpoch>,
    /// By replica, the end of its committed and flushed records when it lost power, and the time of
    /// the failure.
    pub(crate) kept: BTreeMap<(PartitionId, usize), (i64, Micros)>,
    /// For each partition with possible data loss, the leader epoch elected after the loss.
    pub(crate) epochs: BTreeMap<PartitionId, i32>,
    /// Replicas whose high watermark may still cover lost records, with the first lost offset.
    pub(crate) unaware: BTreeMap<(PartitionId, usize), i64>,
}

impl Losses {
    /// Returns whether a permitted data loss allows this replica to truncate below its high
    /// watermark.
    pub(crate) fn permits_truncation(
        &self,
        id: PartitionId,
        node: usize,
        leader_epoch: i32,
    ) -> bool {
        !self.ended(id, leader_epoch) && self.unaware.contains_key(&(id, node))
    }

    /// Returns whether `leader_epoch` precedes a data loss, so that its high watermark must be
    /// ignored.
    pub(crate) fn ended(&self, id: PartitionId, leader_epoch: i32) -> bool {
        self.epochs
            .get(&id)
            .is_some_and(|lost| leader_epoch < *lost)
    }

    /// Returns the offset up to which this replica must retain committed records after a permitted
    /// data loss.
    pub(crate) fn counted_up_to(&self, id: PartitionId, node: usize) -> i64 {
        self.unaware.get(&(id, node)).copied().unwrap_or(i64::MAX)
    }

    /// Restores full checking of a replica once it follows the new leader and has truncated the
    /// lost records.
    pub(crate) fn adopted(&mut self, id: PartitionId, node: usize, seen: &ReplicaState) {
        if !self.ended(id, seen.leader_epoch)
            && self
                .unaware
                .get(&(id, node))
                .is_some_and(|end| seen.high_watermark <= *end)
        {
            self.unaware.remove(&(id, node));
        }
    }
}
