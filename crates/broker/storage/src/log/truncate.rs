//! Truncates a log, for a follower that has diverged or must restart at another offset.
//!
//! # Invariants
//! * When the call returns, the data is gone from disk and the log generation has changed, so
//!   earlier flushes are ignored.
//! * Segments are deleted newest first, so a crash leaves a prefix without gaps (S-9).
//! * Recovery must not assume that data appended after a truncation is durable because an old
//!   checkpoint covers its offsets. The `recovery-floor` file caps the checkpointed offsets until
//!   the next checkpoint.

use std::sync::Arc;

use ottla_format::RECOVERY_FLOOR;
use ottla_mutants::{Mutant, active};
use ottla_types::Offset;

use super::Log;
use crate::active::{ActiveSegment, FoundSegment};
use crate::error::{DiskError, LogError};
use crate::index::StoredEntries;
use crate::names;
use crate::producers::Producers;
use crate::scan::ScanError;
use crate::segment::Segment;

pub(super) fn encode_floor(offset: Offset) -> Vec<u8> {
    RECOVERY_FLOOR.seal(&offset.get().to_be_bytes())
}

/// Decodes the `recovery-floor` file. A corrupt file yields offset 0, so the whole log is
/// recovered.
pub(super) fn decode_floor(bytes: &[u8]) -> Offset {
    let body = RECOVERY_FLOOR.open(bytes).unwrap_or_default();
    Offset::saturating(body.try_into().map_or(0, i64::from_be_bytes))
}

