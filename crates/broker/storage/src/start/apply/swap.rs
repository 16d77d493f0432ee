//! Completes a compaction's segment swap that a crash interrupted.

use std::io;

use ottla_types::Offset;

use crate::dir_state::check_partition_read;
use crate::error::LogError;
use crate::files::Access;
use crate::files::names;
use crate::partition_dir::PartitionDir;
use crate::segment::scan::{HeaderScan, SCAN_CHUNK};
use crate::start::segments::check_scan;

/// Deletes the segments that a `.swap` segment covers, and renames it into their place.
pub(super) fn finish_swap(dir: &PartitionDir, base: Offset) -> Result<(), LogError> {
    let state = dir.state();
    let swap = |suffix| {
        dir.join(format!(
            "{}{}",
            names::segment_file(base, suffix),
            names::SWAP
        ))
    };
    let path = swap(names::LOG);
    let file = check_partition_read("open", &path, state.files.open(&path, Access::Read))?;
    let size = check_partition_read("stat", &path, file.size())?;
    let mut scan = HeaderScan::new(&*file, 0, size, SCAN_CHUNK);
    let mut end = base;
    while let Some(found) = check_scan(dir, base, scan.next())? {
        end = found.header.next_offset();
    }
    // Sync the directory between the steps, so that a power loss cannot reorder them (see
    // `segment/swap.rs`).
    dir.sync()?;
    let entries = check_partition_read("list", dir.path(), state.files.list(dir.path()))?;
    for entry in entries {
        let covered = names::parse_segment_file(&entry.name).is_some_and(|(other, suffix)| {
            let of_segment = [
                names::LOG,
                names::OFFSET_INDEX,
                names::TIME_INDEX,
                names::TXN_INDEX,
            ]
            .contains(&suffix);
            of_segment && (other == base || (other > base && other < end))
        });
        if covered {
            state.remove_file(&dir.join(&entry.name))?;
        }
    }
    dir.sync()?;
    for suffix in [
        names::OFFSET_INDEX,
        names::TIME_INDEX,
        names::TXN_INDEX,
        names::LOG,
    ] {
        let to = dir.segment_path(base, suffix);
        match state.files.rename(&swap(suffix), &to) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => state.check_write("rename", &to, result)?,
        }
    }
    Ok(())
}
