//! Repairs the files of a log as the judge says. This module decides nothing.

mod swap;

use std::io;
use std::path::Path;

use ottla_types::{Offset, PartitionIndex, WallClockMs};

use super::evidence::Listing;
use super::judge::marks::Marks;
use super::judge::{Condition, Loss, Plan, Verdict};
use super::segments::Recovered;
use crate::error::{DiskError, LogError};
use crate::files::names;
use crate::journal::Replayed;
use crate::partition_dir::{PartitionDir, active_file::ActiveFile, quarantine::quarantine_path};

/// Takes the write errors that earlier processes have left on the files from the segment at `from` on. This
/// must precede any other use of them: a descriptor that is already open would report the error too.
pub(super) fn take_earlier_write_errors(dir: &PartitionDir, listing: &Listing, from: Offset) {
    for name in &listing.names {
        if names::parse_segment_file(name).is_none_or(|(base, _)| base >= from) {
            dir.state().take_earlier_write_error(&dir.join(name));
        }
    }
}

/// Logs and returns the error for a partition directory that was swapped with another.
pub(crate) fn refuse_swapped(dir: &Path, reason: &str) -> DiskError {
    let reason = format!("{reason}: put that directory back");
    tracing::error!(dir = %dir.display(), "cannot open the partition directory: {reason}");
    DiskError::Io {
        operation: "open",
        path: dir.to_owned(),
        source: io::Error::other(reason),
    }
}

/// Removes the files that interrupted deletions, compactions and writes have left, and completes segment
/// swaps. Returns whether there were any.
pub(super) fn finish_interrupted(dir: &PartitionDir, listing: &Listing) -> Result<bool, LogError> {
    let mut changed = false;
    let cleaned = listing
        .ending_in(names::CLEANED)
        .map(|(base, _)| base)
        .min();
    for name in &listing.names {
        let swap_of = name
            .strip_suffix(names::SWAP)
            .and_then(names::parse_segment_file);
        let unfinished_swap =
            swap_of.is_some_and(|(base, _)| cleaned.is_some_and(|cleaned| base >= cleaned));
        let leftover = [names::DELETED, names::CLEANED, names::TEMPORARY]
            .iter()
            .any(|suffix| name.ends_with(suffix));
        if leftover || unfinished_swap {
            dir.state().remove_file(&dir.join(name))?;
            changed = true;
        } else if let Some((base, names::LOG)) = swap_of {
            swap::finish_swap(dir, base)?;
            changed = true;
        }
    }
    if changed {
        dir.sync()?;
    }
    Ok(changed)
}

/// Removes outdated files, and makes the directory ready for the recovery of its segments.
pub(super) fn prepare(
    dir: &PartitionDir,
    partition: PartitionIndex,
    listing: &Listing,
    plan: &Plan,
) -> Result<ActiveFile, DiskError> {
    let state = dir.state();
    let remove = |name: String| state.remove_file(&dir.join(name));
    for (indexes, suffix) in [
        (&listing.offset_indexes, names::OFFSET_INDEX),
        (&listing.time_indexes, names::TIME_INDEX),
        (&listing.txn_indexes, names::TXN_INDEX),
    ] {
        for orphan in indexes.difference(&listing.logs) {
            remove(names::segment_file(*orphan, suffix))?;
        }
    }
    for outdated in listing.log_starts.iter().rev().skip(1) {
        remove(names::log_start_file(*outdated))?;
    }
    for (_, outdated) in listing.active_files.iter().rev().skip(1) {
        remove(names::log_active_file(partition, *outdated))?;
    }
    if let Condition::Damaged(Loss::LastSegment { base_offset }) = plan.condition {
        tracing::error!(dir = %dir.path().display(), from = %base_offset,
            "log is damaged: its last segment is missing");
        state.write_damage_marker(dir.path(), base_offset)?;
    }
    let latest = listing.active_files.last().map(|(_, base)| *base);
    let mut active_file = ActiveFile::new(partition, latest);
    if plan.verify_from.is_some() {
        // Recovery may remove torn segments, so the active-segment file must stop naming one. Clearing it
        // also syncs the directory, whose entries a killed process may have left unsynced.
        active_file.clear(state, dir.path())?;
    }
    Ok(active_file)
}

/// Makes durable what a log whose segments end at `end` has lost, because the evidence for it is about to
/// be corrected.
pub(super) fn record_losses(
    dir: &PartitionDir,
    verdict: &Verdict,
    replayed: &Replayed,
    end: Offset,
) -> Result<(), DiskError> {
    let state = dir.state();
    if let Condition::Damaged(Loss::End { durable_offset }) = verdict.condition {
        let from = verdict.log_end_offset;
        tracing::error!(dir = %dir.path().display(), %from, to = %durable_offset,
            "log is damaged: its last records are missing");
        match state.write_damage_marker(dir.path(), from) {
            Err(error) if !error.is_transient() => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    // The journaled batches that follow a gap are kept like the rest of a damaged segment.
    if let Some((offset, batches)) = replayed.batches_beyond(end) {
        let path = quarantine_path(state, dir.path(), offset, names::DAMAGED)?;
        state.replace_file(&path, &batches)?;
        dir.sync()?;
    }
    if let Marks::Assumed { .. } = verdict.marks {
        tracing::error!(dir = %dir.path().display(),
            "cleaner-marks is damaged, missing or stale, the whole log counts as dirty");
        let path = dir.join(names::CLEANER_MARKS);
        let stored = match state.replace_file(&path, &verdict.marks.checkpoint().encode()) {
            // The next start must not trust a stale file.
            Err(error) if error.is_transient() => state.remove_file(&path),
            written => written,
        };
        match stored {
            Err(error) if !error.is_transient() => return Err(error),
            Ok(()) | Err(_) => {}
        }
        dir.sync()?;
    }
    Ok(())
}

/// Removes all segments, newest first, and creates an empty one at `start`.
pub(super) fn start_empty(
    dir: &PartitionDir,
    segments: &mut Recovered,
    start: Offset,
    now: WallClockMs,
) -> Result<(), DiskError> {
    let end = segments.active.end().offset;
    assert!(
        end < start,
        "{}: the segments end at {end}, which is not below the log start offset {start}",
        dir.path().display()
    );
    for segment in segments.all().rev() {
        dir.remove_segment(segment.base_offset)?;
    }
    segments.sealed.clear();
    segments.active = dir.create_segment(start, now)?;
    segments.changed = true;
    Ok(())
}
