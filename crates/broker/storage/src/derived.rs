//! Thread-safe writing of the files derived from a log: the leader epoch checkpoint, the
//! producer snapshots, the transaction indexes, the segment list and the compaction marks.
//!
//! # Invariants
//! * An older epoch checkpoint never replaces a newer one, regardless of thread scheduling.
//! * A snapshot taken before a truncation is never written after it. The log generation is checked
//!   under the lock that truncation takes.
//! * The epoch checkpoint is written before a snapshot, because recovery only discovers epochs in
//!   the batches after the snapshot.

mod marks;
pub(crate) mod producer_snapshot;
pub(crate) mod txn_index;

use std::{path::PathBuf, sync::Arc};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use ottla_types::{LogGeneration, Offset};

use self::txn_index::TxnIndexFiles;
use crate::{
    dir_state::DirState,
    error::DiskError,
    files::{PAGE_BYTES, names},
    producers::Producers,
    reader::Shared,
    segment::{
        Segment,
        list::{ListedMarks, ListedSegment, SegmentList},
        swap::PendingSwap,
    },
};

/// Producer state at an offset, waiting to be encoded and written.
#[derive(Clone, Debug)]
pub(crate) struct PendingSnapshot {
    pub(crate) offset: Offset,
    pub(crate) producers: Producers,
    /// Whether an earlier snapshot with the same offset may be on disk.
    pub(crate) is_rewrite: bool,
}

/// An encoded leader epoch checkpoint waiting to be written.
#[derive(Clone, Debug)]
pub(crate) struct PendingEpochs {
    pub(crate) version: u64,
    pub(crate) text: Vec<u8>,
}

#[derive(Debug)]
struct Written {
    generation: LogGeneration,
    epochs_version: u64,
    /// The size of the segments that were sealed since the segment list was last due.
    unlisted_bytes: u64,
    /// What the segment list says of the compaction marks, or `None` if there is no list.
    listed_marks: Option<ListedMarks>,
    log_deleted: bool,
    txn_indexes: TxnIndexFiles,
}

/// Serializes writes to one log's leader epoch checkpoint and producer snapshots.
#[derive(Debug)]
pub(crate) struct DerivedFiles {
    dir: PathBuf,
    state: Arc<DirState>,
    written: Mutex<Written>,
    pub(crate) swap: PendingSwap,
}

impl DerivedFiles {
    pub(crate) fn new(
        dir: PathBuf,
        state: Arc<DirState>,
        generation: LogGeneration,
        list: Option<&SegmentList>,
    ) -> DerivedFiles {
        DerivedFiles {
            dir,
            state,
            written: Mutex::new(Written {
                generation,
                epochs_version: 0,
                unlisted_bytes: 0,
                listed_marks: list.map(|list| list.marks),
                log_deleted: false,
                txn_indexes: TxnIndexFiles::default(),
            }),
            swap: PendingSwap::default(),
        }
    }

    /// Blocks all further writes to the partition directory. Call it before deleting the directory,
    /// because a new log may reuse the path.
    pub(crate) fn retire(&self) {
        self.written.lock().log_deleted = true;
        self.swap.abandon();
    }

    /// Like [`DerivedFiles::retire`] if `rename` succeeds, with no write in between.
    pub(crate) fn retire_after<E>(&self, rename: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let mut written = self.written.lock();
        rename()?;
        written.log_deleted = true;
        Ok(())
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.written.lock().log_deleted
    }

    /// Runs `action` unless the log has been closed, deleted, or truncated since `generation`. The
    /// lock prevents these changes while `action` uses the partition directory.
    pub(crate) fn while_current<T>(
        &self,
        generation: Option<LogGeneration>,
        action: impl FnOnce() -> T,
    ) -> Option<T> {
        self.lock_if_current(generation).map(|_locked| action())
    }

