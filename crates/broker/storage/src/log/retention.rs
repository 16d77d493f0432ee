//! Retention: advances the log start offset and deletes the segments below it.
//!
//! # Invariants
//! * The log start offset never decreases and never exceeds the log end offset.
//! * Segments are deleted oldest first, so a crash leaves no gap (S-9).
//! * Retention never deletes a segment with records at or above the high watermark.
//! * A segment is deleted only after a durable snapshot has the state of its producers (P-8) or, if
//!   that cannot be written, after their ids are recorded (P-23).

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use ottla_mutants::{Mutant, active};
use ottla_types::{Offset, TimeBounds};

use super::Log;
use crate::derived::DerivedFiles;
use crate::dir_state::DirState;
use crate::error::{DiskError, LogError};
use crate::files::{Access, File, RemovedFile, is_no_space};
use crate::names;
use crate::scan::ScanError;
use crate::segment::Segment;

/// A segment whose files were renamed to `.deleted`. The owner calls [`DeletedSegment::remove`]
/// after `file.delete.delay.ms`, on a thread that may block.
#[derive(Debug)]
pub struct DeletedSegment {
    pub base_offset: Offset,
    /// The offset after the segment's last record.
    pub end_offset: Offset,
    pub size_bytes: u64,
    state: Arc<DirState>,
    dir: PathBuf,
    /// The handle that readers use.
    file: Weak<dyn File>,
    derived: Weak<DerivedFiles>,
}

/// A smaller segment is freed at once.
const GRADUAL_BYTES_MIN: u64 = 4 << 20;

/// A segment's file suffixes in deletion order. `.log` is first, because startup removes orphaned
/// indexes.
const SUFFIXES: [&str; 4] = [
    names::LOG,
    names::OFFSET_INDEX,
    names::TIME_INDEX,
    names::TXN_INDEX,
];

impl DeletedSegment {
    /// Permanently removes the segment's files.
    ///
    /// # Errors
    /// The directory cannot be modified. The next startup removes the files.
    pub fn remove(self) -> Result<(), DiskError> {
        for suffix in SUFFIXES {
            let path = self.path(suffix);
            match self.state.files.remove_file(&path) {
                Ok(()) => {}
                // The partition may have been deleted meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return self.state.check_write("remove", &path, Err(error)),
            }
        }
        Ok(())
    }

    /// Like [`DeletedSegment::remove`], but leaves the disk space of a large segment for the caller
    /// to free in steps.
    ///
    /// # Errors
    /// As for [`DeletedSegment::remove`].
    pub fn unlink(self) -> Result<Option<RemovedFile>, DiskError> {
        let files = &self.state.files;
        // A reader may still be sending the file, and a new log may have reused the path.
        let may_shrink = self.size_bytes > GRADUAL_BYTES_MIN
            && self.file.strong_count() == 0
            && self.derived.upgrade().is_some_and(|log| !log.is_retired());
        let file = may_shrink.then(|| files.open(&self.path(names::LOG), Access::ReadWrite));
        let Some(Ok(file)) = file else {
            return self.remove().map(|()| None);
        };
        // A power loss must not bring the segment back shorter.
        match files.sync_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            synced => self.state.check_sync("sync", &self.dir, synced)?,
        }
        self.remove().map(|()| RemovedFile::new(file))
    }

    fn path(&self, suffix: &str) -> PathBuf {
        let name = names::segment_file(self.base_offset, suffix);
        self.dir.join(name + names::DELETED)
    }
}

