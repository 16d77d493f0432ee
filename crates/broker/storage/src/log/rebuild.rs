//! Rebuilds the producer state, aborted transactions and leader epochs from the batches (S-3, T-7).

use std::sync::Arc;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchError, EndTransaction, check_crc, end_transaction};
use ottla_types::{LeaderEpoch, Offset};

use super::Log;
use crate::aborted::AbortedTransaction;
use crate::dir_state::check_partition_read;
use crate::epoch_cache::EpochCache;
use crate::error::{DiskError, LogError};
use crate::files::read_small_file;
use crate::names;
use crate::producer_snapshot;
use crate::producers::Producers;
use crate::scan::{HeaderScan, LocatedBatch, SCAN_CHUNK, ScanError, read_batch};
use crate::segment::Segment;
use crate::txn_index::Manifest;

/// Size limit for reading a control batch. A real one takes fewer than 100 bytes.
const CONTROL_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of a producer snapshot. A larger file is treated as corrupt.
const SNAPSHOT_BYTES_MAX: usize = 256 << 20;

/// The producer state from which a replay starts.
#[derive(Default)]
struct ReplayStart {
    offset: Offset,
    producers: Producers,
    manifest: Manifest,
    /// A newer `.snapshot` file that has no valid `.producers` file beside it.
    kafka_snapshot: Option<Producers>,
}

#[cfg(test)]
impl Log {
    /// Returns the leader epochs and producer state from a full scan that ignores snapshots.
    pub(crate) fn rebuild_derived_state(&mut self) -> (EpochCache, Vec<crate::ActiveProducer>) {
        let producers = std::mem::take(&mut self.producers);
        let (epochs, epochs_version) = (self.epochs.clone(), self.epochs_version);
        self.rebuild_producers().expect("the log can be read");
        self.rebuild_epochs().expect("the log can be read");
        let rebuilt = (self.epochs.clone(), self.producers());
        self.producers = producers;
        (self.epochs, self.epochs_version) = (epochs, epochs_version);
        rebuilt
    }
}

impl Log {
    fn all_segments(&self) -> Vec<Arc<Segment>> {
        self.sealed
            .iter()
            .cloned()
            .chain([Arc::clone(&self.active.segment)])
            .collect()
    }

    /// Loads the producer state and the aborted transactions of a log that was just opened.
    pub(super) fn recover_producers(&mut self) -> Result<(), LogError> {
        let start = self.newest_snapshot()?;
        let stored = self
            .derived
            .txn_indexes()
            .read(&self.shared, &start.manifest);
        let is_index_valid = stored.is_some();
        self.shared
            .aborted
            .replace(Offset::ZERO..start.offset, stored.unwrap_or_default());
        // A flush that overlapped a segment swap may have written entries of removed markers.
        self.shared
            .aborted
            .remove(Offset::ZERO..self.cleaner_marks().purged);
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

    /// Ensures that the producer state matches the log, which a leader needs to accept batches. A
    /// disk error or corruption can prevent its rebuild after a truncation (P-8, T-8).
    ///
    /// # Errors
    /// The log still cannot be read. It has no stable records until it can.
    pub fn ensure_producer_state(&mut self) -> Result<(), DiskError> {
        self.retry_producer_rebuild()?;
        if self.producers.is_stale() {
            let corrupt = std::io::Error::other("the log is corrupt");
            return check_partition_read("rebuild the producer state of", &self.dir, Err(corrupt));
        }
        Ok(())
    }

    /// Retries a failed rebuild. A damaged log stays stale, and can follow until it is repaired.
    pub(super) fn retry_producer_rebuild(&mut self) -> Result<(), DiskError> {
        if !self.producers.is_stale() || self.damage().is_some() {
            return Ok(());
        }
        match self.rebuild_producers() {
            Ok(()) => self.queue_snapshot(),
            Err(LogError::Disk(error)) => return Err(error),
            Err(_) => {}
        }
        self.limit_cleaner_marks()
    }

    fn newest_snapshot(&self) -> Result<ReplayStart, LogError> {
        let mut kafka_snapshot = None;
        let offsets = self.producers.snapshots_in(..=self.log_end_offset());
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
            if kafka_snapshot.is_none() && offset >= self.first_base_offset() {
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
        let path = self.dir.join(names::segment_file(offset, suffix));
        let bytes = read_small_file(&*self.state.files, &path, SNAPSHOT_BYTES_MAX);
        match check_partition_read("read", &path, bytes) {
            // Skip only a damaged snapshot: a replay cannot see batches that were deleted.
            Err(error) if !error.is_transient() => Ok(None),
            result => result,
        }
    }

    /// Removes the producer snapshots beyond the log end offset. Returns whether there were any.
    pub(super) fn remove_later_snapshots(&mut self) -> Result<bool, DiskError> {
        let end = self.log_end_offset();
        let has_later = self.producers.newest_snapshot() > Some(end);
        if has_later {
            match self.keep_deleted_producers(end) {
                Err(error) if !error.is_transient() => return Err(error),
                // The snapshots must go even on a full disk, because they list truncated batches.
                Ok(()) | Err(_) => self
                    .producers
                    .remove_snapshots_from(end.next(), &self.derived)?,
            }
        }
        self.producers.check_missing(self.first_base_offset());
        Ok(has_later)
    }

    /// Writes the producer state of the deleted segments as a snapshot, if only the snapshots beyond
    /// `end` have it (P-8).
    pub(super) fn keep_deleted_producers(&mut self, end: Offset) -> Result<(), DiskError> {
        let first = self.first_base_offset();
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
                let path = self.dir.join(names::segment_file(first, names::PRODUCERS));
                let bytes = producer_snapshot::encode(&deleted, &Manifest::default());
                self.state.replace_file(&path, &bytes)?;
                self.producers.add_snapshot(first);
            }
            break;
        }
        Ok(())
    }

