//! Names, creates and lists the files that mark or quarantine damaged segments.

use std::io;
use std::path::{Path, PathBuf};

use ottla_types::Offset;

use crate::dir_state::{DirState, check_partition_read};
use crate::error::DiskError;
use crate::files::Access;
use crate::names;

/// Returns a quarantine path for the segment that does not overwrite any non-empty file.
pub(super) fn quarantine_path(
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

pub(super) fn is_free(state: &DirState, path: &Path) -> Result<bool, DiskError> {
    let file = state.files.open(path, Access::Read);
    match file.and_then(|file| file.size()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        size => Ok(check_partition_read("stat", path, size)? == 0),
    }
}

/// Creates an empty `.damaged` marker. It must be durable before the recovery floor is lowered,
/// or recovery after a crash could discard valid segments as a torn write.
pub(crate) fn write_damage_marker(
    state: &DirState,
    dir: &Path,
    segment: Offset,
) -> Result<(), DiskError> {
    let name = names::quarantine_file(segment, 0, names::DAMAGED);
    let path = dir.join(name);
    let created = state.files.open(&path, Access::Create);
    state.check_read("create", &path, created)?;
    state.sync_dir(dir)
}

/// Returns the names of the quarantined segment files with this suffix.
pub(super) fn files_ending_in(
    state: &DirState,
    dir: &Path,
    suffix: &str,
) -> Result<Vec<String>, DiskError> {
    let entries = check_partition_read("list", dir, state.files.list(dir))?;
    Ok(entries
        .into_iter()
        .map(|entry| entry.name)
        .filter(|name| name.ends_with(suffix) && names::parse_segment_file(name).is_some())
        .collect())
}
