//! Appends to a log. The leader assigns offsets; a follower stores the leader's bytes unchanged.
//!
//! # Invariants
//! * An append is atomic: after a failure, partially written batches are truncated (guarantee
//!   `full-disk-tolerance`).
//! * The returned bytes are identical to those in the file, so they can be sent to followers.

use std::io::IoSlice;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use ottla_records::{BatchError, BatchHeader, TimestampType};
use ottla_types::{LeaderEpoch, Offset, WallClockMs};

use super::Log;
use super::prepare::{PreparedBatch, prepare_as_follower, prepare_as_leader};
use crate::error::{AppendError, DiskError, LogError};
use crate::producers::Producers;
use crate::segment::active::Pending;

/// One batch after its append, with the offsets that it has in the log.
#[derive(Clone, Debug)]
pub struct Appended {
    /// Offset of the first record.
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// The append timestamp, if the topic uses `LogAppendTime`.
    pub log_append_time: Option<WallClockMs>,
    /// The batch exactly as stored in the segment.
    pub bytes: Bytes,
}

impl Log {
    /// Appends one validated batch as the leader of `leader_epoch`.
    ///
    /// # Errors
    /// On any error, the batch was not appended.
    pub fn append_as_leader(
        &mut self,
        batch: BytesMut,
        leader_epoch: LeaderEpoch,
        now: WallClockMs,
    ) -> Result<Appended, AppendError> {
        let mut appended = self.append_many_as_leader(vec![batch], leader_epoch, now)?;
        // Appending one batch returns exactly one result.
        appended
            .pop()
            .ok_or(AppendError::Corrupt(BatchError::Length(0)))
    }

    /// Assigns offsets and `leader_epoch` to validated batches and appends them, with one write per
    /// segment.
    ///
    /// # Errors
    /// On any error, no batch was appended.
    pub fn append_many_as_leader(
        &mut self,
        batches: Vec<BytesMut>,
        leader_epoch: LeaderEpoch,
        now: WallClockMs,
    ) -> Result<Vec<Appended>, AppendError> {
        self.ensure_writable()?;
        let latest = self.latest_epoch();
        if let Some(latest) = latest.filter(|latest| leader_epoch < *latest) {
            return Err(AppendError::EpochRegressed {
                latest,
                found: leader_epoch,
            });
        }
        self.limit_cleaner_marks()?;
        let end = self.log_end_offset();
        let prepared = prepare_as_leader(batches, &self.config, end, leader_epoch, now)?;
        self.append_prepared(&prepared, now)?;
        let uses_append_time = self.config.timestamp_type == TimestampType::LogAppendTime;
        Ok(prepared
            .into_iter()
            .map(|prepared| Appended {
                base_offset: prepared.header.first_offset(),
                last_offset: prepared.header.last_offset(),
                log_append_time: uses_append_time.then_some(now),
                bytes: prepared.bytes,
            })
            .collect())
    }

    /// Appends replicated batches unchanged, with one write per segment. Each element of `records`
    /// holds one or more complete batches. Offset gaps are accepted only in the compacted range
    /// declared through [`Log::continue_from`].
    ///
    /// # Errors
    /// On any error, no batch was appended.
    pub fn append_as_follower(
        &mut self,
        records: &[Bytes],
        now: WallClockMs,
    ) -> Result<(), AppendError> {
        self.ensure_writable()?;
        let prepared = prepare_as_follower(records, self.view(), self.latest_epoch())?;
        let Some(first) = prepared.first() else {
            return Err(AppendError::Corrupt(BatchError::Short {
                needed: 1,
                have: 0,
            }));
        };
        let base_offset = first.header.first_offset();
        if base_offset < self.log_end_offset() {
            self.append_below_log_start(base_offset, &prepared, now)
        } else {
            self.append_prepared(&prepared, now)
        }
    }

    /// Appends to a new first segment whose base offset is below the unchanged log start offset.
    /// The old empty segment is removed on success and restored on failure.
    fn append_below_log_start(
        &mut self,
        base_offset: Offset,
        prepared: &[PreparedBatch],
        now: WallClockMs,
    ) -> Result<(), AppendError> {
        self.prepare_truncation(base_offset).map_err(append_error)?;
        let below = self.dir.create_segment(base_offset, now)?;
        self.flushed.on_dir_changed();
        let empty = self.segments.replace_active(below);
        // Start a new log generation, so that earlier flushes do not count for these batches
        // (guarantee `acked-means-replicated`).
        self.enter_new_generation();
        let start = self.start.offset();
        let flushed = self.flushed.offset();
        let producers = self.producers.current().clone();
        self.flushed.set_offset(base_offset);
        let appended = self.append_prepared(prepared, now);
        self.start.set(start);
        let unused = if appended.is_ok() {
            self.flushed.publish();
            empty.base_offset()
        } else {
            self.flushed.set_offset(flushed);
            self.producers.replace(producers);
            self.segments.attach(empty);
            base_offset
        };
        self.publish_segments();
        self.start.publish(&self.shared);
        // Take a new snapshot: starting the new log generation may have dropped the snapshot of the
        // producer state that the leader sent (guarantee `idempotent-writes`).
        if self.has_producers() {
            self.producers.queue_snapshot(&self.segments);
        }
        if appended.is_err() {
            // The rollback may have recorded `base_offset` as the log start offset. Record the old
            // start again before that segment is removed, or recovery would report missing records.
            let recorded = self.start.record(&self.dir, start);
            self.dir.state().check_removal(self.dir.path(), recorded)?;
            // The sync may fail for lack of file descriptors. At worst, a power loss then causes a
            // needless repair of the replica.
            let _ = self.dir.sync();
        }
        let removed = self.dir.remove_segment(unused);
        self.dir.state().check_removal(self.dir.path(), removed)?;
        appended
    }

