//! The producer state of a log, and the snapshots that save it (guarantee `idempotent-writes`).
//!
//! * Stale producer state is never queued as a snapshot.
//! * `snapshots` has the offset of every snapshot that may be on disk, so that a truncation can
//!   remove every snapshot that lists truncated batches.
//! * A segment is deleted only once a durable snapshot has the state of its producers or, failing
//!   that, `unsaved` has recorded their ids (guarantee `full-disk-tolerance`).

use std::collections::BTreeSet;
use std::ops::RangeBounds;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchHeader, EndTransaction};
use ottla_types::{LeaderEpoch, MonotonicMs, Offset, TimeBounds};

use super::segments::Segments;
use crate::derived::producer_snapshot;
use crate::derived::txn_index::Manifest;
use crate::derived::{DerivedFiles, PendingSnapshot};
use crate::epoch_cache::EpochCache;
use crate::error::DiskError;
use crate::files::names;
use crate::partition_dir::PartitionDir;
use crate::partition_dir::unsaved::UnsavedProducers;
use crate::producers::aborted::AbortedTransaction;
use crate::producers::{ActiveProducer, Producers, SequenceVerdict};

/// Maximum number of producer snapshots waiting to be written. The oldest is dropped first.
const PENDING_SNAPSHOTS_MAX: usize = 4;

/// Minimum ratio of appended bytes to producer snapshot size, which bounds write amplification.
const SNAPSHOT_RATIO: u64 = 16;

/// The maximum number of producers whose state a leader sends to a new replica, about 15 MiB. The
/// most recently active producers are preferred.
const HANDOVER_PRODUCERS_MAX: usize = 100_000;

/// What a log knows about its idempotent producers, in memory and on disk.
#[derive(Debug, Default)]
pub(super) struct ProducerState {
    /// The producers as of the log end offset, unless the state is stale.
    current: Producers,
    /// Set while `current` does not match the log, because a truncation could not rebuild it.
    is_stale: bool,
    /// Set if the state of the producers below this offset is missing: when the log was opened or
    /// last truncated, its first segment began here and no snapshot covered the earlier offsets.
    /// This is independent of `is_stale`, because a rebuild cannot recover that state.
    missing_below: Option<Offset>,
    /// The last leader epoch of the records that a mirror or a restore imported, if there are any.
    imported_epoch: Option<LeaderEpoch>,
    /// Producers that appends have evicted since the last [`ProducerState::evict`].
    evictions: usize,
    /// Bytes appended since the latest snapshot, which recovery would have to replay.
    unsnapshotted_bytes: u64,
    pending_snapshots: Vec<PendingSnapshot>,
    /// Offsets of the snapshots that are on disk or waiting to be written.
    snapshots: BTreeSet<Offset>,
    /// The offset of the newest snapshot on disk, up to which segments may be deleted.
    durable_snapshot: Offset,
    /// The log start offset at which a snapshot could not be written. Segments below it are deleted
    /// once `unsaved` has their producers (guarantee `full-disk-tolerance`).
    failed_snapshot: Offset,
    unsaved: UnsavedProducers,
}

impl ProducerState {
    /// Returns the state of a log with these files, before any snapshot is loaded.
    pub(super) fn new(snapshots: BTreeSet<Offset>, unsaved: UnsavedProducers) -> ProducerState {
        ProducerState {
            snapshots,
            unsaved,
            ..ProducerState::default()
        }
    }

    /// Returns the producers as of the log end offset, unless the state is stale.
    #[inline]
    pub(super) fn current(&self) -> &Producers {
        &self.current
    }

    /// Replaces the producers in memory, and returns the previous ones.
    pub(super) fn replace(&mut self, producers: Producers) -> Producers {
        std::mem::replace(&mut self.current, producers)
    }

    /// Called when a new leader epoch begins. Producer state is kept across epochs, so only a
    /// simulator mutant acts here.
    #[inline]
    pub(super) fn on_new_epoch(&mut self) {
        if active(Mutant::ProducersForgotten) {
            self.current = Producers::default();
        }
    }

