//! Turns quarantined segments, whose records may exist nowhere else, into strays (guarantee
//! `crash-recovery`).
//!
//! # Invariants
//! * The segments of such a stray have only intact batches, so after an import all its offsets can
//!   be read.
//! * The quarantined file is moved out of its partition last, and is never deleted. After a crash
//!   the work is repeated without creating duplicates.

use std::path::Path;

use ottla_types::StrayKind;

use super::LogDir;
use super::set_aside::{SetAsideDir, SetAsideId};
use super::tails::{LogTail, SetAsideError};
use crate::dir_state::check_partition_read;
use crate::error::DiskError;
use crate::files::names;
use crate::files::{Access, File, read_zeroing_bad_pages, write_bytes_at};
use crate::segment::scan::SCAN_CHUNK;

mod search;

use search::Run;

impl LogDir {
    /// Turns a `.lost` file in the directory of `log` into strays of this kind. An intact file
    /// becomes the segment of a single stray. For a corrupt file, each run of intact batches is
    /// copied to its own stray, and the file itself moves to a further stray without readable
    /// records. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the disk has failed, or a copy would leave less than `free_bytes_min` free. The
    /// file has then either moved to its stray anyway, or is still in the partition.
    pub fn set_aside_lost(
        &self,
        log: &LogTail,
        file_name: &str,
        kind: StrayKind,
        free_bytes_min: u64,
    ) -> Result<(), SetAsideError> {
        let Some((base_offset, _)) = names::parse_segment_file(file_name) else {
            return Ok(());
        };
        let partition = self.partition_path(&log.topic, log.id.partition);
        let path = partition.join(file_name);
        // A failed open must not fail the disk, because the partition may have been deleted or
        // moved meanwhile.
        let file = self.state.files.open(&path, Access::Read);
        let file = check_partition_read("open", &path, file)?;
        let size = check_partition_read("stat", &path, file.size())?;
        let may_have_gaps = log.is_compacted || log.cleaner_marks.touched > base_offset;
        let runs = search::find_runs(&*file, size, base_offset, may_have_gaps);
        let runs = check_partition_read("read", &path, runs)?;

        if let [run] = &runs[..]
            && run.bytes == (0..size)
        {
            return Ok(self.move_to_new_stray(
                &path,
                &run.describe(log),
                &run.file_name(),
                kind,
            )?);
        }
        let copied = runs.iter().try_for_each(|run| {
            let tail = run.describe(log);
            let kind = self.kind_of_copy(&tail)?.unwrap_or(kind);
            let write = |dir: &Path| Ok(self.copy_run(&*file, run, dir)?);
            let needed_bytes = free_bytes_min.saturating_add(run.bytes.end - run.bytes.start);
            self.create_stray(&tail, kind, needed_bytes, write)
                .map(drop)
        });
        let empty = LogTail {
            offsets: base_offset..base_offset,
            ..log.clone()
        };
        let name = names::quarantine_file(base_offset, 0, names::CUT);
        self.move_to_new_stray(&path, &empty, &name, kind)?;
        copied
    }

    /// Returns the kind of the stray to which an interrupted attempt has already copied `tail`, if
    /// any. The kind is part of the stray's name, and a restarted broker may choose a different
    /// kind.
    fn kind_of_copy(&self, tail: &LogTail) -> Result<Option<StrayKind>, DiskError> {
        for kind in [StrayKind::Truncated, StrayKind::PossibleLoss] {
            let stray = self.path().join(self.stray_name(tail, kind));
            if self.topic_id_in(&stray)?.is_some() {
                return Ok(Some(kind));
            }
        }
        Ok(None)
    }

    fn copy_run(&self, file: &dyn File, run: &Run, dir: &Path) -> Result<(), DiskError> {
        let state = &self.state;
        let path = dir.join(run.file_name());
        let copy = state.check_read("create", &path, state.files.open(&path, Access::Replace))?;
        let mut buffer = vec![0; SCAN_CHUNK];
        for position in run.bytes.clone().step_by(SCAN_CHUNK) {
            let left = usize::try_from(run.bytes.end - position).unwrap_or(SCAN_CHUNK);
            let chunk = &mut buffer[..left.min(SCAN_CHUNK)];
            check_partition_read("read", &path, read_zeroing_bad_pages(file, chunk, position))?;
            let written = write_bytes_at(&*copy, chunk, position - run.bytes.start);
            state.check_write("write", &path, written)?;
        }
        state.check_sync("sync", &path, copy.sync())
    }

    /// Renames the file `from` to `name` in a new stray for the records of `tail`.
    fn move_to_new_stray(
        &self,
        from: &Path,
        tail: &LogTail,
        name: &str,
        kind: StrayKind,
    ) -> Result<(), DiskError> {
        let state = &self.state;
        let id = kind.id(state.files.new_id().as_u64_pair().1);
        let directory =
            SetAsideDir::new(&tail.topic, tail.id.partition, SetAsideId::Stray(id)).name;
        let stray = self.path().join(directory);
        let changing = self.set_aside_state.changing.lock();
        state.check_read("create", &stray, state.files.create_dir(&stray))?;
        if let Err(error) = self.write_tail_metadata(tail, &stray) {
            let _ = state.files.remove_dir_all(&stray);
            return Err(error);
        }
        state.sync_dir(self.path())?;
        check_partition_read("rename", from, state.files.rename(from, &stray.join(name)))?;
        state.sync_dir(&stray)?;
        drop(changing);
        self.recount_strays().map(drop)
    }
}

impl Run {
    fn file_name(&self) -> String {
        names::segment_file(self.offsets.start, names::LOG)
    }

    /// Returns the metadata for a stray that holds this run of batches.
    fn describe(&self, log: &LogTail) -> LogTail {
        let mut tail = log.clone();
        tail.offsets = self.offsets.clone();
        tail.last_epoch = self.last.leader_epoch();
        if self.has_gaps {
            tail.cleaner_marks.touched = tail.cleaner_marks.touched.max(self.offsets.end);
        }
        tail
    }
}
