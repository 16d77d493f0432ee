//! One compaction pass over a log, as a state machine that does a bounded amount of I/O per step.
//!
//! The pass first maps the keys of the dirty range. It then filters the segments from the oldest
//! on, merging small ones, and hands each replacement to the log's owner for the swap. A segment
//! that would not change is not rewritten.
//!
//! # Invariants
//! * The compaction marks that permit an offset gap or a missing tombstone are durable before the
//!   swap that causes it, and the clean offset rises only after every swap is durable (guarantee
//!   `crash-recovery`).
//! * A pass changes nothing after its log was truncated, closed or deleted.

use std::{borrow::Cow, ops::Range, sync::Arc};

use bytes::Bytes;

use ottla_records::{BatchError, BatchHeader, batches};
use ottla_types::{LogGeneration, Offset, WallClockMs};

use crate::{
    cleaner_marks::CleanerCheckpoint,
    config::{LogConfig, SEGMENT_BYTES_MAX},
    derived::DerivedFiles,
    epoch_cache::EpochCache,
    error::{CleanError, DiskError, ReadError},
    producers::Producers,
    reader::{LogReader, Shared},
    segment::Segment,
};
use filter::Filter;
use key_map::KeyMap;
use transactions::Transactions;

mod compactor;
mod filter;
mod key_map;
mod replacement;
mod transactions;

pub use compactor::Compactor;
pub(crate) use replacement::Replacement;

/// Maximum number of segments merged into one, which bounds the renames of a swap.
const MERGED_SEGMENTS_MAX: usize = 64;

/// The offset range and urgency of a possible compaction pass.
#[derive(Clone, Debug)]
pub struct CleanPlan {
    /// Whether the dirty ratio, the maximum lag or an expired tombstone calls for a pass.
    pub is_due: bool,
    /// Cleanable dirty bytes as a percentage of clean plus cleanable dirty bytes.
    pub dirty_percent: u64,
    /// Time by which the oldest dirty segment exceeds `max.compaction.lag.ms`.
    pub overdue_ms: u64,
    pub(crate) dirty: Range<Offset>,
    pub(crate) expire_until: Option<WallClockMs>,
    pub(crate) new_horizon: WallClockMs,
    /// Tombstones and markers from this offset on are kept, and do not make a later pass due.
    pub purge_end: Offset,
}

/// The memory and disk space that one compaction pass may use.
#[derive(Clone, Copy, Debug)]
pub struct CleanLimits {
    /// Memory for the key map. Keys beyond it are left for the next pass.
    pub key_map_bytes: usize,
    /// Bytes read per compaction step. At least one batch is always read.
    pub io_buffer_bytes: usize,
    /// Minimum free disk space. The pass fails instead of going below it.
    pub free_bytes_min: u64,
}

/// What a compaction pass needs after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanStep {
    Continue,
    /// A segment is ready: the pass waits for [`crate::Log::apply_cleaning`].
    Swap,
    Done,
}

/// The work that a compaction pass has done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanStats {
    /// Bytes read; the dirty range is read twice.
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub removed_records: u64,
}

/// The log that a pass cleans, as of the start of the pass.
#[derive(Debug)]
pub(crate) struct CleanTarget {
    pub(crate) shared: Arc<Shared>,
    pub(crate) derived: Arc<DerivedFiles>,
    pub(crate) generation: LogGeneration,
    pub(crate) config: LogConfig,
    pub(crate) log_start_offset: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Map,
    Filter,
    AwaitSwap,
    RemoveReplaced,
}

/// A compaction pass. Call [`CleanPass::step`] until it is done or fails, then
/// [`CleanPass::close`], on a thread that may wait for the disk.
#[derive(Debug)]
pub struct CleanPass {
    pub(crate) target: CleanTarget,
    limits: CleanLimits,
    filter: Filter,
    planned_end: Offset,
    phase: Phase,
    /// The next offset to read.
    cursor: Offset,
    /// The output segment, or `None` while the current input segment needs no change.
    replacement: Option<Replacement>,
    stats: CleanStats,
}

