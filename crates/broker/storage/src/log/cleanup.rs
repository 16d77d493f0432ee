//! Applies a log's cleanup policy: advances the log start offset and deletes the segments below it,
//! or replaces segments with their compacted form (docs/internals/storage.md#compaction-marks).
//!
//! # Invariants
//! * The log start offset never decreases and never exceeds the log end offset (guarantee
//!   `monotonic-offsets`).
//! * A segment is deleted only after a flush has made the log start offset and the next segment
//!   durable. A power loss can then leave gaps only below the log start offset (guarantee
//!   `crash-recovery`).
//! * A segment is deleted only after a durable snapshot has the state of its producers (guarantee
//!   `idempotent-writes`) or, if that cannot be written, after their ids are recorded (guarantee
//!   `full-disk-tolerance`).

use std::sync::Arc;

use ottla_types::{Offset, TimeBounds, WallClockMs};

use super::Log;
use super::compact::PlanInputs;
use super::marks_file::MarksFile;
use super::retention::{DeletedSegment, Retention};
use crate::cleaner::{CleanLimits, CleanPass, CleanPlan, CleanTarget};
use crate::cleaner_marks::CleanerMarks;
use crate::error::{CleanError, DiskError, LogError};

impl Log {
    /// Advances the log start offset to `offset` and deletes the segments entirely below it.
    /// Segments that must wait for a flush are kept for now: see [`Log::has_obsolete_segment`].
    ///
    /// # Errors
    /// Fails if the offset is beyond the log end offset, or the directory cannot be modified.
    pub fn set_log_start_offset(
        &mut self,
        offset: Offset,
    ) -> Result<Vec<DeletedSegment>, LogError> {
        let log_end_offset = self.log_end_offset();
        if offset > log_end_offset {
            return Err(LogError::OffsetOutOfRange {
                offset,
                log_end_offset,
            });
        }
        if offset > self.start.offset() {
            self.start.record(&self.dir, offset)?;
            self.start.set(offset);
            self.start.publish(&self.shared);
            self.epochs.truncate_from_start(offset);
        }
        let deleted = self.delete_below_start()?;
        // Record the start offset again: on a full disk the first attempt may have written nothing,
        // and the deletion has freed space.
        self.start.record(&self.dir, self.start.offset())?;
        Ok(deleted)
    }

    /// Deletes segments below `high_watermark` that exceed `retention.ms` or `retention.bytes`, and
    /// segments below the log start offset. Ages are measured at the earliest bound of `now`.
    ///
    /// # Errors
    /// Fails if the log is not writable, or its files cannot be read or modified. The log start
    /// offset may have advanced, and some segments may have been deleted.
    pub fn apply_retention(
        &mut self,
        now: impl Into<TimeBounds>,
        high_watermark: Offset,
    ) -> Result<Vec<DeletedSegment>, LogError> {
        let (ms, bytes) = if self.config.cleanup_delete {
            (self.config.retention_ms, self.config.retention_bytes)
        } else {
            (None, None)
        };
        let start = self.expired_offset(
            now.into(),
            high_watermark,
            Retention {
                ms,
                bytes,
                is_local: false,
            },
        )?;
        self.set_log_start_offset(start)
    }

    /// Returns the log start offset that results from applying `retention`, without deleting
    /// anything. Rolls the active segment if all its records have expired too.
    ///
    /// # Errors
    /// Fails if the log is not writable, a segment's age cannot be read, or the roll fails with an
    /// error that is not transient.
    pub fn expired_offset(
        &mut self,
        TimeBounds { earliest, latest }: TimeBounds,
        high_watermark: Offset,
        retention: Retention,
    ) -> Result<Offset, LogError> {
        self.ensure_writable()?;

        let mut expired = retention.count_expired(self.view(), earliest, high_watermark)?;
        if expired > self.segments.sealed().len() {
            // The active segment has expired too, so roll before deleting it.
            match self.roll(latest) {
                // If the roll fails, as on a full disk, still delete the sealed segments.
                Err(error) if error.is_transient() => expired = self.segments.sealed().len(),
                rolled => rolled?,
            }
        }
        let Some(last) = expired
            .checked_sub(1)
            .and_then(|at| self.segments.sealed().get(at))
        else {
            return Ok(self.start.offset());
        };
        assert!(
            last.end().offset <= high_watermark,
            "{}: retention up to {} would pass the high watermark {high_watermark}",
            self.dir.path().display(),
            last.end().offset
        );
        Ok(last.end().offset.max(self.start.offset()))
    }

