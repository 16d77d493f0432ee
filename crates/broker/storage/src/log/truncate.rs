//! Truncates a log, for a follower that has diverged, is damaged or must restart at another offset.
//!
//! # Invariants
//! * When the call returns, the data is gone from disk and the log generation has changed, so
//!   earlier flushes are ignored (guarantee `acked-means-replicated`).
//! * A power loss may undo the removal of any segment. Recovery ends the log at the first gap above
//!   the recovery floor, so a prefix remains (guarantee `crash-recovery`).
//! * Recovery must not assume that data appended after a truncation is durable because an old
//!   checkpoint covers its offsets. The `recovery-floor` file caps the checkpointed offsets until
//!   the next checkpoint.

use std::sync::Arc;

use ottla_mutants::{Mutant, active};
use ottla_types::{LeaderEpoch, Offset};

use super::Log;
use super::segments::Detached;
use crate::epoch_cache::EpochEnd;
use crate::error::LogError;
use crate::partition_dir::quarantine::clear_quarantine;
use crate::producers::Producers;

impl Log {
    /// Removes every batch that contains `offset` or a later offset. The truncation is durable on
    /// return or, if file descriptors ran out, after the next flush.
    ///
    /// # Errors
    /// After [`DiskError::NoSpace`] the log is unchanged or [detached](Log::is_detached). After
    /// [`LogError::Corrupt`] it may have been truncated, and [`Log::damage`] reports the
    /// corruption. An I/O error, or a lack of space to shorten a file, takes the log directory
    /// offline. After [`DiskError::TooManyFiles`] the log may have been truncated; see
    /// [`Log::ensure_producer_state`].
    ///
    /// [`DiskError::NoSpace`]: crate::DiskError::NoSpace
    /// [`DiskError::TooManyFiles`]: crate::DiskError::TooManyFiles
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), LogError> {
        let removes_aborts = offset < self.shared.aborted.end();
        let end = self.log_end_offset();
        let truncated = self.truncate_segments(offset);
        if truncated.is_err() && self.log_end_offset() < end {
            self.producers.set_stale(true);
        }
        if truncated? {
            self.rebuild().rebuild_producers()?;
            if removes_aborts {
                self.producers.queue_snapshot(&self.segments);
            }
            self.limit_cleaner_marks()?;
        }
        Ok(())
    }

    /// Like [`Log::truncate_to`], but leaves the producer state alone. Returns `true` if the caller
    /// must rebuild it.
    pub(super) fn truncate_segments(&mut self, offset: Offset) -> Result<bool, LogError> {
        self.ensure_writable()?;
        if offset >= self.log_end_offset() {
            // Drop a trailing leader epoch without records. Otherwise the next leader's batches
            // from an older epoch would be rejected as an epoch regression (guarantee
            // `log-matching`).
            self.epochs.truncate_from_end(self.log_end_offset());
            return Ok(false);
        }
        if offset < self.segments.first_base_offset() {
            // If the first segment is missing, the offset may lie above the log start offset.
            self.restart_at(offset.min(self.start.offset()))?;
            return Ok(false);
        }
        if offset < self.cleaner_marks().touched {
            self.derived.swap.complete(self.dir.state())?;
        }
        let at = self.segments.index_of(offset);
        let segment = Arc::clone(self.segments.get(at));
        let found = self
            .view()
            .check_scan(segment.find(offset), &segment, offset)?;
        let position = found.map_or(segment.size_bytes(), |found| found.position);
        // Round down to the start of the batch that contains the offset.
        let requested = offset;
        let offset = found.map_or(offset, |found| found.header.first_offset().min(offset));
        if offset < self.start.offset() {
            // No readable record remains. Keep the log start offset unless a lower one was
            // requested.
            self.restart_at(requested.min(self.start.offset()))?;
            return Ok(false);
        }
        let interval_bytes = self.config.index_interval_bytes;
        let reopened = self
            .segments
            .reopen(&self.dir, at, position, interval_bytes);
        let truncated = self
            .view()
            .check_scan(reopened, &segment, segment.base_offset)?;
        // Truncation also removes a compaction gap before the batch, which may contain the log
        // start offset.
        if truncated.end().offset < self.start.offset() {
            self.restart_at(self.start.offset())?;
            return Ok(false);
        }
        self.prepare_truncation(offset.min(truncated.end().offset))?;
        let dropped = self.segments.truncate_list(at, truncated);
        // Lower the flushed offset before any step that can fail, or later appends would count as
        // flushed.
        self.flushed.limit_offset(self.log_end_offset());
        let damage = self.reader().corruption();
        let damage = damage.filter(|damage| damage.offset < offset);
        self.enter_new_generation();
        self.publish_segments();
        if let Some(damage) = damage {
            // Carry over corruption below the truncation point: it may not be read again soon
            // (guarantee `corruption-detected`).
            self.reader().keep_damage(damage);
        }
        self.segments
            .truncate_files(&self.dir, &dropped, position)?;
        self.truncate_derived_state(self.log_end_offset())?;
        Ok(true)
    }

    /// Drops the last leader epochs if they have no records.
    ///
    /// # Errors
    /// As for [`Log::truncate_to`], except that no record is removed.
    pub fn drop_empty_epochs(&mut self) -> Result<(), LogError> {
        let end = self.log_end_offset();
        let last = self.epochs().entries().last();
        if last.is_some_and(|entry| entry.start_offset >= end) {
            self.truncate_to(end)?;
        }
        Ok(())
    }

    /// Deletes all segments and restarts the log at `offset`, as for a follower that fell behind
    /// the leader's log start offset.
    ///
    /// # Errors
    /// After a transient error, the log may be empty and reject all other writes until a retry of
    /// this call succeeds.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<(), LogError> {
        self.dir.state().ensure_online()?;
        // Record the producer ids before the batches are deleted: if this replica is electable, it
        // may become the leader before it has received the producer state of the current leader
        // (guarantee `idempotent-writes`).
        if offset > Offset::ZERO && offset <= self.log_end_offset() {
            self.producers.record_unsaved(&self.dir, None)?;
        }
        self.restart_at(offset)
    }

    /// Returns whether a truncation or a quarantine has failed halfway. Until that operation is
    /// repeated, the log's offsets describe records whose files are gone.
    pub fn is_detached(&self) -> bool {
        self.segments.is_detached()
    }

    /// If a failed [`Log::truncate_fully_and_start_at`] has left the log
    /// [detached](Log::is_detached), returns the offset with which that call must be repeated.
    pub fn unfinished_restart(&self) -> Option<Offset> {
        match self.segments.detached()? {
            Detached::RestartAt(offset) => Some(offset),
            Detached::Quarantine => None,
        }
    }

    /// Like [`Log::truncate_fully_and_start_at`], but does not record the producer ids on disk, so
    /// that a failed append can roll back on a full disk.
    fn restart_at(&mut self, offset: Offset) -> Result<(), LogError> {
        self.derived.swap.complete(self.dir.state())?;
        // Invalidate all journal entries, even those below the log start offset: a replay would
        // create their deleted segments again.
        self.journaling.invalidate_from(Offset::ZERO)?;
        self.prepare_truncation(offset.min(self.start.offset()))?;
        self.segments
            .detach(&self.dir, Detached::RestartAt(offset))?;
        self.enter_new_generation();
        // After a crash, a remaining snapshot would be taken for the state of the restarted log.
        self.producers
            .remove_snapshots_from(Offset::ZERO, &self.derived)?;
        self.segments.remove_all(&self.dir)?;
        self.start.record(&self.dir, offset)?;
        self.dir.sync()?;
        self.segments.start_at(&self.dir, offset)?;
        self.flushed.set_offset(offset);
        self.flushed.publish();
        self.start.set(offset);
        self.publish_segments();
        self.start.publish(&self.shared);
        if offset > Offset::ZERO && !active(Mutant::MissingProducersSnapshotted) {
            self.producers.on_batches_lost();
        } else {
            self.producers.replace(Producers::default());
        }
        self.producers.set_stale(false);
        self.truncate_derived_state(Offset::ZERO)
    }

    /// Quarantines the corrupt segment and all later ones, truncating the log, so that a follower
    /// can fetch them again from the leader.
    ///
    /// # Errors
    /// After an error, the log may reject all other writes until a retry of this call succeeds.
    pub fn quarantine_damage(&mut self) -> Result<(), LogError> {
        let Some(mut damage) = self.damage() else {
            return Ok(());
        };
        self.dir.state().ensure_online()?;
        self.derived.swap.complete(self.dir.state())?;
        // Compaction may have merged the reported segment into another one in the meantime.
        let containing = self.segments.sealed_containing(damage.segment);
        damage.segment = containing.map_or(damage.segment, |segment| segment.base_offset);
        let end = damage.segment.max(self.start.offset());
        self.dir
            .state()
            .write_damage_marker(self.dir.path(), damage.segment)?;
        self.journaling.invalidate_from(damage.segment)?;
        self.prepare_truncation(end)?;
        self.segments
            .quarantine_from(&self.dir, damage.segment, end)?;
        self.enter_new_generation();
        self.producers.set_stale(true);
        self.publish_segments();
        self.truncate_derived_state(end)?;
        self.rebuild().rebuild_producers()
    }

    /// Remembers how far the log is committed, for [`Log::regained_epoch`]. Call it before
    /// [`Log::quarantine_damage`], with `None` if the high watermark may be outdated.
    pub fn remember_committed(&mut self, high_watermark: Option<Offset>) {
        let end = high_watermark.map_or(EpochEnd::UNKNOWN, |end| self.epochs().end_at(end));
        self.committed_before_damage = self.committed_before_damage.max(end);
    }

    /// Returns the leader epoch of the last record that was committed before the repair began, if that
    /// is known and the log has the record again. It then has all earlier ones too (guarantee
    /// `log-matching`).
    pub fn regained_epoch(&self) -> Option<LeaderEpoch> {
        let committed = self.committed_before_damage;
        let is_regained = committed.offset <= self.log_end_offset()
            && self.epochs().end_at(committed.offset) == committed;
        committed.epoch.filter(|_| is_regained)
    }

    /// Clears the on-disk damage markers once the controller no longer needs them.
    ///
    /// If the log was `rereplicated` from the leader, quarantined files are deleted. Otherwise they
    /// are renamed to `.lost`. Returns the names of all `.lost` files, also those of a failed
    /// attempt.
    pub fn forget_damage(&mut self, rereplicated: bool) -> Result<Vec<String>, LogError> {
        self.ensure_writable()?;
        let lost = clear_quarantine(&self.dir, rereplicated)?;
        self.committed_before_damage = EpochEnd::default();
        Ok(lost)
    }

    /// Makes recovery distrust what was recorded about `offset` and above: invalidates the journal
    /// entries, and caps the checkpointed offsets with the `recovery-floor` file.
    pub(super) fn prepare_truncation(&mut self, offset: Offset) -> Result<(), LogError> {
        self.journaling.invalidate_from(offset)?;
        self.segments.prepare_truncation(&self.dir, offset)?;
        // For a topic without fsync, the checkpointed high watermark can exceed the flushed offset.
        let high_watermark = self.flushed.begin_truncation();
        if self.flushed.offset() > offset {
            // Save the producer state of deleted segments now, while a full disk can still stop the
            // truncation without harm.
            self.rebuild().keep_deleted_producers(offset)?;
        } else if high_watermark <= offset {
            // No checkpoint exceeds the offset, so no `recovery-floor` file is needed. This lets a
            // failed append roll back on a full disk.
            return Ok(());
        }
        Ok(self.flushed.lower_floor(&self.dir, offset)?)
    }

    /// Starts a new log generation, invalidating in-flight flushes, snapshots and compaction
    /// passes.
    pub(super) fn enter_new_generation(&mut self) {
        self.generation = self.dir.state().new_generation();
        self.derived.enter_generation(self.generation);
        self.shared.aborted.bump_version();
        self.journaling.pause();
        self.flushed.forget_journal_syncs();
        self.start.set_deletable_below(Offset::ZERO);
        self.producers.drop_pending_snapshots();
    }

    /// Removes the aborted transactions, leader epochs and producer snapshots beyond `end`.
    fn truncate_derived_state(&mut self, end: Offset) -> Result<(), LogError> {
        self.shared.aborted.remove(end..self.shared.aborted.end());
        self.derived
            .txn_indexes()
            .invalidate(end.min(self.segments.active().base_offset())..);
        self.flushed.on_truncated(&self.segments, end);
        let removed = self.derived.clear_segment_list(&self.shared);
        let removed = removed.and_then(|()| self.rebuild().remove_later_snapshots());
        self.dir
            .state()
            .check_removal(self.dir.path(), removed.map(drop))?;
        self.producers.limit_durable_snapshot(end);
        self.epochs.truncate_from_end(end);
        self.epochs.mark_changed();
        match self.derived.write_epochs(&self.epochs.pending()) {
            // A transient error is safe: recovery validates the epoch file, and a later flush
            // rewrites it.
            Err(error) if !error.is_transient() => return Err(error.into()),
            Ok(_) | Err(_) => {}
        }
        match self.flushed.sync_changed_dir(&self.dir) {
            Ok(()) => {
                let unsynced = self.flushed.unsynced().first();
                let first = unsynced.unwrap_or(&self.segments.active().segment);
                self.segments.on_durable(&self.dir, first.base_offset);
            }
            // The next flush syncs the directory. Do not fail here: the caller must still rebuild
            // the producer state, or retries of truncated batches would count as duplicates
            // (guarantee `idempotent-writes`).
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