impl CleanPass {
    pub(crate) fn new(
        target: CleanTarget,
        plan: CleanPlan,
        limits: CleanLimits,
        epochs: EpochCache,
        producers: Producers,
    ) -> CleanPass {
        let secret = target.shared.state.files.new_id();
        let aborted = target
            .shared
            .aborted
            .overlapping(target.log_start_offset..plan.dirty.end);
        CleanPass {
            limits,
            planned_end: plan.dirty.end,
            phase: Phase::Map,
            cursor: plan.dirty.start,
            replacement: None,
            stats: CleanStats::default(),
            filter: Filter {
                keys: KeyMap::new(secret.as_bytes(), limits.key_map_bytes),
                dirty: plan.dirty,
                keyless: None,
                expire_until: plan.expire_until,
                new_horizon: plan.new_horizon,
                purge_end: plan.purge_end,
                epochs: Some(epochs),
                producers,
                transactions: Transactions::new(&aborted),
                purged: Offset::ZERO,
                next_horizon: None,
            },
            target,
        }
    }

    /// Runs the next bounded step of the compaction pass.
    ///
    /// # Errors
    /// Any error ends the pass. The log is intact and keeps the segments that were already swapped
    /// in.
    pub fn step(&mut self) -> Result<CleanStep, CleanError> {
        self.target.shared.state.ensure_online()?;
        let has_more = self.cursor < self.filter.dirty.end;
        match self.phase {
            Phase::Map if has_more => self.map_chunk()?,
            Phase::Map => {
                self.filter.keys.finish();
                self.phase = Phase::Filter;
                self.cursor = self.target.log_start_offset;
            }
            Phase::Filter if has_more || self.replacement.is_some() => self.filter_chunk()?,
            Phase::Filter => return self.finish(),
            Phase::AwaitSwap => return Ok(CleanStep::Swap),
            Phase::RemoveReplaced => {
                self.remove_replaced()?;
                self.phase = Phase::Filter;
            }
        }
        Ok(CleanStep::Continue)
    }

    pub fn stats(&self) -> CleanStats {
        self.stats
    }

    /// Returns whether the key map filled up before the end of the dirty range.
    pub fn is_partial(&self) -> bool {
        self.filter.dirty.end < self.planned_end
    }

    /// Removes the temporary files of the pass. If that fails, the next startup removes them.
    pub fn close(mut self) {
        if let Err(error) = self.remove_replaced() {
            tracing::warn!(dir = %self.target.shared.dir.display(), %error, "remove temporary files of the cleaner");
        }
    }

    /// Returns the offset below which the log was already clean when the pass began.
    pub(crate) fn clean_offset(&self) -> Offset {
        self.filter.dirty.start
    }

    /// Returns the compacted segment that is ready to be swapped in, if any. The caller must
    /// perform the swap or close the pass.
    pub(crate) fn take_swap(&mut self) -> Option<&Replacement> {
        (self.phase == Phase::AwaitSwap).then(|| self.phase = Phase::RemoveReplaced)?;
        self.replacement.as_ref()
    }

    fn map_chunk(&mut self) -> Result<(), CleanError> {
        let segment = self.segment_at(self.cursor)?;
        for batch in batches(&self.read(&segment)?) {
            let previous_end = self.cursor;
            let (header, batch) = self.advance(batch)?;
            // This pass will raise `touched`, after which nothing would show that marks were lost.
            let marks = self.target.shared.cleaner.load().marks;
            if marks.are_contradicted_by(Some(previous_end), &header) {
                let CleanTarget {
                    shared,
                    derived,
                    generation,
                    ..
                } = &self.target;
                let assumed = derived.assume_marks(shared, Some(*generation));
                assumed.ok_or(CleanError::Interrupted)??;
            }
            self.filter
                .map(&header, batch)
                .map_err(undecodable(header.first_offset()))?;
        }
        Ok(())
    }

