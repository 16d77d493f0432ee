//! Rebuilds the producer state, aborted transactions and leader epochs from the batches (guarantees
//! `crash-recovery`, `read-committed-isolation`).

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchError, EndTransaction, check_crc, end_transaction};
use ottla_types::Offset;

use super::epochs::LeaderEpochs;
use super::producer_state::ProducerState;
use super::view::LogView;
use crate::derived::DerivedFiles;
use crate::derived::producer_snapshot;
use crate::derived::txn_index::Manifest;
use crate::dir_state::check_partition_read;
use crate::epoch_cache::EpochEnd;
use crate::error::{DiskError, LogError};
use crate::files::names;
use crate::files::read_small_file;
use crate::producers::Producers;
use crate::producers::aborted::AbortedTransaction;
use crate::segment::Segment;
use crate::segment::list::SegmentList;
use crate::segment::scan::{LocatedBatch, ScanError, read_batch};

/// Size limit for reading a control batch. A real one takes fewer than 100 bytes.
const CONTROL_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of a producer snapshot. A larger file is treated as corrupt.
const SNAPSHOT_BYTES_MAX: usize = 256 << 20;

/// Makes the state that is derived from a log's batches match them, after an open or a truncation.
pub(super) struct Rebuild<'a> {
    log: LogView<'a>,
    derived: &'a DerivedFiles,
    epochs: &'a mut LeaderEpochs,
    producers: &'a mut ProducerState,
    producer_ids_max: usize,
}

/// The producer state from which a replay starts.
#[derive(Default)]
struct ReplayStart {
    offset: Offset,
    producers: Producers,
    manifest: Manifest,
    /// A newer `.snapshot` file that has no valid `.producers` file beside it.
    kafka_snapshot: Option<Producers>,
}