impl Log {
    /// Removes every batch that contains `offset` or a later offset. The truncation is durable on
    /// return or, if file descriptors ran out, after the next flush.
    ///
    /// # Errors
    /// After [`DiskError::NoSpace`] the log is unchanged. After [`LogError::Corrupt`] it may have
    /// been truncated, and [`Log::damage`] reports the corruption. An I/O error takes the log
    /// directory offline. After [`DiskError::TooManyFiles`] the log may have been truncated; see
    /// [`Log::ensure_producer_state`].
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), LogError> {
        let removes_aborts = offset < self.shared.aborted.end();
        let end = self.log_end_offset();
        let truncated = self.truncate_segments(offset);
        if truncated.is_err() && self.log_end_offset() < end {
            self.producers.set_stale(true);
        }
        if truncated? {
            self.rebuild_producers()?;
            if removes_aborts {
                self.queue_snapshot();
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
            // from an older epoch would be rejected as an epoch regression.
            if self.epochs.truncate_from_end(self.log_end_offset()) {
                self.epochs_version += 1;
            }
            return Ok(false);
        }
        if offset < self.first_base_offset() {
            // If the first segment is missing, the offset may lie above the log start offset.
            self.restart_at(offset.min(self.log_start_offset))?;
            return Ok(false);
        }
        let at = self
            .sealed
            .partition_point(|segment| segment.base_offset <= offset);
        // Index `sealed.len()` refers to the active segment.
        let at = if self.active.base_offset() <= offset {
            self.sealed.len()
        } else {
            at - 1
        };
        let segment = Arc::clone(self.sealed.get(at).unwrap_or(&self.active.segment));
        let found = self.check_scan(segment.find(offset), &segment, offset)?;
        let position = found.map_or(segment.size_bytes(), |found| found.position);
        // Round down to the start of the batch that contains the offset.
        let requested = offset;
        let offset = found.map_or(offset, |found| found.header.first_offset().min(offset));
        if offset < self.log_start_offset {
            // No readable record remains. Keep the log start offset unless a lower one was
            // requested.
            self.restart_at(requested.min(self.log_start_offset))?;
            return Ok(false);
        }
        let truncated = self.reopen_truncated(at, &segment, position)?;
        // Truncation also removes a compaction gap before the batch, which may contain the log
        // start offset.
        if truncated.end().offset < self.log_start_offset {
            self.restart_at(self.log_start_offset)?;
            return Ok(false);
        }
        self.prepare_truncation(offset.min(truncated.end().offset))?;
        let later: Vec<Arc<Segment>> = self.sealed.drain(at..).skip(1).collect();
        let old_active = std::mem::replace(&mut self.active, truncated);
        // Do this before any step that can fail, or later appends would count as flushed.
        self.flushed_offset = self.flushed_offset.min(self.log_end_offset());
        let damage = self.reader().corruption();
        let damage = damage.filter(|damage| damage.offset < offset);
        self.enter_new_generation();
        self.publish_segments();
        if let Some(damage) = damage {
            // Carry over corruption below the truncation point: it may not be read again soon
            // (P-28).
            self.reader().keep_damage(damage);
        }
        if old_active.base_offset() != segment.base_offset {
            self.remove_segment(old_active.base_offset())?;
        }
        for segment in later.iter().rev() {
            self.remove_segment(segment.base_offset)?;
        }
        let path = self
            .dir
            .join(names::segment_file(segment.base_offset, names::LOG));
        self.state
            .check_write("truncate", &path, segment.file.set_size(position))?;
        self.state.check_sync("sync", &path, segment.file.sync())?;
        self.record_active_segment();
        self.active.truncate_index_files()?;
        self.truncate_derived_state(self.log_end_offset())?;
        Ok(true)
    }

    /// Deletes all segments and restarts the log at `offset`, as for a follower that fell behind
    /// the leader's log start offset.
    ///
    /// # Errors
    /// After a transient error, the log may be empty and reject all other writes until a retry of
    /// this call succeeds.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<(), LogError> {
        self.state.ensure_online()?;
        // An electable replica may become the leader before it has its leader's producer state (P-8).
        if offset > Offset::ZERO && offset <= self.log_end_offset() {
            self.producers
                .record_unsaved(&self.state, &self.dir, None)?;
        }
        self.restart_at(offset)
    }

    /// Like [`Log::truncate_fully_and_start_at`], without the record of the producers, so that a failed
    /// append can roll back on a full disk.
    fn restart_at(&mut self, offset: Offset) -> Result<(), LogError> {
        self.prepare_truncation(offset.min(self.log_start_offset))?;
        self.active_file.record(&self.state, &self.dir, None)?;
        self.detached = true;
        self.enter_new_generation();
        // After a crash, a remaining snapshot would be taken for the state of the restarted log.
        self.producers
            .remove_snapshots_from(Offset::ZERO, &self.derived)?;
        self.remove_segment(self.active.base_offset())?;
        for segment in std::mem::take(&mut self.sealed).iter().rev() {
            self.remove_segment(segment.base_offset)?;
        }
        self.record_log_start(offset)?;
        let created = self.active.created();
        self.active = ActiveSegment::create(&self.state, &self.dir, offset, created)?;
        self.detached = false;
        self.record_active_segment();
        self.log_start_offset = offset;
        self.flushed_offset = offset;
        self.mark.set(offset);
        self.mark.set_log_start(offset);
        self.publish_segments();
        self.publish_log_start_offset();
        if offset > Offset::ZERO && !active(Mutant::MissingProducersSnapshotted) {
            self.producers.on_batches_lost();
        } else {
            self.producers.current = Producers::default();
        }
        self.producers.set_stale(false);
        self.truncate_derived_state(Offset::ZERO)
    }

    /// Reopens `segment` as the active segment, ending at byte `position`.
    fn reopen_truncated(
        &self,
        at: usize,
        segment: &Arc<Segment>,
        position: u64,
    ) -> Result<ActiveSegment, LogError> {
        let known = if at == self.sealed.len() {
            self.active.stored_entries()
        } else {
            StoredEntries::read(&*self.state.files, &self.dir, segment.base_offset)
        };
        let reopened = ActiveSegment::reopen(
            &self.state,
            &self.dir,
            FoundSegment {
                base_offset: segment.base_offset,
                file: &segment.file,
                size: position,
            },
            &known,
            self.config.index_interval_bytes,
            self.active.created(),
        );
        self.check_scan(reopened, segment, segment.base_offset)
    }

    /// Starts a new log generation, invalidating in-flight flushes, snapshots and compaction
    /// passes.
    pub(super) fn enter_new_generation(&mut self) {
        self.generation = self.state.new_generation();
        self.derived.enter_generation(self.generation);
        self.shared.aborted.bump_version();
        self.journaling.retire_link();
        self.producers.drop_pending_snapshots();
    }

    pub(super) fn remove_segment(&self, base_offset: Offset) -> Result<(), DiskError> {
        for suffix in [
            names::LOG,
            names::OFFSET_INDEX,
            names::TIME_INDEX,
            names::TXN_INDEX,
        ] {
            self.state
                .remove_file(&self.dir.join(names::segment_file(base_offset, suffix)))?;
        }
        Ok(())
    }

    /// Removes the aborted transactions, leader epochs and producer snapshots beyond `end`.
    pub(super) fn truncate_derived_state(&mut self, end: Offset) -> Result<(), LogError> {
        self.shared.aborted.remove(end..self.shared.aborted.end());
        self.derived
            .txn_indexes()
            .invalidate(end.min(self.active.base_offset())..);
        self.flushed_offset = self.flushed_offset.min(self.log_end_offset());
        self.mark.set(self.flushed_offset);
        self.unsynced.retain(|segment| segment.end().offset <= end);
        self.unsynced
            .retain(|kept| self.sealed.iter().any(|s| Arc::ptr_eq(s, kept)));
        self.remove_later_snapshots()?;
        self.producers.limit_durable_snapshot(end);
        self.epochs.truncate_from_end(end);
        self.epochs_version += 1;
        match self.derived.write_epochs(&self.pending_epochs()) {
            // A transient error is safe: recovery validates the epoch file, and a later flush
            // rewrites it.
            Err(error) if !error.is_transient() => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
        self.dir_sync.on_changed();
        match self.state.sync_dir(&self.dir) {
            Ok(()) => self.dir_sync.on_synced(self.dir_sync.changes()),
            // The next flush syncs the directory. Do not fail here: the caller must still rebuild
            // the producer state, or retries of truncated batches would count as duplicates (P-8).
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Makes recovery distrust what was recorded about `offset` and above: invalidates the journal
    /// entries, and caps the checkpointed offsets with the `recovery-floor` file.
    pub(super) fn prepare_truncation(&mut self, offset: Offset) -> Result<(), LogError> {
        self.invalidate_journal_from(offset)?;
        if Some(offset) <= self.active_file.base_offset() {
            self.active_file.record(&self.state, &self.dir, None)?;
        }
        if self.flushed_offset <= offset {
            // No checkpoint exceeds the flushed offset, so no file is needed. This lets a failed
            // append roll back on a full disk.
            return Ok(());
        }
        // Do this while a full disk can still stop the truncation.
        self.keep_deleted_producers(offset)?;
        // Lower the flushed offset first, so that every later checkpoint sees it.
        self.mark.set(self.flushed_offset.min(offset));
        let path = self.dir.join(names::RECOVERY_FLOOR);
        let lower = if self.floor.is_some() {
            let known = crate::files::read_small_file(&*self.state.files, &path, 64);
            let known = self.state.check_read("read", &path, known)?;
            known.map_or(offset, |bytes| decode_floor(&bytes).min(offset))
        } else {
            offset
        };
        let serial = self.state.checkpoints_begun();
        self.state.replace_file(&path, &encode_floor(lower))?;
        self.state.sync_dir(&self.dir)?;
        self.floor = Some(serial);
        Ok(())
    }

    /// Converts the result of scanning `segment` for `offset` to a [`LogError`], and records any
    /// corruption. The replica must then be repaired, because its producer state may be incomplete
    /// (P-8).
    pub(super) fn check_scan<T>(
        &self,
        result: Result<T, ScanError>,
        segment: &Segment,
        offset: Offset,
    ) -> Result<T, LogError> {
        result.map_err(|error| match error {
            ScanError::Io(error) => match self.state.check_read::<T>("read", &self.dir, Err(error))
            {
                Err(error) => error.into(),
                Ok(_) => LogError::Corrupt { offset },
            },
            ScanError::Bad { position, error } => {
                // A corrupt header below the log start offset also makes later batches unreachable.
                let offset = offset.max(self.log_start_offset);
                let base_offset = segment.base_offset;
                self.reader()
                    .report_damage(base_offset, offset, position, &error);
                LogError::Corrupt { offset }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_floor() {
        ottla_golden::check_bytes(
            ottla_types::Level::V1,
            "recovery-floor",
            &encode_floor(Offset::saturating(7)),
        );
    }
}