    /// Returns whether appending this batch next would start a new segment. If the batch has no
    /// offsets yet, the result ignores the rare roll when offsets no longer fit the segment's
    /// index.
    pub fn would_roll(&self, header: &BatchHeader, now: WallClockMs) -> bool {
        self.must_roll(header, Pending::default(), now)
    }

    #[inline]
    fn must_roll(&self, header: &BatchHeader, pending: Pending, now: WallClockMs) -> bool {
        let unsynced = self.flushed.unsynced().len();
        self.segments
            .must_roll(&self.config, header, pending, now, unsynced)
    }

    /// Writes batches with assigned offsets, rolling segments as needed.
    fn append_prepared(
        &mut self,
        prepared: &[PreparedBatch],
        now: WallClockMs,
    ) -> Result<(), AppendError> {
        let start = self.log_end_offset();
        let mut from = 0;
        let mut pending = Pending::default();
        // A copy of the producer state for rollback, taken only if the append spans segments.
        let mut before = None;
        for (at, batch) in prepared.iter().enumerate() {
            if self.must_roll(&batch.header, pending, now) {
                if from < at && before.is_none() {
                    before = Some(self.producers.current().clone());
                }
                let written = self
                    .write_run(&prepared[from..at])
                    .and_then(|()| self.roll(now));
                written.map_err(|error| self.undo(start, before.take(), error))?;
                from = at;
                pending = Pending::default();
            }
            pending.bytes += batch.header.size_bytes() as u64;
            pending.batches += 1;
        }
        let written = self.write_run(&prepared[from..]);
        written.map_err(|error| self.undo(start, before, error))?;
        self.segments.active_mut().publish();
        Ok(())
    }

    /// Writes batches to the active segment and updates leader epochs, producer state and indexes.
    fn write_run(&mut self, prepared: &[PreparedBatch]) -> Result<(), DiskError> {
        let Some(first) = prepared.first().map(|batch| batch.header.first_offset()) else {
            return Ok(());
        };
        let end = self.log_end_offset();
        assert!(
            first >= end,
            "{}: a batch at {first} would repeat offsets below the log end {end}",
            self.dir.path().display()
        );
        let slices = prepared.iter().map(|batch| IoSlice::new(&batch.bytes));
        let mut slices: SmallVec<_, 8> = slices.collect();
        let active = self.segments.active_mut();
        if self.config.preallocate && active.end().position == 0 {
            active.allocate(self.config.segment_bytes_max());
        }
        let written = active.write(&mut slices);
        if matches!(written, Err(DiskError::NoSpace)) {
            // A partial write was truncated, but only an fsync of the segment makes that durable.
            // Stop journaling: a replay would keep the partial batch, and recovery would then
            // truncate the log there and lose the later segments.
            self.journaling.pause();
        }
        written?;
        self.journaling
            .keep(&self.config, self.segments.active().end(), prepared);
        for PreparedBatch { header, marker, .. } in prepared {
            if let Some(epoch) = header.leader_epoch() {
                // A gap left by compaction belongs to the epoch of the batch after it.
                self.assign_epoch(epoch, self.log_end_offset());
            }
            let ids_max = self.config.producer_ids_max;
            if let Some(aborted) = self.producers.on_appended(header, *marker, ids_max) {
                self.shared.aborted.push(aborted);
            }
            self.segments
                .active_mut()
                .index_batch(header, self.config.index_interval_bytes);
        }
        Ok(())
    }

    /// Rolls back a partly written append. The producer state is restored from `before`: without
    /// free file descriptors no snapshot can be read, and a rebuild would scan the whole log.
    fn undo(&mut self, start: Offset, before: Option<Producers>, error: DiskError) -> AppendError {
        if self.log_end_offset() <= start {
            return error.into();
        }
        let truncated = self.truncate_segments(start);
        if let Some(before) = before
            && self.log_end_offset() <= start
        {
            self.producers.replace(before);
            // The truncation dropped the pending producer snapshots, so take a new one.
            self.write_producer_snapshot();
        }
        truncated.map_or_else(append_error, |_| error.into())
    }

    /// Seals the active segment and starts a new one at the log end offset.
    ///
    /// # Errors
    /// Fails if the new segment cannot be created. The old segment stays active.
    pub(super) fn roll(&mut self, now: WallClockMs) -> Result<(), DiskError> {
        let Some(sealed) = self.segments.roll(&self.dir, now)? else {
            return Ok(());
        };
        self.flushed.on_rolled(sealed);
        self.journaling
            .on_rolled(&self.dir, &self.segments.active().segment);
        self.publish_segments();
        self.write_producer_snapshot();
        Ok(())
    }

    /// Rolls the active segment if it is older than `segment.ms`, and returns whether it rolled.
    ///
    /// # Errors
    /// Fails if the new segment cannot be created. The old segment stays active.
    pub fn maybe_roll(&mut self, now: WallClockMs) -> Result<bool, LogError> {
        self.ensure_writable()?;
        // An idle log may never be flushed, so also remove an obsolete `recovery-floor` file here.
        self.flushed.remove_obsolete_floor(&self.dir)?;
        if !self.segments.active().is_old(&self.config, now.0, now) {
            return Ok(false);
        }
        self.roll(now)?;
        Ok(true)
    }
}

fn append_error(error: LogError) -> AppendError {
    match error {
        LogError::Disk(error) => error.into(),
        other => {
            let source = std::io::Error::other(other.to_string());
            let path = std::path::PathBuf::new();
            AppendError::Io(DiskError::Io {
                operation: "append",
                path,
                source,
            })
        }
    }
}
