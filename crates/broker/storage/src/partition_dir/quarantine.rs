//! Quarantines corrupt segments by renaming them to `.damaged`.
//!
//! # Invariants
//! * Corrupt segments are kept until the replica has been repaired (guarantee `crash-recovery`).
//! * A `.damaged` file, possibly empty, exists before anything else changes, so the replica is
//!   still reported as damaged after a crash.
//! * A quarantined file is never overwritten by a later one.

use std::io;
use std::path::{Path, PathBuf};

use ottla_types::Offset;

use super::PartitionDir;
use crate::dir_state::{DirState, check_partition_read};
use crate::error::DiskError;
use crate::files::Access;
use crate::files::names;

/// Renames a segment to `.damaged`.
pub(crate) fn quarantine(dir: &PartitionDir, base_offset: Offset) -> Result<(), DiskError> {
    let from = dir.join(names::segment_file(base_offset, names::LOG));
    let target = quarantine_path(dir.state(), dir.path(), base_offset, names::DAMAGED)?;
    match dir.state().files.rename(&from, &target) {
        // An earlier attempt has already renamed this segment.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        result => dir.state().check_write("rename", &from, result)?,
    }
    // Delete the index files, which can be rebuilt.
    dir.remove_segment(base_offset)
}

/// Deletes the `.damaged` files if the log was re-replicated from the leader, and otherwise renames
/// them to `.lost`. Returns the names of all `.lost` files.
pub(crate) fn clear_quarantine(
    dir: &PartitionDir,
    rereplicated: bool,
) -> Result<Vec<String>, DiskError> {
    let state = dir.state();
    for name in files_ending_in(state, dir.path(), names::DAMAGED)? {
        let path = dir.join(&name);
        // An empty `.damaged` file is only a marker.
        if rereplicated || is_free(state, &path)? {
            state.remove_file(&path)?;
            continue;
        }
        let lost = format!("{}{}", name.trim_end_matches(names::DAMAGED), names::LOST);
        let renamed = state.files.rename(&path, &dir.join(&lost));
        state.check_write("rename", &path, renamed)?;
    }
    dir.sync()?;
    files_ending_in(state, dir.path(), names::LOST)
}

/// Returns whether a `.damaged` file in `dir` is more than a marker.
pub(crate) fn has_quarantined_data(state: &DirState, dir: &Path) -> Result<bool, DiskError> {
    for name in files_ending_in(state, dir, names::DAMAGED)? {
        if !is_free(state, &dir.join(name))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns a quarantine path for the segment that does not overwrite any non-empty file.
pub(crate) fn quarantine_path(
    state: &DirState,
    dir: &Path,
    base_offset: Offset,
    suffix: &str,
) -> Result<PathBuf, DiskError> {
    let mut number = 0;
    loop {
        let path_for = |end| dir.join(names::quarantine_file(base_offset, number, end));
        let target = path_for(suffix);
        // The file may later be renamed to `.lost`, so that name must be free too.
        if is_free(state, &target)? && is_free(state, &path_for(names::LOST))? {
            return Ok(target);
        }
        number += 1;
    }
}

fn is_free(state: &DirState, path: &Path) -> Result<bool, DiskError> {
    let file = state.files.open(path, Access::Read);
    match file.and_then(|file| file.size()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        size => Ok(check_partition_read("stat", path, size)? == 0),
    }
}

/// Returns the names of the quarantined segment files with this suffix.
fn files_ending_in(state: &DirState, dir: &Path, suffix: &str) -> Result<Vec<String>, DiskError> {
    let entries = check_partition_read("list", dir, state.files.list(dir))?;
    Ok(entries
        .into_iter()
        .map(|entry| entry.name)
        .filter(|name| name.ends_with(suffix) && names::parse_segment_file(name).is_some())
        .collect())
}
