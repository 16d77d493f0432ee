//! The log owner's part of compaction: planning a pass, swapping segments, and updating the
//! compaction marks when replicating from a compacted leader (ADR 13).

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_types::{Offset, TimeBounds, WallClockMs};

use super::Log;
use crate::cleaner::{CleanLimits, CleanPass, CleanPlan, CleanTarget};
use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::error::{CleanError, DiskError, LogError};
use crate::segment::Segment;

impl Log {
    pub fn cleaner_marks(&self) -> CleanerMarks {
        self.shared.cleaner.load().marks
    }

    /// Plans a pass over the closed segments that are durable and lie below `high_watermark`, and
    /// rolls the active segment if it needs cleaning. `None` if the log is not compacted, is
    /// damaged, or is still being copied from a compacted leader.
    ///
    /// # Errors
    /// The log cannot be read or rolled.
    pub fn plan_cleaning(
        &mut self,
        now: impl Into<TimeBounds>,
        high_watermark: Offset,
        keep_tombstones: bool,
    ) -> Result<Option<CleanPlan>, LogError> {
        // A period that protects records starts at the latest bound and ends at the earliest.
        let TimeBounds {
            earliest,
            latest: now,
        } = now.into();
        let CleanerCheckpoint {
            marks,
            next_horizon,
        } = **self.shared.cleaner.load();
        let Some(config) = self.config.compaction else {
            return Ok(None);
        };
        if marks.touched > high_watermark || self.damage().is_some() {
            return Ok(None);
        }
        self.ensure_writable()?;
        if config.max_lag_ms.is_some() {
            self.first_seen
                .update(&self.sealed, &self.active.segment, marks.clean, now);
        }
        if self.active.base_offset() < marks.touched
            || self.overdue_ms(&self.active.segment, now)? > 0
        {
            self.roll(now)?;
        }
        // Compact only committed, durable records. A record that a crash or election could still
        // remove must not replace an older value.
        let unsynced = self
            .unsynced
            .first()
            .unwrap_or(&self.active.segment)
            .base_offset;
        let stable = self
            .advance_last_stable_offset(high_watermark)
            .min(unsynced);
        let stable = &self.sealed[..self
            .sealed
            .partition_point(|segment| segment.end().offset <= stable)];
        if stable
            .last()
            .is_none_or(|last| last.end().offset < marks.touched)
        {
            return Ok(None);
        }

        let start = marks.clean.max(self.log_start_offset);
        let (mut end, mut clean_bytes, mut dirty_bytes, mut overdue_ms) = (start, 0, 0, 0);
        for (at, segment) in stable.iter().enumerate() {
            // Cap timestamps at the segment's seal time, so that future ones cannot delay
            // compaction.
            let closed = self.first_seen.sealed_at(segment).unwrap_or(now);
            if segment.end().offset <= start {
                clean_bytes += segment.size_bytes();
            } else if config.min_lag_ms > 0
                && age_ms(earliest, self.newest_timestamp(at)?.min(closed.0)) < config.min_lag_ms
            {
                break;
            } else {
                end = segment.end().offset;
                dirty_bytes += segment.size_bytes();
                overdue_ms = overdue_ms.max(self.overdue_ms(segment, now)?);
            }
        }
        let total_bytes = clean_bytes + dirty_bytes;
        let is_dirty = dirty_bytes as f64 > config.min_dirty_ratio * total_bytes as f64
            || overdue_ms > 0
            // An interrupted pass, or the leader, has already cleaned beyond the clean offset.
            || start < end.min(marks.touched);
        let expire_until = (!keep_tombstones).then_some(earliest);
        Ok(Some(CleanPlan {
            is_due: is_dirty || (next_horizon.is_some() && next_horizon <= expire_until),
            dirty_percent: dirty_bytes * 100 / total_bytes.max(1),
            overdue_ms,
            dirty: start..if is_dirty { end } else { start },
            expire_until,
            purge_end: Offset::MAX,
            new_horizon: WallClockMs(now.0.saturating_add_unsigned(config.delete_retention_ms)),
        }))
    }