    fn lock_if_current(
        &self,
        generation: Option<LogGeneration>,
    ) -> Option<MutexGuard<'_, Written>> {
        let written = self.written.lock();
        (!written.log_deleted && generation.is_none_or(|wanted| wanted == written.generation))
            .then_some(written)
    }

    /// Sets the version number of the leader epoch checkpoint that is already on disk.
    pub(crate) fn set_epochs_version(&self, version: u64) {
        self.written.lock().epochs_version = version;
    }

    /// Switches to a new log generation. Pending snapshots of earlier generations are not written.
    pub(crate) fn enter_generation(&self, generation: LogGeneration) {
        self.written.lock().generation = generation;
    }

    /// Writes the leader epoch checkpoint, unless it is up to date. Returns whether it was written.
    pub(crate) fn write_epochs(&self, epochs: &PendingEpochs) -> Result<bool, DiskError> {
        let mut written = self.written.lock();
        let is_due = epochs.version > written.epochs_version && !written.log_deleted;
        if is_due {
            self.state
                .replace_file(&self.dir.join(names::EPOCHS), &epochs.text)?;
            written.epochs_version = epochs.version;
        }
        Ok(is_due)
    }

    /// Counts newly `sealed` segments of a log with `segment_count` segments, and returns whether its
    /// segment list is due. The list grows with the log, so writing it for each tiny segment would
    /// write far more than the records (guarantee `tenant-fairness`).
    pub(crate) fn is_segment_list_due(
        &self,
        sealed: &[Arc<Segment>],
        segment_count: usize,
    ) -> bool {
        let on_disk = |segment: &Arc<Segment>| segment.size_bytes().max(PAGE_BYTES as u64);
        let mut written = self.written.lock();
        written.unlisted_bytes += sealed.iter().map(on_disk).sum::<u64>();
        let is_due = written.unlisted_bytes >= segment_count as u64 * SegmentList::ENTRY_BYTES;
        if is_due {
            written.unlisted_bytes = 0;
        }
        is_due || written.listed_marks.is_none()
    }

    /// Writes the segment list, unless the log was truncated since `generation`. The leader epoch
    /// checkpoint `epochs` must be written, and have all epochs below `end`. The caller syncs the
    /// directory.
    pub(crate) fn write_segment_list(
        &self,
        log: &Shared,
        generation: LogGeneration,
        epochs: &PendingEpochs,
        end: Offset,
        segments: impl Iterator<Item = (Offset, ListedSegment)>,
    ) -> Result<(), DiskError> {
        let segments = segments.collect();
        // The compaction marks change under the same lock.
        let Some(mut written) = self.lock_if_current(Some(generation)) else {
            return Ok(());
        };
        let list = SegmentList {
            epochs_crc: crc32c::crc32c(&epochs.text),
            epochs_end: end,
            marks: ListedMarks::new(log.cleaner.load().marks, self.state.level()),
            segments,
        };
        self.replace_segment_list(&mut written, &list)
    }

    /// Removes all entries from the segment list. It still repeats the compaction marks. The caller syncs
    /// the directory.
    pub(crate) fn clear_segment_list(&self, log: &Shared) -> Result<(), DiskError> {
        let mut written = self.written.lock();
        self.state
            .remove_file(&self.dir.join(names::SEGMENT_LIST))?;
        written.listed_marks = None;
        let empty = SegmentList {
            marks: ListedMarks::new(log.cleaner.load().marks, self.state.level()),
            ..SegmentList::default()
        };
        match self.replace_segment_list(&mut written, &empty) {
            // A truncation must work on a full disk. A later flush writes the list.
            Err(error) if !error.is_transient() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn replace_segment_list(
        &self,
        written: &mut Written,
        list: &SegmentList,
    ) -> Result<(), DiskError> {
        let path = self.dir.join(names::SEGMENT_LIST);
        self.state.replace_file(&path, &list.encode())?;
        written.listed_marks = Some(list.marks);
        Ok(())
    }

    /// Locks the state of the `.txnindex` files, waiting for a write in progress.
    pub(crate) fn txn_indexes(&self) -> MappedMutexGuard<'_, TxnIndexFiles> {
        MutexGuard::map(self.written.lock(), |written| &mut written.txn_indexes)
    }

    /// Writes the transaction indexes up to the snapshot's offset, then the snapshot.
    pub(crate) fn write_snapshot(
        &self,
        log: &Shared,
        generation: LogGeneration,
        snapshot: &PendingSnapshot,
    ) -> Result<(), DiskError> {
        let kafka = producer_snapshot::encode_kafka(&snapshot.producers);
        let mut written = self.written.lock();
        if written.generation != generation || written.log_deleted {
            return Ok(());
        }
        let manifest = written.txn_indexes.write(log, snapshot.offset)?;
        let ours = producer_snapshot::encode(&snapshot.producers, &manifest);
        let path = |suffix| self.dir.join(names::segment_file(snapshot.offset, suffix));
        // Fsync the snapshot only if it has producers. An fsync delays produce responses, but the
        // producer state of deleted batches cannot be rebuilt (guarantee `idempotent-writes`).
        if !snapshot.producers.is_empty() {
            self.state.replace_file(&path(names::PRODUCERS), &ours)?;
        } else {
            self.state.replace_derived(&path(names::PRODUCERS), &ours)?;
        }
        self.state.replace_derived(&path(names::SNAPSHOT), &kafka)
    }

    /// Removes both producer snapshot files for `offset`.
    pub(crate) fn remove_snapshot(&self, offset: Offset) -> Result<(), DiskError> {
        let path = |suffix| self.dir.join(names::segment_file(offset, suffix));
        self.state.remove_file(&path(names::SNAPSHOT))?;
        self.state.remove_file(&path(names::PRODUCERS))
    }
}
