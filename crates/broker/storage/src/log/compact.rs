//! Plans the compaction of a log: which offsets the next pass cleans, and when it is due
//! (docs/internals/storage.md#compaction-marks).

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_types::{Offset, TimeBounds, WallClockMs};

use super::segments::Segments;
use super::view::LogView;
use crate::cleaner::CleanPlan;
use crate::cleaner_marks::CleanerCheckpoint;
use crate::config::CompactionConfig;
use crate::error::LogError;
use crate::segment::Segment;

/// The inputs for planning a compaction pass, apart from the segments.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlanInputs {
    pub(super) config: CompactionConfig,
    pub(super) checkpoint: CleanerCheckpoint,
    /// The records below this offset are committed and durable.
    pub(super) stable_offset: Offset,
    pub(super) now: TimeBounds,
    pub(super) keep_tombstones: bool,
}

/// Plans compaction passes. If a compaction lag is set, the planner remembers when it first saw
/// each dirty segment, so that neither a record timestamp in the future nor a clock jump can
/// postpone compaction.
#[derive(Debug, Default)]
pub(super) struct CleaningPlanner {
    /// When each dirty segment was first seen with records, by the segment's base offset.
    dirty: BTreeMap<Offset, WallClockMs>,
    /// When each dirty segment was first seen sealed, by the segment's end offset.
    sealed: BTreeMap<Offset, TimeBounds>,
}

impl CleaningPlanner {
    /// Plans a pass over the sealed segments below the stable offset. `None` if there are none, or
    /// if they end within the range that is already partly compacted.
    pub(super) fn plan(
        &self,
        log: LogView<'_>,
        inputs: PlanInputs,
    ) -> Result<Option<CleanPlan>, LogError> {
        let PlanInputs {
            config,
            keep_tombstones,
            ..
        } = inputs;
        // The current time is known only within bounds. To be safe, a period that protects records
        // from compaction starts at the latest bound, and its end is compared with the earliest
        // bound.
        let TimeBounds {
            earliest,
            latest: now,
        } = inputs.now;
        let CleanerCheckpoint {
            marks,
            next_horizon,
        } = inputs.checkpoint;
        let stable = log.segments.sealed_below(inputs.stable_offset);
        if stable
            .last()
            .is_none_or(|last| last.end().offset < marks.touched)
        {
            return Ok(None);
        }

        let start = marks.clean.max(log.start_offset);
        let mut end = start;
        let mut clean_bytes = 0;
        let mut dirty_bytes = 0;
        let mut overdue_ms = 0;
        for (at, segment) in stable.iter().enumerate() {
            // Use the smaller of the ages by the two time bounds, because either bound can jump
            // ahead alone: the latest after the machine slept, the earliest once the cluster
            // confirms the time.
            let sealed = self.sealed_at(segment).unwrap_or(inputs.now);
            let sealed_for_ms =
                age_ms(earliest, sealed.earliest.0).min(age_ms(now, sealed.latest.0));
            if segment.end().offset <= start {
                clean_bytes += segment.size_bytes();
            } else if sealed_for_ms < config.min_lag_ms
                && age_ms(earliest, log.newest_timestamp(at)?) < config.min_lag_ms
            {
                break;
            } else {
                end = segment.end().offset;
                dirty_bytes += segment.size_bytes();
                overdue_ms = overdue_ms.max(self.overdue_ms(log, config, segment, now)?);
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

    /// Returns the milliseconds until a dirty segment, one that ends above `clean`, is overdue.
    /// `None` if there is no such segment or no deadline.
    pub(super) fn ms_until_overdue(
        &self,
        log: LogView<'_>,
        config: CompactionConfig,
        clean: Offset,
        now: WallClockMs,
    ) -> Option<u64> {
        let lag_ms = config.max_lag_ms?;
        // Evaluated `lag_ms` in the future, the time by which a segment is overdue equals its
        // present age.
        let later = WallClockMs(now.0.saturating_add_unsigned(lag_ms));
        let segments = log.segments.iter();
        let dirty = segments.filter(|segment| segment.end().offset > clean);
        let ages = dirty.map(|segment| {
            self.overdue_ms(log, config, segment, later)
                .unwrap_or(lag_ms)
        });
        Some(lag_ms.saturating_sub(ages.max()?))
    }

    /// Returns how far the age of a segment's first batch exceeds `max.compaction.lag.ms`
    /// (KIP-354).
    pub(super) fn overdue_ms(
        &self,
        log: LogView<'_>,
        config: CompactionConfig,
        segment: &Segment,
        now: WallClockMs,
    ) -> Result<u64, LogError> {
        let Some(max_lag_ms) = config.max_lag_ms else {
            return Ok(0);
        };
        let offset = segment.base_offset.max(log.start_offset);
        let first = log.check_scan(segment.find(offset), segment, offset)?;
        let seen = self.dirty_at(segment).unwrap_or(now);
        Ok(first.map_or(0, |first| {
            age_ms(now, first.header.max_timestamp.min(seen.0)).saturating_sub(max_lag_ms)
        }))
    }

    /// Records `now` as the first sighting of new dirty segments, and forgets the segments that are
    /// gone or end at or below `clean`.
    pub(super) fn observe(&mut self, segments: &Segments, clean: Offset, now: TimeBounds) {
        let is_dirty = |segment: &&Arc<Segment>| segment.end().offset > clean;
        let all = segments.iter().filter(is_dirty);
        self.dirty = all
            .filter(|segment| segment.size_bytes() > 0)
            .map(|segment| {
                (
                    segment.base_offset,
                    self.dirty_at(segment).unwrap_or(now.latest),
                )
            })
            .collect();
        let sealed = segments.sealed().iter().filter(is_dirty);
        self.sealed = sealed
            .map(|segment| (segment.end().offset, self.sealed_at(segment).unwrap_or(now)))
            .collect();
    }

    /// Returns when the segment was first seen with records.
    fn dirty_at(&self, segment: &Segment) -> Option<WallClockMs> {
        self.dirty.get(&segment.base_offset).copied()
    }

    /// Returns when the segment was first seen sealed, which is after its last append.
    fn sealed_at(&self, segment: &Segment) -> Option<TimeBounds> {
        self.sealed.get(&segment.end().offset).copied()
    }
}

fn age_ms(now: WallClockMs, timestamp: i64) -> u64 {
    u64::try_from(now.0.saturating_sub(timestamp)).unwrap_or(0)
}
