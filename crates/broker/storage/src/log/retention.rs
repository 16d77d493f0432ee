//! Retention: decides which segments have expired, and removes the files of deleted segments.
//!
//! # Invariant
//! Retention never deletes a segment with records at or above the high watermark.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use ottla_types::{Offset, WallClockMs};

use super::segments::Segments;
use super::view::LogView;
use crate::derived::DerivedFiles;
use crate::dir_state::DirState;
use crate::error::{DiskError, LogError};
use crate::files::names;
use crate::files::{Access, File, RemovedFile};
use crate::partition_dir::{PartitionDir, SUFFIXES};
use crate::segment::Segment;

/// The time and size limits of a log's retention. `None` means no limit.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    pub ms: Option<u64>,
    pub bytes: Option<u64>,
    /// Whether this is the local retention of a tiered topic. A segment with a timestamp in the
    /// future then ages by its file's modification time, which is safe because its records stay in
    /// the bucket.
    pub is_local: bool,
}

impl Retention {
    /// Returns how many of the oldest segments have expired at `now`, the active one included.
    pub(super) fn count_expired(
        self,
        log: LogView<'_>,
        now: WallClockMs,
        high_watermark: Offset,
    ) -> Result<usize, LogError> {
        let segments = log.segments;
        let mut expired = 0;
        if let Some(retention_ms) = self.ms {
            let limit = i64::try_from(retention_ms).unwrap_or(i64::MAX);
            while may_delete(segments, expired, high_watermark)
                && now.0.saturating_sub(self.written_at(log, expired, now)?) > limit
            {
                expired += 1;
            }
        }
        if let Some(retention_bytes) = self.bytes {
            let mut size = segments.size_bytes() - segments.sizes().take(expired).sum::<u64>();
            for oldest in segments.sizes().skip(expired) {
                if !may_delete(segments, expired, high_watermark)
                    || size.saturating_sub(oldest) < retention_bytes
                {
                    break;
                }
                size -= oldest;
                expired += 1;
            }
        }
        Ok(expired)
    }

    fn written_at(self, log: LogView<'_>, at: usize, now: WallClockMs) -> Result<i64, LogError> {
        match log.newest_timestamp(at)? {
            timestamp if self.is_local && timestamp > now.0 => log.modified_ms(at),
            timestamp => Ok(timestamp),
        }
    }
}

/// Returns whether segment `at` exists, is not empty and lies entirely below the high
/// watermark.
fn may_delete(segments: &Segments, at: usize, high_watermark: Offset) -> bool {
    let end = match segments.sealed().get(at) {
        Some(segment) => segment.end(),
        None if at == segments.sealed().len() => segments.active().end(),
        None => return false,
    };
    end.position > 0 && end.offset <= high_watermark
}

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

/// The disk space of a deleted segment up to this size is freed at once, instead of in steps.
const GRADUAL_BYTES_MIN: u64 = 4 << 20;

impl DeletedSegment {
    /// Renames the files of a segment that is no longer part of the log.
    pub(super) fn rename(
        dir: &PartitionDir,
        derived: &Arc<DerivedFiles>,
        segment: &Segment,
    ) -> Result<DeletedSegment, DiskError> {
        dir.rename_to_deleted(segment)?;
        Ok(DeletedSegment {
            base_offset: segment.base_offset,
            end_offset: segment.end().offset,
            size_bytes: segment.size_bytes(),
            state: Arc::clone(dir.state()),
            dir: dir.path().to_owned(),
            file: Arc::downgrade(&segment.file),
            derived: Arc::downgrade(derived),
        })
    }

    /// Permanently removes the segment's files.
    ///
    /// # Errors
    /// Fails if the directory cannot be modified. The call can be repeated, and startup removes the
    /// files too.
    pub fn remove(&self) -> Result<(), DiskError> {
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
    pub fn unlink(&self) -> Result<Option<RemovedFile>, DiskError> {
        let files = &self.state.files;
        // Shrink the file in steps only if no reader is still sending it, and no new log can have
        // reused its path.
        let may_shrink = self.size_bytes > GRADUAL_BYTES_MIN
            && self.file.strong_count() == 0
            && self.derived.upgrade().is_some_and(|log| !log.is_retired());
        let file = may_shrink.then(|| files.open(&self.path(names::LOG), Access::ReadWrite));
        let Some(Ok(file)) = file else {
            return self.remove().map(|()| None);
        };
        self.remove().map(|()| RemovedFile::new(file))
    }

    fn path(&self, suffix: &str) -> PathBuf {
        let name = names::segment_file(self.base_offset, suffix);
        self.dir.join(name + names::DELETED)
    }
}