    /// Rolls the active segment if it has at least `bytes`, so that the cleaner can compact it.
    ///
    /// # Errors
    /// The log is not writable, or the new segment cannot be created. The old segment stays active.
    pub fn roll_for_cleaning(&mut self, bytes: u64, now: WallClockMs) -> Result<(), LogError> {
        self.ensure_writable()?;
        if self.active.segment.size_bytes() >= bytes {
            self.roll(now)?;
        }
        Ok(())
    }

    /// Returns the milliseconds until `max.compaction.lag.ms` requires the next pass, or `None` if
    /// the log has no such deadline or nothing to compact.
    #[must_use]
    pub fn ms_until_overdue(&mut self, now: WallClockMs) -> Option<u64> {
        let lag_ms = self.config.compaction?.max_lag_ms?;
        let clean = self.cleaner_marks().clean;
        self.first_seen
            .update(&self.sealed, &self.active.segment, clean, now);
        // One lag from now, a segment is overdue by its present age.
        let later = WallClockMs(now.0.saturating_add_unsigned(lag_ms));
        let segments = self.sealed.iter().chain([&self.active.segment]);
        let dirty = segments.filter(|segment| segment.end().offset > clean);
        let ages = dirty.map(|segment| self.overdue_ms(segment, later).unwrap_or(lag_ms));
        Some(lag_ms.saturating_sub(ages.max()?))
    }

    /// Starts a compaction pass from a fresh plan. A log may have only one pass at a time.
    #[must_use]
    pub fn begin_cleaning(&self, plan: CleanPlan, limits: CleanLimits) -> CleanPass {
        let target = CleanTarget {
            shared: Arc::clone(&self.shared),
            derived: Arc::clone(&self.derived),
            generation: self.generation,
            config: self.config.clone(),
            log_start_offset: self.log_start_offset,
        };
        CleanPass::new(
            target,
            plan,
            limits,
            self.epochs.clone(),
            self.producers.current.clone(),
        )
    }