    fn replay_from(&mut self, start: ReplayStart, is_index_valid: bool) -> Result<(), LogError> {
        // Retention or compaction may have removed the marker of a transaction that is open in the
        // snapshot. The replay would then join that transaction to the producer's next one.
        let may_miss_markers = start.producers.unstable.first_open().is_some()
            && start.offset < self.first_base_offset().max(self.cleaner_marks().touched);
        self.producers.load(start.offset, start.producers);
        if start.offset < self.first_base_offset() {
            if !self.needs_producers() {
                tracing::warn!(dir = %self.dir.display(), "no snapshot has the producers of the deleted segments");
            }
            self.producers.on_batches_lost();
        }
        let mut aborted = Vec::new();
        self.for_each_batch(start.offset, |log, segment, found, start| {
            if let Some(epoch) = found.header.leader_epoch()
                && found.header.last_offset() >= log.log_start_offset
                && log.epochs.latest().is_none_or(|latest| latest < epoch)
            {
                let start = start.max(log.log_start_offset);
                log.assign_epoch(epoch, start);
            }
            aborted.extend(log.replay(segment, found)?);
            log.producers.count_unsnapshotted(&found.header);
            Ok(())
        })?;
        // Fall back to Kafka's `.snapshot` (one batch per producer) for producers that the replay
        // did not see. The log has no open transaction of such a producer.
        for (id, producer) in start.kafka_snapshot.iter().flat_map(Producers::iter) {
            if !self.producers.current.contains(id) {
                let mut producer = producer.clone();
                producer.transaction_start = -1;
                self.producers.current.insert(id, producer);
            }
        }
        self.producers.current.bound(self.config.producer_ids_max);
        if may_miss_markers || !is_index_valid {
            return self.rescan_transactions();
        }
        self.shared
            .aborted
            .replace(start.offset..self.log_end_offset(), aborted);
        Ok(())
    }

    /// Rebuilds the open and the aborted transactions from all batch headers and markers.
    fn rescan_transactions(&mut self) -> Result<(), LogError> {
        tracing::info!(dir = %self.dir.display(), "rebuilding the transaction index");
        let (producers, mut aborted) = (std::mem::take(&mut self.producers.current), Vec::new());
        let result = self.for_each_batch(self.first_base_offset(), |log, segment, found, _| {
            aborted.extend(log.replay(segment, found)?);
            Ok(())
        });
        let scanned = std::mem::replace(&mut self.producers.current, producers);
        result?;
        self.producers.current.adopt_transactions(scanned);
        self.shared
            .aborted
            .replace(Offset::ZERO..self.log_end_offset(), aborted);
        self.derived.txn_indexes().invalidate(..);
        self.queue_snapshot();
        Ok(())
    }