    fn filter_chunk(&mut self) -> Result<(), CleanError> {
        let segment = self.segment_at(self.cursor)?;
        if self.cursor == segment.base_offset && self.replacement.is_none() {
            self.filter.transactions.begin_segment();
        }
        let mut is_complete = false;
        for batch in batches(&self.read(&segment)?) {
            let (header, batch) = self.advance(batch)?;
            let is_last = self.cursor == segment.end().offset;
            let merged = if is_last {
                self.segment_to_merge(&segment)?
            } else {
                None
            };
            is_complete = is_last && merged.is_none();
            let retained = self
                .filter
                .apply(&header, batch, is_complete)
                .map_err(undecodable(header.first_offset()))?;
            let Some(replacement) = &mut self.replacement else {
                if merged.is_none() && matches!(retained, Some(Cow::Borrowed(_))) {
                    continue;
                }
                return self.begin_replacement(segment);
            };
            let count = retained
                .map_or(Ok(0), |batch| replacement.push(&batch))
                .map_err(undecodable(header.first_offset()))?;
            self.stats.removed_records += u64::from(header.record_count.abs_diff(count));
            replacement.inputs.extend(merged);
        }
        let Some(replacement) = &mut self.replacement else {
            return Ok(());
        };
        self.stats.written_bytes += replacement.write(self.limits.free_bytes_min)?;
        if is_complete {
            replacement.complete()?;
            let Filter { purged, dirty, .. } = &self.filter;
            self.update_checkpoint(|CleanerCheckpoint { marks, .. }| {
                marks.purged = marks.purged.max(marks.clean.min(*purged));
                marks.touched = marks.touched.max(dirty.end);
            })?;
            self.phase = Phase::AwaitSwap;
        }
        Ok(())
    }

    /// Creates an output segment and rewinds to the start of `segment`, which turned out to need
    /// rewriting.
    fn begin_replacement(&mut self, segment: Arc<Segment>) -> Result<(), CleanError> {
        self.cursor = segment.base_offset.max(self.target.log_start_offset);
        self.filter.transactions.rewind_segment();
        let CleanTarget { shared, config, .. } = &self.target;
        // Complete any pending swap first: an earlier pass may have failed halfway, and its files
        // have the same temporary names.
        self.target.derived.swap.complete(&shared.state)?;
        let create = || Replacement::create(shared, segment, config.index_interval_bytes);
        self.replacement = Some(self.if_current(create)?);
        Ok(())
    }

    /// Returns the segment after `current` if it can be merged into the same output segment.
    fn segment_to_merge(&self, current: &Arc<Segment>) -> Result<Option<Arc<Segment>>, CleanError> {
        if self.cursor >= self.filter.dirty.end {
            return Ok(None);
        }
        let next = self.segment_at(self.cursor)?;
        let config = &self.target.config;
        let (inputs, size_bytes) = match &self.replacement {
            Some(replacement) => (&replacement.inputs[..], replacement.size_bytes()),
            None => (std::slice::from_ref(current), current.size_bytes()),
        };
        // Allow 1/8 over `segment.bytes`, so that a nearly empty output can merge with a full
        // segment.
        let bytes_max = (config.segment_bytes_max() / 8 * 9).min(SEGMENT_BYTES_MAX / 4 * 3);
        // Time-based retention uses a segment's newest timestamp, so unlimited merging would keep
        // old records forever.
        let within_retention = config
            .retention_ms
            .filter(|_| config.cleanup_delete)
            .is_none_or(|retention_ms| {
                let oldest = inputs[0].find(inputs[0].base_offset).ok().flatten();
                let newest = next.max_timestamp().ok();
                oldest.zip(newest).is_some_and(|(oldest, newest)| {
                    newest.abs_diff(oldest.header.max_timestamp)
                        <= retention_ms.min(config.segment_ms)
                })
            });
        let fits = inputs.len() < MERGED_SEGMENTS_MAX
            && size_bytes + next.size_bytes() <= bytes_max
            && next.end().offset.since(inputs[0].base_offset) < i64::from(i32::MAX);
        Ok((fits && within_retention).then_some(next))
    }