impl Log {
    /// Advances the log start offset to `offset` and deletes the segments entirely below it, except
    /// for those of [`Log::has_obsolete_segment`].
    ///
    /// # Errors
    /// The offset is beyond the log end offset, or the directory cannot be modified.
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
        if offset > self.log_start_offset {
            self.record_log_start(offset)?;
            self.log_start_offset = offset;
            self.mark.set_log_start(offset);
            self.publish_log_start_offset();
            if self.epochs.truncate_from_start(offset) {
                self.epochs_version += 1;
            }
        }
        let deleted = self.delete_below_start()?;
        // The deletion may have freed the space that the log start file lacked.
        self.record_log_start(self.log_start_offset)?;
        Ok(deleted)
    }

    /// Deletes segments below `high_watermark` that exceed `retention.ms` or `retention.bytes`, and
    /// segments below the log start offset. Ages are measured at the earliest bound of `now`.
    ///
    /// # Errors
    /// The log is not writable, or its files cannot be read or modified. The log start offset may have
    /// advanced, and some segments may have been deleted.
    pub fn apply_retention(
        &mut self,
        now: impl Into<TimeBounds>,
        high_watermark: Offset,
    ) -> Result<Vec<DeletedSegment>, LogError> {
        let (retention_ms, retention_bytes) = if self.config.cleanup_delete {
            (self.config.retention_ms, self.config.retention_bytes)
        } else {
            (None, None)
        };
        let start =
            self.expired_offset(now.into(), high_watermark, retention_ms, retention_bytes)?;
        self.set_log_start_offset(start)
    }

    /// Returns the log start offset that `retention_ms` and `retention_bytes` ask for, without
    /// deleting anything. Rolls the active segment if that has expired too.
    ///
    /// # Errors
    /// The log is not writable, a segment's age cannot be read, or the roll fails with an error that is
    /// not transient.
    pub fn expired_offset(
        &mut self,
        TimeBounds { earliest, latest }: TimeBounds,
        high_watermark: Offset,
        retention_ms: Option<u64>,
        retention_bytes: Option<u64>,
    ) -> Result<Offset, LogError> {
        self.ensure_writable()?;
        let mut expired = 0;
        if let Some(retention_ms) = retention_ms {
            let limit = i64::try_from(retention_ms).unwrap_or(i64::MAX);
            while self.may_delete(expired, high_watermark)
                && earliest.0.saturating_sub(self.newest_timestamp(expired)?) > limit
            {
                expired += 1;
            }
        }
        if let Some(retention_bytes) = retention_bytes {
            let mut size = self.size_bytes() - self.sizes().take(expired).sum::<u64>();
            for oldest in self.sizes().skip(expired) {
                if !self.may_delete(expired, high_watermark)
                    || size.saturating_sub(oldest) < retention_bytes
                {
                    break;
                }
                size -= oldest;
                expired += 1;
            }
        }
        if expired > self.sealed.len() {
            // The active segment has expired too, so roll before deleting it.
            match self.roll(latest) {
                // If the roll fails, as on a full disk, still delete the sealed segments.
                Err(error) if error.is_transient() => expired = self.sealed.len(),
                rolled => rolled?,
            }
        }
        let Some(last) = expired.checked_sub(1).and_then(|at| self.sealed.get(at)) else {
            return Ok(self.log_start_offset);
        };
        assert!(
            last.end().offset <= high_watermark,
            "{}: retention up to {} would pass the high watermark {high_watermark}",
            self.dir.display(),
            last.end().offset
        );
        Ok(last.end().offset.max(self.log_start_offset))
    }

    /// Returns whether a segment below the log start offset waits for a producer snapshot. After the
    /// next flush, [`Log::set_log_start_offset`] deletes it.
    pub fn has_obsolete_segment(&self) -> bool {
        let oldest = self.sealed.first();
        oldest.is_some_and(|segment| segment.end().offset <= self.log_start_offset)
    }

    fn sizes(&self) -> impl Iterator<Item = u64> {
        let active = self.active.end().position;
        self.sealed
            .iter()
            .map(|segment| segment.size_bytes())
            .chain([active])
    }

    /// Returns whether segment `at` exists, is not empty and lies entirely below the high
    /// watermark.
    fn may_delete(&self, at: usize, high_watermark: Offset) -> bool {
        let end = match self.sealed.get(at) {
            Some(segment) => segment.end(),
            None if at == self.sealed.len() => self.active.end(),
            None => return false,
        };
        end.position > 0 && end.offset <= high_watermark
    }

    /// Returns the largest timestamp of segment `at`. Falls back to the file's modification time if
    /// the records have no timestamps or the time index is invalid (S-3).
    pub(super) fn newest_timestamp(&self, at: usize) -> Result<i64, LogError> {
        let segment = self.sealed.get(at).unwrap_or(&self.active.segment);
        let known = match self.sealed.get(at) {
            Some(segment) => {
                let last = segment.indexes.last_time_where(|_| true);
                let last = self.state.check_read("read", &self.dir, last)?;
                match last.map(|entry| segment.find_time_entry(entry)) {
                    Some(Err(ScanError::Io(error))) => {
                        return Ok(self.state.check_read("read", &self.dir, Err(error))?);
                    }
                    Some(Ok(Some(found))) => Some(found.header.max_timestamp),
                    Some(Ok(None) | Err(ScanError::Bad { .. })) | None => None,
                }
            }
            None => self.active.newest_timestamp(),
        };
        match known.filter(|timestamp| *timestamp >= 0) {
            Some(timestamp) => Ok(timestamp),
            None => Ok(self
                .state
                .check_read("stat", &self.dir, segment.file.modified_ms())?),
        }
    }

    /// Returns the offset up to which segments can be deleted without losing track of a producer.
    /// Takes a snapshot if that is less than the log start offset.
    fn prepare_deletion(&mut self) -> Result<Offset, DiskError> {
        let start = self.log_start_offset;
        if !self.has_producers() {
            return Ok(start);
        }
        let saved = start.min(self.producers.saved_below());
        let mut ends = self.sealed.iter().map(|segment| segment.end().offset);
        let Some(held) = ends.find(|end| *end > saved).filter(|end| *end <= start) else {
            return Ok(saved);
        };
        if !self.producers.has_pending_snapshots() {
            self.queue_snapshot();
        }
        let overdue = start.min(self.producers.overdue_below());
        if held > overdue {
            return Ok(saved);
        }
        if !active(Mutant::UnsavedProducersNotRecorded) {
            let spare = names::segment_file(self.first_base_offset(), names::TIME_INDEX);
            self.producers
                .record_unsaved(&self.state, &self.dir, Some(&spare))?;
        }
        Ok(overdue)
    }

    /// Deletes the sealed segments that lie entirely below the log start offset.
    fn delete_below_start(&mut self) -> Result<Vec<DeletedSegment>, LogError> {
        let start = self.prepare_deletion()?;
        let below = self
            .sealed
            .partition_point(|segment| segment.end().offset <= start);
        if below == 0 {
            return Ok(Vec::new());
        }
        self.ensure_writable()?;
        let removed: Vec<Arc<Segment>> = self.sealed.drain(..below).collect();
        self.unsynced.retain(|segment| segment.end().offset > start);
        self.publish_segments();
        let mut deleted = Vec::with_capacity(removed.len());
        for segment in removed {
            self.rename_to_deleted(&segment)?;
            deleted.push(DeletedSegment {
                base_offset: segment.base_offset,
                end_offset: segment.end().offset,
                size_bytes: segment.size_bytes(),
                state: Arc::clone(&self.state),
                dir: self.dir.clone(),
                file: Arc::downgrade(&segment.file),
                derived: Arc::downgrade(&self.derived),
            });
        }
        self.dir_sync.on_changed();
        let first = self.first_base_offset();
        self.shared.aborted.remove(Offset::ZERO..first);
        self.producers
            .remove_snapshots_below(first, &self.derived)?;
        Ok(deleted)
    }

    /// Renames a segment's files to `.deleted`. Reads in progress continue, and startup removes any
    /// such files.
    pub(super) fn rename_to_deleted(&self, segment: &Segment) -> Result<(), DiskError> {
        for suffix in SUFFIXES {
            let name = names::segment_file(segment.base_offset, suffix);
            let (from, to) = (self.dir.join(&name), format!("{name}{}", names::DELETED));
            match self.state.files.rename(&from, &self.dir.join(to)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                // Even a rename can fail on a full disk, so delete the file immediately to free
                // space (P-23). Readers either have it open or retry.
                Err(error) if is_no_space(&error) => self.state.remove_file(&from)?,
                result => self.state.check_write("rename", &from, result)?,
            }
        }
        Ok(())
    }
}