    /// Returns whether retention would have deleted all records of this log by `now`, if the log
    /// had grown to the offset `end`. The bytes of that growth are estimated from the average
    /// record size.
    pub fn is_past_retention(&self, now: WallClockMs, end: Offset) -> bool {
        let count = |from: Offset, to: Offset| u64::try_from(to.get() - from.get()).unwrap_or(0);
        let own_end = self.log_end_offset();
        let record_bytes =
            self.size_bytes() / count(self.segments.first_base_offset(), own_end).max(1);
        let growth_bytes = record_bytes.saturating_mul(count(own_end, end));
        let by_time = Retention {
            ms: self.config.retention_ms,
            bytes: None,
            is_local: false,
        };
        let with_records = self.segments.sizes().filter(|bytes| *bytes > 0).count();
        let expired = || by_time.count_expired(self.view(), now, Offset::MAX);
        self.config.cleanup_delete
            && (self
                .config
                .retention_bytes
                .is_some_and(|limit| growth_bytes >= limit)
                || expired().is_ok_and(|count| count == with_records))
    }

    /// Returns whether a segment below the log start offset waits for a sync or a snapshot. After
    /// the next flush, [`Log::set_log_start_offset`] deletes it.
    pub fn has_obsolete_segment(&self) -> bool {
        let oldest = self.segments.sealed().first();
        oldest.is_some_and(|segment| segment.end().offset <= self.start.offset())
    }

    /// Deletes the sealed segments that lie entirely below the log start offset.
    fn delete_below_start(&mut self) -> Result<Vec<DeletedSegment>, LogError> {
        let start =
            self.producers
                .prepare_deletion(&self.dir, &self.segments, self.start.offset())?;
        let count_below = |offset| self.segments.sealed_below(offset).len();
        if count_below(self.start.deletable_below()) < count_below(self.start.offset()) {
            self.flushed.on_dir_changed();
        }
        let deletable = count_below(start.min(self.start.deletable_below()));
        if deletable == 0 {
            return Ok(Vec::new());
        }
        self.ensure_writable()?;
        self.derived.swap.complete(self.dir.state())?;
        let mut deleted = Vec::with_capacity(deletable);
        for segment in &self.segments.sealed()[..deletable] {
            match DeletedSegment::rename(&self.dir, &self.derived, segment) {
                Ok(renamed) => deleted.push(renamed),
                Err(error) if deleted.is_empty() => return Err(error.into()),
                // The segment stays in the list, so the next call meets this error again.
                Err(_) => break,
            }
        }
        self.segments.forget_oldest(deleted.len());
        self.publish_segments();
        let first = self.segments.first_base_offset();
        self.shared.aborted.remove(Offset::ZERO..first);
        self.producers
            .remove_snapshots_below(first, &self.derived)?;
        Ok(deleted)
    }

    /// Plans a compaction pass over the sealed segments that are durable and lie below
    /// `high_watermark`, and rolls the active segment if it needs cleaning. Returns `None` if the
    /// log is not compacted, is damaged, or is still being copied from a compacted leader.
    ///
    /// # Errors
    /// Fails if the log cannot be read or rolled.
    pub fn plan_cleaning(
        &mut self,
        now: impl Into<TimeBounds>,
        high_watermark: Offset,
        keep_tombstones: bool,
    ) -> Result<Option<CleanPlan>, LogError> {
        let now: TimeBounds = now.into();
        let checkpoint = **self.shared.cleaner.load();
        let marks = checkpoint.marks;
        let Some(config) = self.config.compaction else {
            return Ok(None);
        };
        if marks.touched > high_watermark || self.damage().is_some() {
            return Ok(None);
        }
        self.ensure_writable()?;
        if config.max_lag_ms.is_some() || config.min_lag_ms > 0 {
            self.planner.observe(&self.segments, marks.clean, now);
        }
        let log = self.view();
        let active = &self.segments.active().segment;
        if active.base_offset < marks.touched
            || self.planner.overdue_ms(log, config, active, now.latest)? > 0
        {
            self.roll(now.latest)?;
        }
        // Compact only committed, durable records. A record that a crash or election could still
        // remove must not replace an older value.
        let unsynced = self.flushed.unsynced().first();
        let unsynced = unsynced
            .unwrap_or(&self.segments.active().segment)
            .base_offset;
        let stable_offset = self
            .advance_last_stable_offset(high_watermark)
            .min(unsynced);
        let inputs = PlanInputs {
            config,
            checkpoint,
            stable_offset,
            now,
            keep_tombstones,
        };
        self.planner.plan(self.view(), inputs)
    }

    /// Rolls the active segment if it has at least `bytes`, so that the cleaner can compact it.
    ///
    /// # Errors
    /// Fails if the log is not writable, or the new segment cannot be created. The old segment
    /// stays active.
    pub fn roll_for_cleaning(&mut self, bytes: u64, now: WallClockMs) -> Result<(), LogError> {
        self.ensure_writable()?;
        if self.segments.active().segment.size_bytes() >= bytes {
            self.roll(now)?;
        }
        Ok(())
    }