    /// Makes the last swap durable, and removes the files that it replaced or left unused.
    fn remove_replaced(&mut self) -> Result<(), DiskError> {
        match self.replacement.take() {
            Some(replacement) => replacement.remove_leftovers(&self.target.derived),
            None => Ok(()),
        }
    }

    fn finish(&self) -> Result<CleanStep, CleanError> {
        self.target
            .derived
            .swap
            .complete(&self.target.shared.state)?;
        let end = self.filter.dirty.end;
        self.update_checkpoint(|checkpoint| {
            if checkpoint.marks.clean <= end {
                checkpoint.marks.clean = end;
                checkpoint.marks.touched = checkpoint.marks.touched.max(end);
                checkpoint.next_horizon = self.filter.next_horizon;
            }
        })?;
        Ok(CleanStep::Done)
    }

    fn segment_at(&self, offset: Offset) -> Result<Arc<Segment>, CleanError> {
        let snapshot = self.target.shared.snapshot.load();
        let segment = &snapshot.segments[snapshot.index_of(offset)];
        let is_current =
            snapshot.generation == self.target.generation && segment.base_offset <= offset;
        is_current
            .then(|| Arc::clone(segment))
            .ok_or(CleanError::Interrupted)
    }

    /// Reads and verifies the next batches of `segment`.
    fn read(&mut self, segment: &Segment) -> Result<Bytes, CleanError> {
        let reader = LogReader::new(Arc::clone(&self.target.shared));
        match reader.read(
            self.cursor,
            segment.end().offset,
            self.limits.io_buffer_bytes,
            true,
        ) {
            _ if reader.generation() != self.target.generation => Err(CleanError::Interrupted),
            Err(ReadError::OutOfRange { .. } | ReadError::Truncated) => {
                Err(CleanError::Interrupted)
            }
            Err(error) => Err(error.into()),
            Ok((bytes, _)) if bytes.is_empty() => Err(self.missing_batch(segment)),
            Ok((bytes, _)) => {
                self.stats.read_bytes += bytes.len() as u64;
                Ok(bytes)
            }
        }
    }

    fn advance<'a>(
        &mut self,
        batch: Result<(BatchHeader, &'a [u8]), BatchError>,
    ) -> Result<(BatchHeader, &'a [u8]), CleanError> {
        let (header, batch) = batch.map_err(undecodable(self.cursor))?;

        self.cursor = header.next_offset();
        Ok((header, batch))
    }

    fn missing_batch(&self, segment: &Segment) -> CleanError {
        let reader = LogReader::new(Arc::clone(&self.target.shared));
        reader.report_damage(
            segment.base_offset,
            self.cursor,
            0,
            &"a batch has the wrong offset",
        );
        ReadError::Corrupt {
            offset: self.cursor,
        }
        .into()
    }

    fn update_checkpoint(
        &self,
        change: impl FnOnce(&mut CleanerCheckpoint),
    ) -> Result<(), CleanError> {
        let CleanTarget {
            shared,
            derived,
            generation,
            ..
        } = &self.target;
        let updated = derived.update_marks(shared, Some(*generation), change);
        Ok(updated.ok_or(CleanError::Interrupted)??)
    }

    fn if_current<T>(
        &self,
        action: impl FnOnce() -> Result<T, DiskError>,
    ) -> Result<T, CleanError> {
        let result = self
            .target
            .derived
            .while_current(Some(self.target.generation), action);
        Ok(result.ok_or(CleanError::Interrupted)??)
    }
}

fn undecodable(offset: Offset) -> impl FnOnce(BatchError) -> CleanError {
    move |source| CleanError::Undecodable { offset, source }
}
