//! The format of journal files: checksummed blocks that start on page boundaries.
//!
//! ```text
//! block: envelope header, journal id u64, length of the entries u32, entries, zero padding
//! entry: marker number u64, base offset i64, position in the segment u64, length u32, batches
//! ```
//!
//! Blocks in the format of feature level 1 are still read, but no longer written. Their entries
//! have no base offset, and belong to the segment that their journal marker file names.
//!
//! Blocks share no page, so a torn write cannot damage an earlier block.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use smallvec::SmallVec;

use ottla_format::{JOURNAL_BLOCK, JOURNAL_BLOCK_V2};
use ottla_types::{Level, Offset};

use super::marker::JournaledSegment;
use crate::files::PAGE_BYTES;

const ENVELOPE_BYTES: usize = ottla_format::HEADER_BYTES;
const HEADER_BYTES: usize = ENVELOPE_BYTES + 12;
const ENTRY_HEADER_BYTES: usize = 28;

/// Consecutive batches of one segment.
#[derive(Debug)]
pub(crate) struct JournalEntry {
    pub(crate) segment: Arc<JournaledSegment>,
    /// The position of the first batch in the segment file.
    pub(crate) position: u64,
    pub(crate) batches: SmallVec<[Bytes; 4]>,
    pub(crate) bytes: usize,
}

/// An entry that was read from a journal file. Sorts by marker number, segment and position.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StoredEntry {
    pub(super) marker: u64,
    /// The base offset of the entry's segment. `None` in the format of feature level 1.
    pub(super) base_offset: Option<Offset>,
    pub(super) position: u64,
    pub(super) batches: Bytes,
}

/// Returns how many leading entries fit in `bytes_max`, and the size of their block.
pub(super) fn fit(entries: &[&JournalEntry], bytes_max: usize) -> Option<(usize, usize)> {
    let sizes = entries.iter().scan(HEADER_BYTES, |size, entry| {
        *size += ENTRY_HEADER_BYTES + entry.bytes;
        Some(size.next_multiple_of(PAGE_BYTES))
    });
    (1..)
        .zip(sizes.take_while(|size| *size <= bytes_max))
        .last()
}

/// Encodes a block at the start of `buffer`, which must be large enough for it.
pub(super) fn encode<'a>(id: u64, entries: &[&JournalEntry], buffer: &'a mut [u8]) -> &'a [u8] {
    let block = &mut buffer[..fit(entries, usize::MAX).map_or(0, |(_, size)| size)];
    let mut rest = &mut block[HEADER_BYTES..];
    for entry in entries {
        rest.put_u64(entry.segment.key.marker);
        rest.put_i64(entry.segment.key.base_offset.get());
        rest.put_u64(entry.position);
        rest.put_uint(entry.bytes as u64, 4);
        for batch in &entry.batches {
            rest.put_slice(batch);
        }
    }
    rest.fill(0);
    let padding = rest.len();
    let end = block.len() - padding;
    let mut header = &mut block[ENVELOPE_BYTES..];
    header.put_u64(id);
    header.put_uint((end - HEADER_BYTES) as u64, 4);
    JOURNAL_BLOCK_V2.seal_in_place(&mut block[..end]);
    block
}

/// Appends the entries of all intact blocks in a journal file to `entries`.
pub(super) fn decode(id: u64, file: &Bytes, entries: &mut Vec<StoredEntry>) {
    let mut position = 0;
    while position < file.len() {
        let (mut body, level) =
            checked_body(id, file.slice(position..)).unwrap_or((Bytes::new(), Level::V1));
        position += (HEADER_BYTES + body.len()).next_multiple_of(PAGE_BYTES);
        entries.extend(std::iter::from_fn(|| take_entry(&mut body, level)));
    }
}

/// Returns the encoded entries of an intact block, and the feature level of their format.
fn checked_body(id: u64, block: Bytes) -> Option<(Bytes, Level)> {
    let mut header = block.get(ENVELOPE_BYTES..HEADER_BYTES)?;
    let found = header.get_u64();
    let end = HEADER_BYTES + header.get_u32() as usize;
    let sealed = block.get(..end).filter(|_| found == id)?;
    let mut formats = [JOURNAL_BLOCK_V2, JOURNAL_BLOCK].into_iter();
    let format = formats.find(|format| format.open(sealed).is_ok())?;
    Some((block.slice(HEADER_BYTES..end), format.level))
}

fn take_entry(body: &mut Bytes, level: Level) -> Option<StoredEntry> {
    let marker = body.try_get_u64().ok()?;
    let base_offset = match level >= JOURNAL_BLOCK_V2.level {
        true => Some(Offset::new(body.try_get_i64().ok()?)?),
        false => None,
    };
    let position = body.try_get_u64().ok()?;
    let length = body.try_get_u32().ok()? as usize;
    (length <= body.len()).then(|| StoredEntry {
        marker,
        base_offset,
        position,
        batches: body.split_to(length),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_block() {
        use crate::files::{Access, Files};

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        let segment = crate::OsFiles.open(&path, Access::Create).unwrap();
        let key = crate::journal::marker::SegmentKey {
            marker: 2,
            base_offset: Offset::saturating(7),
        };
        let entry = JournalEntry {
            segment: JournaledSegment::new(key, segment, dir.path().into()),
            position: 3,
            batches: smallvec::smallvec![Bytes::from_static(b"batch")],
            bytes: 5,
        };
        let block = encode(1, &[&entry], &mut [0xff; 2 * PAGE_BYTES]).to_vec();
        assert_eq!(block[64..], [0; PAGE_BYTES - 64]);
        ottla_golden::check_bytes(Level::V2, "journal-block", &block[..64]);
    }

    #[test]
    fn golden_block_of_level_1_stays_readable() {
        let block = ottla_golden::read_bytes(Level::V1, "journal-block");
        let mut entries = Vec::new();
        decode(1, &block.into(), &mut entries);
        let expected = StoredEntry {
            marker: 2,
            base_offset: None,
            position: 3,
            batches: Bytes::from_static(b"batch"),
        };
        assert_eq!(entries, [expected]);
    }
}