    /// Applies a stored batch to the producer state. Returns the transaction that it aborts, if any.
    fn replay(
        &mut self,
        segment: &Segment,
        found: &LocatedBatch,
    ) -> Result<Option<AbortedTransaction>, ScanError> {
        let mut header = found.header;
        let marker = read_marker(segment, found)?;
        // The cleaner skips batches below the log start offset, but may remove their markers.
        if header.next_offset() <= self.log_start_offset
            && header.next_offset() <= self.cleaner_marks().touched
        {
            header.attributes = header.attributes.without_transactional();
        }
        let aborted = self.producers.current.apply(&header, marker);
        // Enforce the limit during replay too: a log can contain any number of producer ids.
        self.producers.current.bound(self.config.producer_ids_max);
        Ok(aborted.filter(|_| !active(Mutant::AbortedIndexNotRebuilt)))
    }

    /// Calls `visit` for every batch from offset `from` on. Its last argument is the start offset of
    /// the batch, or of the compaction gap before it.
    fn for_each_batch(
        &mut self,
        from: Offset,
        mut visit: impl FnMut(&mut Log, &Segment, &LocatedBatch, Offset) -> Result<(), ScanError>,
    ) -> Result<(), LogError> {
        for segment in self.all_segments() {
            let end = segment.end();
            if end.offset <= from || end.position == 0 {
                continue;
            }
            let mut at = from.max(segment.base_offset);
            let first = self.check_scan(segment.find(from), &segment, at)?;
            let Some(first) = first else { continue };
            let mut scan =
                HeaderScan::new(&*segment.file, first.position, end.position, SCAN_CHUNK);
            while let Some(found) = self.check_scan(scan.next(), &segment, at)? {
                let result = visit(self, &segment, &found, at.min(found.header.first_offset()));
                self.check_scan(result, &segment, found.header.first_offset())?;
                at = found.header.next_offset();
            }
        }
        Ok(())
    }

    /// Rebuilds the leader epoch cache from all batch headers.
    pub(super) fn rebuild_epochs(&mut self) -> Result<(), LogError> {
        self.epochs.clear();
        self.epochs_version += 1;
        self.for_each_batch(self.log_start_offset, |log, _, found, start| {
            if let Some(epoch) = found.header.leader_epoch() {
                let start = start.max(log.log_start_offset);
                log.epochs.assign(epoch, start);
            }
            Ok(())
        })
    }

    /// Returns whether the leader epoch cache matches the batches. Epochs never decrease, so it is
    /// enough to check both ends of the log and both sides of each epoch boundary.
    pub(super) fn epochs_match_log(&self) -> Result<bool, LogError> {
        let (start, end) = (self.log_start_offset, self.log_end_offset());
        if start >= end {
            return Ok(true);
        }
        let at = |offset: Offset| self.batch_epoch(offset);
        let listed = |cache: &EpochCache, offset| cache.epoch_at(offset);
        let mut offsets = vec![start, Offset::saturating(end.get() - 1)];
        for entry in self.epochs.entries() {
            offsets.push(entry.start_offset);
            if entry.start_offset > start {
                offsets.push(Offset::saturating(entry.start_offset.get() - 1));
            }
        }
        for offset in offsets {
            if offset < end && at(offset)? != listed(&self.epochs, offset) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the leader epoch of the batch that contains `offset`.
    fn batch_epoch(&self, offset: Offset) -> Result<Option<LeaderEpoch>, LogError> {
        for segment in self.all_segments() {
            if segment.end().offset > offset
                && let Some(found) = self.check_scan(segment.find(offset), &segment, offset)?
            {
                return Ok(found.header.leader_epoch());
            }
        }
        Ok(None)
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
