//! Copies the end of a log to a stray partition, before a follower truncates it (guarantee
//! `safe-truncation`).
//!
//! # Invariants
//! * A copy that has its final name is complete and durable.
//! * A copy's name depends only on the records, the kind and the log directory, so repeating the
//!   copy after a crash leaves a single stray.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::Range;
use std::path::Path;

use ottla_records::BatchHeader;
use ottla_types::{LeaderEpoch, Offset, PartitionId, StrayKind};

use super::LogDir;
use super::set_aside::{LABEL, Label, SetAsideDir, SetAsideId};
use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, ReadError};
use crate::files::{Access, write_bytes_at};
use crate::files::{meta, names};
use crate::log::Log;
use crate::reader::LogReader;

const READ_BYTES: usize = 1 << 20;
const SEGMENT_BYTES: u64 = 1 << 30;

/// The last records of a log, which another thread can copy while the log does not change.
#[derive(Clone, Debug)]
pub struct LogTail {
    pub(super) topic: String,
    pub(super) id: PartitionId,
    pub(super) reader: LogReader,
    pub(super) offsets: Range<Offset>,
    pub(super) last_epoch: Option<LeaderEpoch>,
    pub(super) cleaner_marks: CleanerMarks,
    pub(super) is_compacted: bool,
}

/// Why a [`LogTail`] was not copied. The log must not be truncated.
#[derive(Debug, thiserror::Error)]
pub enum SetAsideError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl LogTail {
    /// Selects the records from `offset` on.
    pub fn of(log: &Log, offset: Offset) -> LogTail {
        LogTail {
            topic: log.topic().to_owned(),
            id: log.id(),
            reader: log.reader(),
            offsets: offset.max(log.log_start_offset())..log.log_end_offset(),
            last_epoch: log.latest_epoch(),
            cleaner_marks: log.cleaner_marks(),
            is_compacted: log.config().compaction.is_some(),
        }
    }

    pub fn offsets(&self) -> Range<Offset> {
        self.offsets.clone()
    }
}

impl LogDir {
    /// Copies `tail` to a stray of this kind, and returns the name of its directory. Blocks.
    ///
    /// # Errors
    /// Fails if the records cannot be read, or the copy would leave less than `free_bytes_min` on
    /// the disk.
    pub fn set_aside(
        &self,
        tail: &LogTail,
        kind: StrayKind,
        free_bytes_min: u64,
    ) -> Result<String, SetAsideError> {
        let size_bytes = tail.reader.bytes_from(tail.offsets.start)?;
        let needed_bytes = free_bytes_min.saturating_add(size_bytes);
        self.create_stray(tail, kind, needed_bytes, |dir| self.write_tail(tail, dir))
    }

    /// Creates the stray for `tail` unless it exists, if `needed_bytes` are free. `write_segments`
    /// puts durable segments into the directory that it is given.
    pub(super) fn create_stray(
        &self,
        tail: &LogTail,
        kind: StrayKind,
        needed_bytes: u64,
        write_segments: impl FnOnce(&Path) -> Result<(), SetAsideError>,
    ) -> Result<String, SetAsideError> {
        self.state.ensure_online()?;
        let name = self.stray_name(tail, kind);
        let files = &self.state.files;
        let stray = self.path().join(&name);

        if self.topic_id_in(&stray)?.is_none() {
            let space = check_partition_read("stat", self.path(), files.space(self.path()))?;
            if space.usable_bytes < needed_bytes {
                return Err(DiskError::NoSpace.into());
            }
            // Write the copy under the name of a deleted directory, so that the next startup
            // removes it after a crash.
            let temporary = names::deleted_dir(
                &tail.topic,
                tail.id.partition,
                &files.new_id().simple().to_string(),
            );
            self.set_aside_state
                .unfinished
                .lock()
                .insert(temporary.clone());
            let unfinished = self.path().join(&temporary);
            let copy = || -> Result<(), SetAsideError> {
                let state = &self.state;
                state.check_read("create", &unfinished, files.create_dir(&unfinished))?;
                write_segments(&unfinished)?;
                self.write_tail_metadata(tail, &unfinished)?;
                Ok(state.check_read("rename", &stray, files.rename(&unfinished, &stray))?)
            };
            let copied = copy();
            if copied.is_err() {
                let _ = files.remove_dir_all(&unfinished);
            }
            self.set_aside_state.unfinished.lock().remove(&temporary);
            copied?;
        }
        self.state.sync_dir(self.path())?;
        self.recount_strays()?;
        Ok(name)
    }