    /// Checks that `pass` may continue, and swaps in the segment that it has ready, if any. This
    /// renames files and syncs nothing.
    ///
    /// # Errors
    /// The pass must be closed. The log is unchanged, or its directory has failed.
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
        let first = self
            .sealed
            .iter()
            .position(|segment| Arc::ptr_eq(segment, &inputs[0]));
        let first = first.ok_or(CleanError::Interrupted)?;
        let segment = replacement.swap(|input| self.rename_to_deleted(input))?;
        let offsets = segment.base_offset..segment.end().offset;
        let had_aborts = self.shared.aborted.count(offsets.clone()) > 0;
        // An earlier pass removed the records of these transactions, and this one may remove their
        // markers.
        self.shared
            .aborted
            .remove(offsets.start..offsets.end.min(clean));
        self.sealed
            .splice(first..first + inputs.len(), [Arc::new(segment)]);
        self.publish_segments();
        if had_aborts {
            self.derived.txn_indexes().invalidate(offsets);
            self.queue_snapshot();
        }
        Ok(())
    }

    /// Prepares a follower's log for batches read from a log with the marks `source`. Returns false
    /// if that could resurrect a deleted key or skip the marker of an open transaction: the log must
    /// then be discarded and copied again.
    ///
    /// # Errors
    /// The marks cannot be written, and the batches must not be appended.
    pub fn continue_from(&mut self, source: CleanerMarks) -> Result<bool, DiskError> {
        self.retry_producer_rebuild()?;
        let (own, end) = (self.cleaner_marks(), self.log_end_offset());
        if own.touched.max(source.touched) <= end {
            return Ok(true);
        }
        let is_empty = self.log_start_offset == end;
        let may_miss_marker = source.purged > end && self.first_open_transaction().is_some();
        if may_miss_marker || (!is_empty && own.may_miss_tombstones(end, source)) {
            return Ok(false);
        }
        self.update_cleaner_checkpoint(
            |CleanerCheckpoint {
                 marks,
                 next_horizon,
             }| {
                *marks = match is_empty {
                    true if source.touched > end => source,
                    true => marks.limited_to(end),
                    false => marks.continued_from(end, source),
                };
                if marks.clean > end {
                    // Force a compaction pass, to find the delete horizons of replicated
                    // tombstones.
                    *next_horizon = Some(WallClockMs(0));
                }
            },
        )?;
        Ok(true)
    }

    /// Caps the compaction marks at the log end offset, so that new records do not count as
    /// compacted.
    pub(super) fn limit_cleaner_marks(&self) -> Result<(), DiskError> {
        let end = self.log_end_offset();
        if self.cleaner_marks().touched <= end {
            return Ok(());
        }
        self.update_cleaner_checkpoint(|checkpoint| {
            checkpoint.marks = checkpoint.marks.limited_to(end)
        })
    }

    fn update_cleaner_checkpoint(
        &self,
        change: impl FnOnce(&mut CleanerCheckpoint),
    ) -> Result<(), DiskError> {
        let update = || self.shared.update_cleaner_checkpoint(change);
        self.derived.while_current(None, update).unwrap_or(Ok(()))
    }

    /// Returns how far the age of a segment's first batch exceeds `max.compaction.lag.ms`
    /// (KIP-354).
    fn overdue_ms(&self, segment: &Segment, now: WallClockMs) -> Result<u64, LogError> {
        let Some(max_lag_ms) = self.config.compaction.and_then(|config| config.max_lag_ms) else {
            return Ok(0);
        };
        let offset = segment.base_offset.max(self.log_start_offset);
        let first = self.check_scan(segment.find(offset), segment, offset)?;
        let seen = self.first_seen.dirty_at(segment).unwrap_or(now);
        Ok(first.map_or(0, |first| {
            age_ms(now, first.header.max_timestamp.min(seen.0)).saturating_sub(max_lag_ms)
        }))
    }
}

/// When the cleaner first saw each dirty segment, so that a record timestamp in the future cannot
/// postpone compaction. Tracked only if `max.compaction.lag.ms` is set.
#[derive(Debug, Default)]
pub(super) struct FirstSeen {
    /// By base offset.
    dirty: BTreeMap<Offset, WallClockMs>,
    /// By end offset.
    sealed: BTreeMap<Offset, WallClockMs>,
}

impl FirstSeen {
    /// Adds the segments that are new at `now`, and drops those that are gone or end below `clean`.
    fn update(
        &mut self,
        sealed: &[Arc<Segment>],
        active: &Arc<Segment>,
        clean: Offset,
        now: WallClockMs,
    ) {
        let is_dirty = |segment: &&Arc<Segment>| segment.end().offset > clean;
        let segments = sealed.iter().chain([active]).filter(is_dirty);
        self.dirty = segments
            .filter(|segment| segment.size_bytes() > 0)
            .map(|segment| (segment.base_offset, self.dirty_at(segment).unwrap_or(now)))
            .collect();
        let segments = sealed.iter().filter(is_dirty);
        self.sealed = segments
            .map(|segment| (segment.end().offset, self.sealed_at(segment).unwrap_or(now)))
            .collect();
    }

    /// Returns when the segment was first seen with records.
    fn dirty_at(&self, segment: &Segment) -> Option<WallClockMs> {
        self.dirty.get(&segment.base_offset).copied()
    }

    /// Returns when the segment was first seen sealed, which is after its last append.
    fn sealed_at(&self, segment: &Segment) -> Option<WallClockMs> {
        self.sealed.get(&segment.end().offset).copied()
    }
}

fn age_ms(now: WallClockMs, timestamp: i64) -> u64 {
    u64::try_from(now.0.saturating_sub(timestamp)).unwrap_or(0)
}