    /// Returns the milliseconds until `max.compaction.lag.ms` requires the next pass, or `None` if
    /// the log has no such deadline or nothing to compact.
    #[must_use]
    pub fn ms_until_overdue(&mut self, now: WallClockMs) -> Option<u64> {
        let config = self
            .config
            .compaction
            .filter(|config| config.max_lag_ms.is_some())?;
        let clean = self.cleaner_marks().clean;
        self.planner.observe(&self.segments, clean, now.into());
        self.planner
            .ms_until_overdue(self.view(), config, clean, now)
    }

    /// Starts a compaction pass from a fresh plan. A log may have only one pass at a time.
    #[must_use]
    pub fn begin_cleaning(&self, plan: CleanPlan, limits: CleanLimits) -> CleanPass {
        let target = CleanTarget {
            shared: Arc::clone(&self.shared),
            derived: Arc::clone(&self.derived),
            generation: self.generation,
            config: self.config.clone(),
            log_start_offset: self.start.offset(),
        };
        CleanPass::new(
            target,
            plan,
            limits,
            self.epochs.cache().clone(),
            self.producers.current().clone(),
        )
    }

    /// Checks that `pass` may continue, and swaps in the segment that it has ready, if any. This
    /// renames files and syncs nothing.
    ///
    /// # Errors
    /// After an error, the caller must close the pass. The log is unchanged, unless its log
    /// directory has failed.
    pub fn apply_cleaning(&mut self, pass: &mut CleanPass) -> Result<(), CleanError> {
        self.ensure_writable()?;
        // A corrupt segment must not be replaced before the replica is repaired.
        if pass.target.generation != self.generation
            || pass.target.config.compaction != self.config.compaction
            || self.damage().is_some()
        {
            return Err(CleanError::Interrupted);
        }
        let clean = pass.clean_offset();
        let Some(replacement) = pass.take_swap() else {
            return Ok(());
        };
        // Retention deletes oldest first, so if the first input segment still exists, all of them
        // do.
        let inputs = &replacement.inputs;
        let first = self.segments.index_of_sealed(&inputs[0]);
        let first = first.ok_or(CleanError::Interrupted)?;
        let segment = replacement.commit(&self.derived)?;
        let offsets = segment.base_offset..segment.end().offset;
        let had_aborts = self.shared.aborted.count(offsets.clone()) > 0;
        // Forget the aborted transactions below the clean offset: an earlier compaction pass
        // removed their records, and this pass may remove their markers.
        self.shared
            .aborted
            .remove(offsets.start..offsets.end.min(clean));
        self.segments
            .replace_sealed(first..first + inputs.len(), segment);
        self.publish_segments();
        if had_aborts {
            self.derived.txn_indexes().invalidate(offsets);
            self.producers.queue_snapshot(&self.segments);
        }
        Ok(())
    }

    pub fn cleaner_marks(&self) -> CleanerMarks {
        self.shared.cleaner.load().marks
    }

    /// Returns the compaction marks that a leader sends to a follower with `batches`, which it has read
    /// from this log. It does not assume that uncommitted records were purged, because an in-sync
    /// follower must never discard its log.
    ///
    /// # Errors
    /// Fails if the batches show that the marks were lost, and new ones cannot be written.
    pub fn cleaner_marks_to_send(
        &self,
        batches: &[u8],
        high_watermark: Offset,
    ) -> Result<CleanerMarks, DiskError> {
        self.marks_file().reconcile_with(batches)?;
        let marks = self.cleaner_marks();
        let purged = marks.purged.min(marks.clean.max(high_watermark));
        Ok(CleanerMarks { purged, ..marks })
    }

    /// Prepares a follower's log for batches from a leader whose compaction marks are `source`.
    /// Returns false if appending them could resurrect a deleted key or skip the marker of an open
    /// transaction: the follower's log must then be discarded and copied again.
    ///
    /// # Errors
    /// Fails if the marks cannot be written. The batches must not be appended then.
    pub fn continue_from(&mut self, source: CleanerMarks) -> Result<bool, DiskError> {
        self.retry_producer_rebuild()?;
        let start = self.start.offset();
        let end = self.log_end_offset();
        self.marks_file()
            .continue_from(source, start, end, self.producers.current())
    }

    /// Caps the compaction marks at the log end offset, so that new records do not count as
    /// compacted.
    pub(super) fn limit_cleaner_marks(&self) -> Result<(), DiskError> {
        self.marks_file().limit_to(self.log_end_offset())
    }

    fn marks_file(&self) -> MarksFile<'_> {
        MarksFile::new(&self.shared, &self.derived)
    }
}