    /// Applies an appended batch, and returns the transaction that it aborts, if any.
    #[inline]
    pub(super) fn on_appended(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndTransaction>,
        producer_ids_max: usize,
    ) -> Option<AbortedTransaction> {
        let aborted = self.current.apply(header, marker);
        // Evict producers after each batch, as recovery does, so that both reach the same state
        // (guarantee `idempotent-writes`).
        self.evictions += self.current.bound(producer_ids_max);
        self.count_unsnapshotted(header);
        aborted
    }

    /// Applies a stored batch during a replay, and returns the transaction that it aborts, if any.
    pub(super) fn on_replayed(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndTransaction>,
        producer_ids_max: usize,
    ) -> Option<AbortedTransaction> {
        let aborted = self.current.apply(header, marker);
        // Enforce the limit during replay too: a log can contain any number of producer ids
        // (guarantee `bounded-resources`).
        self.current.bound(producer_ids_max);
        aborted
    }

    /// Ends a replay. For producers that the replay did not see, falls back to Kafka's `.snapshot`
    /// file, which has one batch per producer. Such a producer has no open transaction in the log.
    pub(super) fn finish_replay(
        &mut self,
        kafka_snapshot: Option<&Producers>,
        producer_ids_max: usize,
    ) {
        for (id, producer) in kafka_snapshot.into_iter().flat_map(Producers::iter) {
            if !self.current.contains(id) {
                let mut producer = producer.clone();
                producer.transaction_start = -1;
                self.current.insert(id, producer);
            }
        }
        self.current.bound(producer_ids_max);
    }

    /// Takes the open transactions from `scanned`, the result of a replay of the whole log.
    pub(super) fn adopt_transactions(&mut self, scanned: Producers) {
        self.current.adopt_transactions(scanned);
    }

    /// Expires idle producers, and queues a snapshot if the change must be saved. Returns whether
    /// it queued one.
    pub(super) fn expire(
        &mut self,
        segments: &Segments,
        now: MonotonicMs,
        time: TimeBounds,
        expiration_ms: u64,
    ) -> bool {
        let is_snapshot_due = self.current.expire(now, time, expiration_ms);
        if is_snapshot_due {
            self.queue_snapshot(segments);
        }
        is_snapshot_due
    }

    /// Evicts the producers beyond `max`, and queues a snapshot if any were evicted. Returns the
    /// number of evicted producers, including those that appends have evicted since the last call.
    pub(super) fn evict(&mut self, segments: &Segments, max: usize) -> usize {
        let evicted = self.current.bound(max);
        if evicted > 0 {
            self.queue_snapshot(segments);
        }
        evicted + std::mem::take(&mut self.evictions)
    }

    /// Takes note of the high watermark, and returns the last stable offset (guarantee
    /// `read-committed-isolation`).
    #[inline]
    pub(super) fn advance_last_stable_offset(
        &mut self,
        log_start_offset: Offset,
        high_watermark: Offset,
    ) -> Offset {
        if self.is_stale {
            return log_start_offset.min(high_watermark);
        }
        let first = self.current.unstable.advance(high_watermark);
        first.map_or(high_watermark, |first| {
            first.max(log_start_offset).min(high_watermark)
        })
    }

    /// Returns the state of one producer, ignoring the imported batches below `imported_end`.
    pub(super) fn describe_own(
        &self,
        producer_id: i64,
        imported_end: i64,
    ) -> Option<ActiveProducer> {
        self.current.own(producer_id, imported_end)?;
        let mut producer = self.current.describe_one(producer_id)?;
        if producer
            .last_marker_offset
            .is_some_and(|marker| marker.get() < imported_end)
        {
            producer.coordinator_epoch = None;
        }
        Some(producer)
    }