impl<'a> Rebuild<'a> {
    pub(super) fn new(
        log: LogView<'a>,
        derived: &'a DerivedFiles,
        epochs: &'a mut LeaderEpochs,
        producers: &'a mut ProducerState,
        producer_ids_max: usize,
    ) -> Rebuild<'a> {
        Rebuild {
            log,
            derived,
            epochs,
            producers,
            producer_ids_max,
        }
    }

    /// Loads the leader epoch cache and producer state, and reconciles them with the batches
    /// (guarantee `crash-recovery`).
    pub(super) fn restore(&mut self, listed: &SegmentList) -> Result<(), LogError> {
        let found = self.epochs.load(self.log, listed)?;
        self.recover_producers()?;
        // The producer replay has already added the epochs that are newer than the checkpoint file.
        self.epochs.reconcile(self.log, found.is_some())?;
        if found.as_ref() != Some(self.epochs.cache()) {
            self.epochs.mark_changed();
        }
        Ok(())
    }

    /// Reports damage if the record before `end`, which was flushed, no longer has its epoch.
    pub(super) fn check_epoch_before(&mut self, end: EpochEnd) {
        self.epochs.check_end(self.log, end);
    }

    /// Loads the producer state and the aborted transactions of a log that was just opened.
    fn recover_producers(&mut self) -> Result<(), LogError> {
        let start = self.newest_snapshot()?;
        let stored = self
            .derived
            .txn_indexes()
            .read(self.log.shared, &start.manifest);
        let is_index_valid = stored.is_some();
        let aborted = &self.log.shared.aborted;
        aborted.replace(Offset::ZERO..start.offset, stored.unwrap_or_default());
        // A flush that overlapped a segment swap may have written entries of removed markers.
        aborted.remove(Offset::ZERO..self.log.cleaner_marks().known_purged());
        self.replay_from(start, is_index_valid)
    }

    /// Rebuilds the producer state from the newest valid snapshot and the batches after it.
    pub(super) fn rebuild_producers(&mut self) -> Result<(), LogError> {
        self.producers.set_stale(false);
        let result = self
            .newest_snapshot()
            .and_then(|start| self.replay_from(start, true));
        self.producers.set_stale(result.is_err());
        result
    }

    fn newest_snapshot(&self) -> Result<ReplayStart, LogError> {
        let mut kafka_snapshot = None;
        let offsets = self.producers.snapshots_in(..=self.log.end_offset());
        for offset in offsets.into_iter().rev() {
            let read = |suffix| self.read_snapshot(offset, suffix);
            if let Some((producers, manifest)) =
                read(names::PRODUCERS)?.and_then(|b| producer_snapshot::decode(&b))
            {
                return Ok(ReplayStart {
                    offset,
                    producers,
                    manifest,
                    kafka_snapshot,
                });
            }
            if kafka_snapshot.is_none() && offset >= self.log.segments.first_base_offset() {
                kafka_snapshot =
                    read(names::SNAPSHOT)?.and_then(|b| producer_snapshot::decode_kafka(&b));
            }
        }
        Ok(ReplayStart {
            kafka_snapshot,
            ..ReplayStart::default()
        })
    }

    /// Returns `None` if the file is missing or unreadable.
    fn read_snapshot(&self, offset: Offset, suffix: &str) -> Result<Option<Vec<u8>>, DiskError> {
        let path = self.log.dir.join(names::segment_file(offset, suffix));
        let bytes = read_small_file(&*self.log.dir.state().files, &path, SNAPSHOT_BYTES_MAX);
        match check_partition_read("read", &path, bytes) {
            // Fall back to an older snapshot only if this one is damaged, not after a transient
            // error: a replay from an older snapshot cannot see batches that were deleted.
            Err(error) if !error.is_transient() => Ok(None),
            result => result,
        }
    }

    /// Removes the producer snapshots beyond the log end offset. Returns whether there were any.
    pub(super) fn remove_later_snapshots(&mut self) -> Result<bool, DiskError> {
        let end = self.log.end_offset();
        let has_later = self.producers.newest_snapshot() > Some(end);
        if has_later {
            match self.keep_deleted_producers(end) {
                Err(error) if !error.is_transient() => return Err(error),
                // The snapshots must go even on a full disk, because they list truncated batches.
                Ok(()) | Err(_) => self
                    .producers
                    .remove_snapshots_from(end.next(), self.derived)?,
            }
        }
        self.producers
            .check_missing(self.log.segments.first_base_offset());
        Ok(has_later)
    }

    /// Before the snapshots beyond `end` are removed: if only they have the producer state of the
    /// deleted segments, saves that state in a snapshot at the first segment's base offset
    /// (guarantee `idempotent-writes`).
    pub(super) fn keep_deleted_producers(&mut self, end: Offset) -> Result<(), DiskError> {
        let first = self.log.segments.first_base_offset();
        if first == Offset::ZERO || end < first {
            return Ok(());
        }
        for offset in self.producers.snapshots_in(first..) {
            let bytes = self.read_snapshot(offset, names::PRODUCERS)?;
            let Some((producers, _)) = bytes.and_then(|bytes| producer_snapshot::decode(&bytes))
            else {
                continue;
            };
            if offset > end {
                let deleted = producers.below(first);
                let dir = self.log.dir;
                let path = dir.join(names::segment_file(first, names::PRODUCERS));
                let bytes = producer_snapshot::encode(&deleted, &Manifest::default());
                dir.state().replace_file(&path, &bytes)?;
                self.producers.add_snapshot(first);
                dir.sync()?;
            }
            break;
        }
        Ok(())
    }

    fn replay_from(&mut self, start: ReplayStart, is_index_valid: bool) -> Result<(), LogError> {
        // Retention or compaction may have removed the marker of a transaction that is open in the
        // snapshot. The replay would then join that transaction to the producer's next one.
        let log = self.log;
        let first_base_offset = log.segments.first_base_offset();
        let may_miss_markers = start.producers.unstable.first_open().is_some()
            && start.offset < first_base_offset.max(log.cleaner_marks().touched);
        self.producers.load(start.offset, start.producers);
        if start.offset < first_base_offset {
            if !self.producers.needs_handover(log.segments) {
                tracing::warn!(dir = %log.dir.path().display(), "no snapshot has the producers of the deleted segments");
            }
            self.producers.on_batches_lost();
        }
        let mut aborted = Vec::new();
        log.for_each_batch(start.offset, |segment, found, start| {
            if let Some(epoch) = found.header.leader_epoch()
                && found.header.last_offset() >= log.start_offset
                && self.epochs.on_replayed(epoch, start.max(log.start_offset))
            {
                self.producers.on_new_epoch();
            }
            aborted.extend(self.replay(segment, found)?);
            self.producers.count_unsnapshotted(&found.header);
            Ok(())
        })?;
        self.producers
            .finish_replay(start.kafka_snapshot.as_ref(), self.producer_ids_max);
        if may_miss_markers || !is_index_valid {
            return self.rescan_transactions();
        }
        log.shared
            .aborted
            .replace(start.offset..log.end_offset(), aborted);
        Ok(())
    }

    /// Rebuilds the open and the aborted transactions from all batch headers and markers.
    fn rescan_transactions(&mut self) -> Result<(), LogError> {
        tracing::info!(dir = %self.log.dir.path().display(), "rebuilding the transaction index");
        let producers = self.producers.replace(Producers::default());
        let mut aborted = Vec::new();
        let log = self.log;
        let result = log.for_each_batch(log.segments.first_base_offset(), |segment, found, _| {
            aborted.extend(self.replay(segment, found)?);
            Ok(())
        });
        let scanned = self.producers.replace(producers);
        result?;
        self.producers.adopt_transactions(scanned);
        log.shared
            .aborted
            .replace(Offset::ZERO..log.end_offset(), aborted);
        self.derived.txn_indexes().invalidate(..);
        self.producers.queue_snapshot(self.log.segments);
        Ok(())
    }

    /// Applies a stored batch to the producer state. Returns the transaction that it aborts, if
    /// any.
    fn replay(
        &mut self,
        segment: &Segment,
        found: &LocatedBatch,
    ) -> Result<Option<AbortedTransaction>, ScanError> {
        let mut header = found.header;
        let marker = read_marker(segment, found)?;
        // Replay a batch below the log start offset as non-transactional. The cleaner skips such
        // batches but may remove their markers, so their transactions would seem open forever.
        if header.next_offset() <= self.log.start_offset
            && header.next_offset() <= self.log.cleaner_marks().touched
        {
            header.attributes = header.attributes.without_transactional();
        }
        let aborted = self
            .producers
            .on_replayed(&header, marker, self.producer_ids_max);
        Ok(aborted.filter(|_| !active(Mutant::AbortedIndexNotRebuilt)))
    }
}

/// Reads a transaction marker. Its CRC is checked, because one bit separates commit from abort.
fn read_marker(
    segment: &Segment,
    found: &LocatedBatch,
) -> Result<Option<EndTransaction>, ScanError> {
    if !found.header.attributes.is_control() {
        return Ok(None);
    }
    let batch = read_batch(&*segment.file, found, CONTROL_BYTES_MAX)?;
    let batch = batch
        .filter(|batch| check_crc(batch))
        .ok_or(BatchError::Crc);
    batch
        .and_then(|batch| end_transaction(&batch))
        .map_err(|error| ScanError::Bad {
            position: found.position,
            error: error.into(),
        })
}
