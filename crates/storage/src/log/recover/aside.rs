//! Keeping what a recovery cuts off: nothing that was durable goes silently (S-2).

use super::{Candidate, Work};
use crate::dir_state::read_of_one;
use crate::error::LogError;
use crate::files::{Access, is_no_space, read_what_is_left, write_bytes_at};
use crate::log::damage::place_aside;
use crate::names;
use crate::scan::SCAN_CHUNK;

impl Work<'_> {
    /// Keeps what is about to be cut, for whoever looks into it, and as a reminder until the
    /// controller knows.
    pub(super) fn move_aside(
        &self,
        candidate: &Candidate,
        good_bytes: u64,
        later: &[Candidate],
        suffix: &str,
    ) -> Result<(), LogError> {
        let open = self.open;
        for candidate in later.iter().rev() {
            let from = open.path(candidate.base_offset, names::LOG);
            let aside = place_aside(&open.state, &open.dir, candidate.base_offset, suffix)?;
            let renamed = open.state.files.rename(&from, &aside);
            open.state.written("rename", &from, renamed)?;
        }
        self.copy_aside(candidate, good_bytes, suffix)?;
        Ok(open.state.sync_dir(&open.dir)?)
    }

    /// Copies what a segment has behind its good bytes, as far as it can be read.
    fn copy_aside(
        &self,
        candidate: &Candidate,
        good_bytes: u64,
        suffix: &str,
    ) -> Result<(), LogError> {
        let open = self.open;
        let path = place_aside(&open.state, &open.dir, candidate.base_offset, suffix)?;
        let copy = open.state.files.open(&path, Access::Replace);
        let copy = open.state.read("create", &path, copy)?;
        let (mut buffer, mut position) = (vec![0; SCAN_CHUNK], good_bytes);
        while position < candidate.size {
            let left = usize::try_from(candidate.size - position).unwrap_or(SCAN_CHUNK);
            let chunk = &mut buffer[..left.min(SCAN_CHUNK)];
            let read = read_what_is_left(&*candidate.file, chunk, position);
            let read = read_of_one("read", &path, read)?;
            if read == 0 {
                break;
            }
            match write_bytes_at(&*copy, &chunk[..read], position - good_bytes) {
                // The reminder matters more than the bytes.
                Err(error) if is_no_space(&error) => break,
                answer => open.state.written("write", &path, answer)?,
            }
            position += read as u64;
        }
        Ok(open.state.synced("sync", &path, copy.sync())?)
    }
}