    /// Checks the producer epoch and sequence numbers of a batch (KIP-98) that is to be appended to
    /// a log with the leader `epochs` and the end offset `end`.
    #[inline]
    pub(super) fn check_sequence(
        &self,
        header: &BatchHeader,
        epochs: &EpochCache,
        end: Offset,
    ) -> SequenceVerdict {
        let imported_end = self.imported_end(epochs, end);
        let verdict = self.current.check(header, imported_end);
        // Once the last imported batch is deleted, nothing shows which of the deleted batches were
        // imported. Refuse a batch if its verdict depends on where the import ended (guarantee
        // `idempotent-writes`).
        let is_end_unknown = imported_end > 0
            && self
                .imported_epoch
                .is_some_and(|epoch| epochs.floor(epoch).is_none());
        if is_end_unknown
            && verdict != self.current.check(header, 0)
            && !active(Mutant::DeletedBatchesCountAsImported)
        {
            return SequenceVerdict::Forgotten;
        }
        verdict
    }

    pub(super) fn set_imported_epoch(&mut self, epoch: Option<LeaderEpoch>) {
        self.imported_epoch = epoch;
    }

    /// Returns the offset after the last imported batch; zero for a log that was not imported.
    #[inline]
    pub(super) fn imported_end(&self, epochs: &EpochCache, end: Offset) -> i64 {
        self.imported_epoch.map_or(0, |epoch| {
            let imported = epochs.end_offset(epoch, end);
            imported.map_or(end, |(_, end)| end).get()
        })
    }

    #[inline]
    pub(super) fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub(super) fn set_stale(&mut self, is_stale: bool) {
        self.is_stale = is_stale;
    }

    /// Returns whether the log is empty and lacks the producer state of the records below its
    /// start. The leader must then send that state (guarantee `idempotent-writes`).
    #[inline]
    pub(super) fn needs_handover(&self, segments: &Segments) -> bool {
        !segments.is_detached() && self.missing_below == Some(segments.end_offset())
    }

    /// Encodes the producers of the records below `offset`, for a replica that starts there.
    pub(super) fn encode_handover(&self, offset: Offset, high_watermark: Offset) -> Vec<u8> {
        let mut producers = self.current.for_new_replica(offset, high_watermark);
        producers.bound(HANDOVER_PRODUCERS_MAX);
        producer_snapshot::encode(&producers, &Manifest::default())
    }

    /// Determines whether a snapshot covers the offsets below the log's first segment.
    pub(super) fn check_missing(&mut self, first_base_offset: Offset) {
        let newest = self.newest_snapshot().unwrap_or(Offset::ZERO);
        self.missing_below = (first_base_offset > newest).then_some(first_base_offset);
    }

    /// Records that the leader has sent what it knows about the offsets below the first segment.
    pub(super) fn clear_missing(&mut self) {
        self.missing_below = None;
    }

    /// Starts a replay from the durable snapshot at `offset`.
    pub(super) fn load(&mut self, offset: Offset, producers: Producers) {
        self.current = producers;
        self.durable_snapshot = offset;
        self.unsnapshotted_bytes = 0;
    }

    /// Reduces the producer state to the producer ids, because batches were deleted that no
    /// snapshot covers.
    pub(super) fn on_batches_lost(&mut self) {
        self.current = self.unsaved.state_after_loss(&self.current);
    }

    /// Durably records the producer ids, before batches are deleted that no snapshot covers. See
    /// [`UnsavedProducers::record`].
    pub(super) fn record_unsaved(
        &mut self,
        dir: &PartitionDir,
        spare: Option<&str>,
    ) -> Result<(), DiskError> {
        self.unsaved
            .record(dir.state(), dir.path(), &self.current, spare)?;
        dir.sync()
    }

    /// Counts a batch that the next recovery would have to replay.
    #[inline]
    pub(super) fn count_unsnapshotted(&mut self, header: &BatchHeader) {
        self.unsnapshotted_bytes += header.size_bytes() as u64;
    }

    pub(super) fn unsnapshotted_bytes(&self) -> u64 {
        self.unsnapshotted_bytes
    }