    /// Returns the name that the copy of `tail` has as a stray of this kind.
    pub(super) fn stray_name(&self, tail: &LogTail, kind: StrayKind) -> String {
        let mut hasher = DefaultHasher::new();
        (self.directory_id(), tail.id, &tail.offsets, tail.last_epoch).hash(&mut hasher);
        let reason = SetAsideId::Stray(kind.id(hasher.finish()));
        SetAsideDir::new(&tail.topic, tail.id.partition, reason).name
    }

    fn write_tail(&self, tail: &LogTail, dir: &Path) -> Result<(), SetAsideError> {
        let mut next = tail.offsets.start;
        while next < tail.offsets.end {
            next = self.write_tail_segment(tail, next, dir)?;
        }
        Ok(())
    }

    /// Writes the files that describe a stray, and syncs its directory.
    pub(super) fn write_tail_metadata(&self, tail: &LogTail, dir: &Path) -> Result<(), DiskError> {
        let state = &self.state;
        let start = tail.offsets.start;
        if tail.cleaner_marks.touched > start {
            // Without these marks, the gaps that compaction has left would count as damage.
            let checkpoint = CleanerCheckpoint {
                marks: tail.cleaner_marks,
                next_horizon: None,
            };
            state.replace_file(&dir.join(names::CLEANER_MARKS), &checkpoint.encode())?;
        }
        let marks = Label {
            topic: tail.topic.clone(),
            log_start_offset: start,
            recovery_point: None,
            soft_deleted: None,
        };
        state.replace_file(&dir.join(LABEL), &marks.encode())?;
        let owner = meta::encode_partition_metadata(tail.id.topic_id);
        state.replace_file(&dir.join(names::PARTITION_METADATA), &owner)?;
        state.sync_dir(dir)
    }

    /// Writes one segment with the batches from offset `from` on. Returns the offset after them.
    fn write_tail_segment(
        &self,
        tail: &LogTail,
        from: Offset,
        dir: &Path,
    ) -> Result<Offset, SetAsideError> {
        let state = &self.state;
        let read = |offset| match tail
            .reader
            .read(offset, tail.offsets.end, READ_BYTES, true)?
        {
            (_, next) if next <= offset => Err(ReadError::Io(io::ErrorKind::UnexpectedEof.into())),
            chunk => Ok(chunk),
        };
        let (mut batches, mut end) = read(from)?;
        let base_offset =
            BatchHeader::parse(&batches).map_or(from, |first| first.first_offset().min(from));
        let path = dir.join(names::segment_file(base_offset, names::LOG));
        let file = state.check_read("create", &path, state.files.open(&path, Access::Replace))?;
        let mut size_bytes = 0;
        loop {
            state.check_write("write", &path, write_bytes_at(&*file, &batches, size_bytes))?;
            size_bytes += batches.len() as u64;
            if end >= tail.offsets.end || size_bytes >= SEGMENT_BYTES {
                break;
            }
            let (more, next) = read(end)?;
            // An index entry has 31 bits for the distance from the base offset.
            if next.get() - base_offset.get() > i64::from(i32::MAX) {
                break;
            }
            batches = more;
            end = next;
        }
        state.check_sync("sync", &path, file.sync())?;
        Ok(end)
    }
}
