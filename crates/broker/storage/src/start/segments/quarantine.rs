//! Quarantines the data that recovery truncates, so that durable data is never silently lost
//! (guarantee `crash-recovery`).

use super::{Candidate, SegmentRecovery};
use crate::dir_state::check_partition_read;
use crate::error::LogError;
use crate::files::names;
use crate::files::{Access, is_no_space, read_zeroing_bad_pages, write_bytes_at};
use crate::partition_dir::quarantine::quarantine_path;
use crate::segment::scan::SCAN_CHUNK;

impl SegmentRecovery<'_> {
    /// Preserves the data about to be truncated in files ending in `suffix`, for inspection. A
    /// `.damaged` file also marks the replica as damaged until the controller is notified.
    pub(super) fn quarantine(
        &self,
        candidate: &Candidate,
        good_bytes: u64,
        later: &[Candidate],
        suffix: &str,
    ) -> Result<(), LogError> {
        let dir = self.dir;
        for candidate in later.iter().rev() {
            let from = dir.segment_path(candidate.base_offset, names::LOG);
            let target = quarantine_path(dir.state(), dir.path(), candidate.base_offset, suffix)?;
            let renamed = dir.state().files.rename(&from, &target);
            dir.state().check_write("rename", &from, renamed)?;
        }
        self.quarantine_tail(candidate, good_bytes, suffix)?;
        Ok(dir.sync()?)
    }

    /// Copies the segment's data after `good_bytes` to a quarantine file, zeroing unreadable pages.
    fn quarantine_tail(
        &self,
        candidate: &Candidate,
        good_bytes: u64,
        suffix: &str,
    ) -> Result<(), LogError> {
        let dir = self.dir;
        let path = quarantine_path(dir.state(), dir.path(), candidate.base_offset, suffix)?;
        let copy = dir.state().files.open(&path, Access::Replace);
        let copy = dir.state().check_read("create", &path, copy)?;
        let mut buffer = vec![0; SCAN_CHUNK];
        let mut position = good_bytes;
        while position < candidate.size {
            let left = usize::try_from(candidate.size - position).unwrap_or(SCAN_CHUNK);
            let chunk = &mut buffer[..left.min(SCAN_CHUNK)];
            let read = read_zeroing_bad_pages(&*candidate.file, chunk, position);
            let read = check_partition_read("read", &path, read)?;
            if read == 0 {
                break;
            }
            match write_bytes_at(&*copy, &chunk[..read], position - good_bytes) {
                // On a full disk, accept a partial copy: the file's existence still marks the
                // damage.
                Err(error) if is_no_space(&error) => break,
                result => dir.state().check_write("write", &path, result)?,
            }
            position += read as u64;
        }
        Ok(dir.state().check_sync("sync", &path, copy.sync())?)
    }
}