    /// Returns whether enough bytes, and at least `bytes_min`, were appended to justify a snapshot.
    pub(super) fn is_snapshot_due(&self, bytes_min: u64) -> bool {
        let size_bytes = producer_snapshot::size_bytes(&self.current);
        self.unsnapshotted_bytes >= bytes_min.max(size_bytes.saturating_mul(SNAPSHOT_RATIO))
    }

    /// Resets the count of bytes since the last snapshot, and queues a snapshot unless one exists
    /// at the log end offset.
    pub(super) fn begin_snapshot_interval(&mut self, segments: &Segments) {
        self.unsnapshotted_bytes = 0;
        if !self.snapshots.contains(&segments.end_offset()) {
            self.queue_snapshot(segments);
        }
    }

    /// Copies the producer state into a snapshot for the log end offset `end`.
    pub(super) fn snapshot(&self, end: Offset) -> PendingSnapshot {
        PendingSnapshot {
            offset: end,
            producers: self.current.clone(),
            is_rewrite: self.snapshots.contains(&end),
        }
    }

    /// Takes a producer snapshot even if there is one at the log end offset. Writing a snapshot
    /// also brings the `.txnindex` files up to date.
    pub(super) fn queue_snapshot(&mut self, segments: &Segments) {
        if !self.needs_handover(segments) {
            self.queue_snapshot_at(segments.end_offset());
        }
    }

    /// Queues a snapshot for the next flush, unless the state is stale or one at `end` is waiting.
    fn queue_snapshot_at(&mut self, end: Offset) {
        let last = self.pending_snapshots.last();
        if self.is_stale || last.is_some_and(|last| last.offset == end) {
            return;
        }
        if self.pending_snapshots.len() >= PENDING_SNAPSHOTS_MAX {
            self.drop_oldest_pending(1);
        }
        self.pending_snapshots.push(self.snapshot(end));
        self.snapshots.insert(end);
    }

    #[inline]
    pub(super) fn has_pending_snapshots(&self) -> bool {
        !self.pending_snapshots.is_empty()
    }

    /// Hands the queued snapshots to a flush.
    pub(super) fn take_pending_snapshots(&mut self) -> Vec<PendingSnapshot> {
        std::mem::take(&mut self.pending_snapshots)
    }

    pub(super) fn drop_pending_snapshots(&mut self) {
        self.drop_oldest_pending(self.pending_snapshots.len());
    }

    fn drop_oldest_pending(&mut self, count: usize) {
        for dropped in self.pending_snapshots.drain(..count) {
            if !dropped.is_rewrite {
                self.snapshots.remove(&dropped.offset);
            }
        }
    }

    /// Records a snapshot that is written outside a flush. Even a failed write may leave a file.
    pub(super) fn add_snapshot(&mut self, offset: Offset) {
        self.snapshots.insert(offset);
    }

    /// Records that the snapshot at `offset` is durable. If the snapshot covers all deleted
    /// batches, the record of unsaved producer ids is no longer needed and is removed.
    pub(super) fn on_snapshot_durable(
        &mut self,
        dir: &PartitionDir,
        segments: &Segments,
        offset: Offset,
    ) -> Result<(), DiskError> {
        self.durable_snapshot = self.durable_snapshot.max(offset);
        if offset >= segments.first_base_offset() {
            self.unsaved.clear(dir.state(), dir.path())?;
        }
        Ok(())
    }

    /// Records that no snapshot could be written for the segments below `offset`.
    pub(super) fn on_snapshot_failed(&mut self, offset: Offset) {
        self.failed_snapshot = offset;
    }

    /// Records that the log was truncated to `end`.
    pub(super) fn limit_durable_snapshot(&mut self, end: Offset) {
        self.durable_snapshot = self.durable_snapshot.min(end);
    }

