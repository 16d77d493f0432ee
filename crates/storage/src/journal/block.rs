//! The format of journal files: checksummed blocks that start on page boundaries.
//!
//! ```text
//! block: journal id u64, length of the entries u32, their CRC-32C u32, entries, zero padding
//! entry: link number u64, position in the segment u64, length u32, record batches
//! ```
//!
//! Blocks share no page, so a torn write cannot damage an earlier block.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use super::link::Link;
use crate::files::PAGE_BYTES;

const HEADER_BYTES: usize = 16;
const ENTRY_HEADER_BYTES: usize = 20;

/// Consecutive batches of one segment.
#[derive(Debug)]
pub(crate) struct JournalEntry {
    pub(crate) link: Arc<Link>,
    /// The position of the first batch in the segment file.
    pub(crate) position: u64,
    pub(crate) batches: Vec<Bytes>,
    /// The total size of `batches`.
    pub(crate) bytes: usize,
}

/// An entry that was read from a journal file. Sorts by link, then by position.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StoredEntry {
    pub(super) link: u64,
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

/// Empties `buffer` and pads it, so that the next `bytes` start at a page-aligned address as direct
/// I/O requires. Returns the length of the padding.
pub(super) fn align(buffer: &mut Vec<u8>, bytes: usize) -> usize {
    buffer.clear();
    buffer.reserve(bytes + PAGE_BYTES);
    buffer.resize(buffer.as_ptr().align_offset(PAGE_BYTES), 0);
    buffer.len()
}

/// Encodes a block in `buffer`.
pub(super) fn encode<'a>(id: u64, entries: &[&JournalEntry], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let size = fit(entries, usize::MAX).map_or(0, |(_, size)| size);
    let start = align(buffer, size);
    buffer.put_bytes(0, HEADER_BYTES);
    for entry in entries {
        buffer.put_u64(entry.link.number);
        buffer.put_u64(entry.position);
        buffer.put_uint(entry.bytes as u64, 4);
        for batch in &entry.batches {
            buffer.put_slice(batch);
        }
    }
    let (mut header, body) = buffer[start..].split_at_mut(HEADER_BYTES);
    header.put_u64(id);
    header.put_uint(body.len() as u64, 4);
    header.put_u32(crc32c::crc32c(body));
    buffer.resize(start + size, 0);
    &buffer[start..]
}

/// Appends the entries of all intact blocks in a journal file to `entries`.
pub(super) fn decode(id: u64, file: &Bytes, entries: &mut Vec<StoredEntry>) {
    let mut position = 0;
    while position < file.len() {
        let mut body = checked_body(id, file.slice(position..)).unwrap_or_default();
        position += (HEADER_BYTES + body.len()).next_multiple_of(PAGE_BYTES);
        entries.extend(std::iter::from_fn(|| take_entry(&mut body)));
    }
}

fn checked_body(id: u64, mut block: Bytes) -> Option<Bytes> {
    block.try_get_u64().ok().filter(|found| *found == id)?;
    let (length, crc) = (
        block.try_get_u32().ok()? as usize,
        block.try_get_u32().ok()?,
    );
    (crc32c::crc32c(block.get(..length)?) == crc).then(|| block.split_to(length))
}

fn take_entry(body: &mut Bytes) -> Option<StoredEntry> {
    let (link, position) = (body.try_get_u64().ok()?, body.try_get_u64().ok()?);
    let length = body.try_get_u32().ok()? as usize;
    (length <= body.len()).then(|| StoredEntry {
        link,
        position,
        batches: body.split_to(length),
    })
}
