//! Dumps offset, time and transaction indexes, which consist of fixed-size entries.

use std::{fs::File, os::unix::fs::FileExt as _, path::Path};

use ottla_records::{BATCH_OVERHEAD, BatchHeader};
use ottla_storage::inspect::{OffsetEntry, TimeEntry, TxnEntry};

use super::{
    Dump,
    item::{Contents, Item},
    reader::{Reader, open},
};
use crate::failure::Outcome;

/// Calls `each` with every index entry and its file position. Trailing zeros are skipped, because
/// the indexes of active segments are preallocated.
fn entries<const SIZE: usize>(
    dump: &mut Dump<'_>,
    path: &Path,
    mut each: impl FnMut(&mut Dump<'_>, u64, &[u8; SIZE]) -> Outcome,
) -> Outcome<Contents> {
    let mut reader = Reader::open(path)?;
    let mut contents = Contents::default();
    let mut unused = 0;
    while reader.left() > 0 {
        let position = reader.position;
        let mut entry = [0; SIZE];
        let read = reader.fill(&mut entry)?;
        if read < SIZE {
            let message = format!("{read} bytes instead of an entry of {SIZE}");
            dump.problem(position, message)?;
            break;
        }
        if entry.iter().all(|byte| *byte == 0) {
            unused += SIZE as u64;
            continue;
        }
        if unused > 0 {
            dump.problem(position, format!("an entry after {unused} bytes of zeros"))?;
            unused = 0;
        }
        contents.items += 1;
        each(dump, position, &entry)?;
    }
    contents.unused_bytes = Some(unused).filter(|unused| *unused > 0);
    Ok(contents)
}

pub(super) fn offset_index(
    dump: &mut Dump<'_>,
    path: &Path,
    base: Option<i64>,
) -> Outcome<Contents> {
    let base = base.unwrap_or(0);
    let segment = segment_of(dump, path)?;
    let mut last = None;
    entries(dump, path, |dump, at, bytes| {
        let entry = OffsetEntry::decode(*bytes);
        let offset = base.saturating_add(entry.relative.into());
        let position = entry.position;
        dump.item(&Item::OffsetEntry { offset, position })?;
        if last.replace(entry).is_some_and(|last| !entry.follows(last)) {
            dump.problem(at, "index entry is out of order")?;
        }
        match &segment {
            Some(segment) => check(dump, segment, at, offset, position),
            None => Ok(()),
        }
    })
}

/// Opens the segment that belongs to an index, if `--deep` is set.
fn segment_of(dump: &mut Dump<'_>, path: &Path) -> Outcome<Option<File>> {
    if !dump.arguments.deep {
        return Ok(None);
    }
    match open(&path.with_extension("log")) {
        Ok(file) => Ok(Some(file)),
        Err(failure) => {
            dump.problem(0, format!("cannot open this index's segment: {failure}"))?;
            Ok(None)
        }
    }
}

/// Verifies that the batch at `position` in the segment has `offset` as its last offset.
fn check(dump: &mut Dump<'_>, segment: &File, at: u64, offset: i64, position: u32) -> Outcome {
    let mut head = [0; BATCH_OVERHEAD];
    let read = segment.read_exact_at(&mut head, u64::from(position));
    let found = match read {
        Ok(()) => BatchHeader::parse(&head).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    match found {
        Ok(header) if header.last_offset().get() == offset => Ok(()),
        Ok(header) => {
            let last = header.last_offset();
            dump.problem(
                at,
                format!("the batch at {position} ends with {last}, not {offset}"),
            )
        }
        Err(reason) => dump.problem(
            at,
            format!("no batch at {position} of the segment: {reason}"),
        ),
    }
}

pub(super) fn time_index(dump: &mut Dump<'_>, path: &Path, base: Option<i64>) -> Outcome<Contents> {
    let base = base.unwrap_or(0);
    let mut last = None;
    entries(dump, path, |dump, at, bytes| {
        let entry = TimeEntry::decode(*bytes);
        dump.item(&Item::TimeEntry {
            timestamp: entry.timestamp,
            offset: base.saturating_add(entry.relative.into()),
        })?;
        if last.replace(entry).is_some_and(|last| !entry.follows(last)) {
            dump.problem(at, "index entry is out of order")?;
        }
        Ok(())
    })
}

pub(super) fn txn_index(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    entries(dump, path, |dump, at, bytes| {
        let entry = TxnEntry::decode(*bytes);
        if entry.version != 0 {
            return dump.problem(at, format!("unknown version {}", entry.version));
        }
        dump.item(&Item::AbortedTransaction {
            producer_id: entry.producer_id,
            first_offset: entry.first_offset,
            last_offset: entry.last_offset,
            last_stable_offset: entry.last_stable_offset,
        })
    })
}