    /// Returns the offset up to which segments can be deleted without losing track of a producer.
    /// Queues a snapshot if the lack of one holds back a segment below the log start offset,
    /// `start`.
    pub(super) fn prepare_deletion(
        &mut self,
        dir: &PartitionDir,
        segments: &Segments,
        start: Offset,
    ) -> Result<Offset, DiskError> {
        if self.current.is_empty() {
            return Ok(start);
        }
        let saved = start.min(self.durable_snapshot);
        let mut ends = segments.sealed().iter().map(|segment| segment.end().offset);
        let Some(held) = ends.find(|end| *end > saved).filter(|end| *end <= start) else {
            return Ok(saved);
        };
        if !self.has_pending_snapshots() {
            self.queue_snapshot(segments);
        }
        let overdue = start.min(self.overdue_below());
        if held > overdue {
            return Ok(saved);
        }
        if !active(Mutant::UnsavedProducersNotRecorded) {
            let spare = names::segment_file(segments.first_base_offset(), names::TIME_INDEX);
            self.record_unsaved(dir, Some(&spare))?;
        }
        Ok(overdue)
    }

    /// Returns the offset below which a deletion must not wait for a snapshot any longer.
    fn overdue_below(&self) -> Offset {
        if self.is_stale {
            Offset::MAX
        } else {
            self.failed_snapshot
        }
    }

    pub(super) fn newest_snapshot(&self) -> Option<Offset> {
        self.snapshots.last().copied()
    }

    /// Returns the offsets of the snapshots in `range`, oldest first.
    pub(super) fn snapshots_in(&self, range: impl RangeBounds<Offset>) -> Vec<Offset> {
        self.snapshots.range(range).copied().collect()
    }

    /// Removes the snapshots at `from` and above, newest first.
    pub(super) fn remove_snapshots_from(
        &mut self,
        from: Offset,
        files: &DerivedFiles,
    ) -> Result<(), DiskError> {
        let mut offsets = self.snapshots_in(from..).into_iter().rev();
        offsets.try_for_each(|offset| self.remove_snapshot(offset, files))
    }

    /// Removes the snapshots below `end`. The log's newest snapshot is always kept, because it may
    /// be the only record of idle producers.
    pub(super) fn remove_snapshots_below(
        &mut self,
        end: Offset,
        files: &DerivedFiles,
    ) -> Result<(), DiskError> {
        let kept = self.newest_snapshot().map_or(end, |newest| newest.min(end));
        let mut offsets = self.snapshots_in(..kept).into_iter();
        offsets.try_for_each(|offset| self.remove_snapshot(offset, files))
    }

    /// Removes all snapshots except the two newest, the newest durable snapshot, and the snapshots
    /// at segment base offsets.
    pub(super) fn remove_obsolete_snapshots(
        &mut self,
        segments: &Segments,
        files: &DerivedFiles,
    ) -> Result<(), DiskError> {
        for offset in self.snapshots_in(..).into_iter().rev().skip(2) {
            if offset != self.durable_snapshot && !segments.is_base_offset(offset) {
                self.remove_snapshot(offset, files)?;
            }
        }
        Ok(())
    }

    fn remove_snapshot(&mut self, offset: Offset, files: &DerivedFiles) -> Result<(), DiskError> {
        files.remove_snapshot(offset)?;
        self.snapshots.remove(&offset);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_snapshot_stays_listed_only_if_an_earlier_file_has_its_offset() {
        let offsets = [1, 2, 3, 4, 5, 6].map(Offset::saturating);
        let mut state = ProducerState::new([offsets[0]].into(), UnsavedProducers::default());
        for end in offsets {
            state.queue_snapshot_at(end);
        }
        assert_eq!(
            state.snapshots_in(..),
            [1, 3, 4, 5, 6].map(Offset::saturating)
        );
        state.drop_pending_snapshots();
        assert_eq!(state.snapshots_in(..), [offsets[0]]);
    }

    #[test]
    fn stale_state_is_not_saved_and_delays_no_deletion() {
        let mut state = ProducerState::default();
        state.set_stale(true);
        state.queue_snapshot_at(Offset::saturating(1));
        assert!(!state.has_pending_snapshots());
        assert_eq!(state.overdue_below(), Offset::MAX);
    }
}
