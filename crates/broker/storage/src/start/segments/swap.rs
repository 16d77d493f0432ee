//! Completes a compaction's segment swap that a crash interrupted.

use std::io;

use ottla_types::Offset;

use crate::dir_state::check_partition_read;
use crate::error::LogError;
use crate::files::Access;
use crate::files::names;
use crate::segment::scan::{HeaderScan, SCAN_CHUNK};
use crate::start::evidence::OpenLog;

/// Deletes the segments that a `.swap` segment covers, and renames it into their place.
pub(crate) fn finish_swap(open: &OpenLog, base: Offset) -> Result<(), LogError> {
    let swap = |suffix| {
        open.dir.join(format!(
            "{}{}",
            names::segment_file(base, suffix),
            names::SWAP
        ))
    };
    let path = swap(names::LOG);
    let file = check_partition_read("open", &path, open.state.files.open(&path, Access::Read))?;
    let size = check_partition_read("stat", &path, file.size())?;
    let mut scan = HeaderScan::new(&*file, 0, size, SCAN_CHUNK);
    let mut end = base;
    while let Some(found) = open.check_scan(base, scan.next())? {
        end = found.header.next_offset();
    }
    // Sync the directory between the steps, so that a power loss cannot reorder them (see
    // `segment/swap.rs`).
    open.state.sync_dir(&open.dir)?;
    let entries = check_partition_read("list", &open.dir, open.state.files.list(&open.dir))?;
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
            open.state.remove_file(&open.dir.join(&entry.name))?;
        }
    }
    open.state.sync_dir(&open.dir)?;
    for suffix in [
        names::OFFSET_INDEX,
        names::TIME_INDEX,
        names::TXN_INDEX,
        names::LOG,
    ] {
        let to = open.path(base, suffix);
        match open.state.files.rename(&swap(suffix), &to) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => open.state.check_write("rename", &to, result)?,
        }
    }
    Ok(())
}
