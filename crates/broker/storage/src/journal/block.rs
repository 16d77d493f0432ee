//! The format of journal files: numbered, checksummed blocks that start on page boundaries.
//!
//! ```text
//! block:   envelope header, journal id u64, length of the rest u32, block number u64,
//!          first block that was not yet durable u64, count u32,
//!          that many summaries of the previous block's entries, entries, zero padding
//! summary: topic id [u8; 16], partition i32, end offset i64 (-1 for an invalidation)
//! entry:   summary, and unless it is an invalidation: leader epoch i32, first offset i64,
//!          base offset of the segment i64, position in it u32, length u32, batches
//! ```
//!
//! Blocks share no page, so a torn write cannot damage an earlier block. The repeated summaries say
//! which logs a damaged block concerns, like the identifiers that "Protocol-Aware Recovery for
//! Consensus-Based Storage" (FAST 2018) stores apart from their entries.

use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;

use ottla_format::{Format, JOURNAL_BLOCK_V4};
use ottla_types::{Offset, PartitionId, PartitionIndex, TopicId};

use super::entry::JournalEntry;
use crate::files::PAGE_BYTES;

const ENVELOPE_BYTES: usize = ottla_format::HEADER_BYTES;
/// The size of the part that blocks of all feature levels begin with.
const FRAME_BYTES: usize = ENVELOPE_BYTES + 12;
const HEADER_BYTES: usize = FRAME_BYTES + 20;
const SUMMARY_BYTES: usize = 28;
const LOCATION_BYTES: usize = 28;

/// What a block says about itself and the blocks before it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) journal_id: u64,
    pub(super) number: u64,
    /// All blocks below this number were durable before this one was written.
    pub(super) durable_below: u64,
    /// The entries of the block before this one.
    pub(super) predecessor: Vec<Summary>,
}

/// An entry without its batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) id: PartitionId,
    /// The offset after the entry's batches. `None` for an invalidation, which cancels all earlier
    /// entries of its log.
    pub(super) end_offset: Option<Offset>,
}

/// An entry that is about to be written.
#[derive(Clone, Copy, Debug)]
pub(super) enum NewEntry<'a> {
    Batches(&'a JournalEntry),
    Invalidation(PartitionId),
}

/// Batches that were read from the journal, and their place in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredBatches {
    /// The base offset of the segment.
    pub(crate) segment: Offset,
    pub(crate) position: u64,
    /// The leader epoch of the first batch, as in its header.
    pub(crate) leader_epoch: i32,
    pub(crate) first_offset: Offset,
    pub(crate) end_offset: Offset,
    pub(crate) bytes: Bytes,
}

/// An intact block that was read from a journal file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) header: Header,
    pub(super) entries: Vec<StoredEntry>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct StoredEntry {
    pub(super) summary: Summary,
    /// `None` for an invalidation, and for an entry of which only the summary is left.
    pub(super) batches: Option<StoredBatches>,
}

/// The number of entries in a block, and its size with padding.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockSize {
    pub(super) entries: usize,
    pub(super) bytes: usize,
}

impl NewEntry<'_> {
    pub(super) fn summary(&self) -> Summary {
        match self {
            NewEntry::Batches(entry) => Summary {
                id: entry.ticket.id,
                end_offset: Some(entry.end_offset),
            },
            NewEntry::Invalidation(id) => Summary {
                id: *id,
                end_offset: None,
            },
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            NewEntry::Batches(entry) => SUMMARY_BYTES + LOCATION_BYTES + entry.bytes,
            NewEntry::Invalidation(_) => SUMMARY_BYTES,
        }
    }
}

/// Returns the largest block of at most `bytes_max` that has `repeated` summaries and some leading
/// `entries`, or `None` if not even one entry fits.
pub(super) fn fit(
    repeated: usize,
    entries: &[NewEntry<'_>],
    bytes_max: usize,
) -> Option<BlockSize> {
    let header_bytes = HEADER_BYTES + repeated * SUMMARY_BYTES;
    let sizes = entries.iter().scan(header_bytes, |size, entry| {
        *size += entry.size_bytes();
        Some(size.next_multiple_of(PAGE_BYTES))
    });
    let fitting = (1..).zip(sizes.take_while(|size| *size <= bytes_max));
    let (entries, bytes) = fitting.last()?;
    Some(BlockSize { entries, bytes })
}

/// Encodes a block at the start of `buffer`, which must be large enough for it.
pub(super) fn encode<'a>(
    header: &Header,
    entries: &[NewEntry<'_>],
    buffer: &'a mut [u8],
) -> &'a [u8] {
    let capacity = buffer.len();
    let mut rest = &mut buffer[FRAME_BYTES..];
    rest.put_u64(header.number);
    rest.put_u64(header.durable_below);
    rest.put_uint(header.predecessor.len() as u64, 4);
    for summary in &header.predecessor {
        summary.encode(&mut rest);
    }
    for entry in entries {
        entry.summary().encode(&mut rest);
        if let NewEntry::Batches(entry) = entry {
            rest.put_i32(entry.leader_epoch);
            rest.put_i64(entry.first_offset.get());
            rest.put_i64(entry.segment.base_offset.get());
            rest.put_uint(entry.position, 4);
            rest.put_uint(entry.bytes as u64, 4);
            entry.batches.iter().for_each(|batch| rest.put_slice(batch));
        }
    }
    let end = capacity - rest.len();
    let block = &mut buffer[..end.next_multiple_of(PAGE_BYTES)];
    block[end..].fill(0);
    let mut frame = &mut block[ENVELOPE_BYTES..];
    frame.put_u64(header.journal_id);
    frame.put_uint((end - FRAME_BYTES) as u64, 4);
    JOURNAL_BLOCK_V4.seal_in_place(&mut block[..end]);
    block
}

/// Returns the intact blocks of a journal file.
pub(super) fn decode(journal_id: u64, file: &Bytes) -> impl Iterator<Item = Block> {
    bodies(journal_id, file, JOURNAL_BLOCK_V4).filter_map(move |mut body| {
        let number = body.try_get_u64().ok()?;
        let durable_below = body.try_get_u64().ok()?;
        let repeated = 0..body.try_get_u32().ok()?;
        let header = Header {
            journal_id,
            number,
            durable_below,
            predecessor: Option::from_iter(repeated.map(|_| Summary::take(&mut body)))?,
        };
        let entries = take_entries(body)?;
        Some(Block { header, entries })
    })
}

/// Returns what follows the journal id and the length in each intact block of this format.
pub(crate) fn bodies(journal_id: u64, file: &Bytes, format: Format) -> impl Iterator<Item = Bytes> {
    let body_at = move |position: usize| {
        let block = &file[position..];
        let mut frame = block.get(ENVELOPE_BYTES..FRAME_BYTES)?;
        let found_id = frame.get_u64();
        let end = FRAME_BYTES + frame.get_u32() as usize;
        let sealed = block.get(..end).filter(|_| found_id == journal_id)?;
        format.open(sealed).ok()?;
        Some(file.slice(position + FRAME_BYTES..position + end))
    };
    let mut position = 0;
    std::iter::from_fn(move || {
        while position < file.len() {
            let body = body_at(position);
            let size = FRAME_BYTES + body.as_ref().map_or(0, Bytes::len);
            position += size.next_multiple_of(PAGE_BYTES);
            if body.is_some() {
                return body;
            }
        }
        None
    })
}

/// Decodes entries up to the end of `body`.
pub(super) fn take_entries(mut body: Bytes) -> Option<Vec<StoredEntry>> {
    let mut entries = Vec::new();
    while !body.is_empty() {
        let summary = Summary::take(&mut body)?;
        let batches = match summary.end_offset {
            Some(end_offset) => Some(StoredBatches::take(&mut body, end_offset)?),
            None => None,
        };
        entries.push(StoredEntry { summary, batches });
    }
    Some(entries)
}

impl Summary {
    fn encode(self, buffer: &mut impl BufMut) {
        buffer.put_u128(self.id.topic_id.uuid().as_u128());
        buffer.put_i32(self.id.partition.get());
        buffer.put_i64(self.end_offset.map_or(-1, Offset::get));
    }

    fn take(body: &mut Bytes) -> Option<Summary> {
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(body.try_get_u128().ok()?))?,
            partition: PartitionIndex::new(body.try_get_i32().ok()?)?,
        };
        let end_offset = Offset::new(body.try_get_i64().ok()?);
        Some(Summary { id, end_offset })
    }
}

impl StoredBatches {
    /// Appends the batches to `buffer` as an entry of the log `id`.
    pub(super) fn encode(&self, id: PartitionId, buffer: &mut Vec<u8>) {
        let end_offset = Some(self.end_offset);
        Summary { id, end_offset }.encode(buffer);
        buffer.put_i32(self.leader_epoch);
        buffer.put_i64(self.first_offset.get());
        buffer.put_i64(self.segment.get());
        buffer.put_uint(self.position, 4);
        buffer.put_uint(self.bytes.len() as u64, 4);
        buffer.put_slice(&self.bytes);
    }

    fn take(body: &mut Bytes, end_offset: Offset) -> Option<StoredBatches> {
        let leader_epoch = body.try_get_i32().ok()?;
        let first_offset = Offset::new(body.try_get_i64().ok()?)?;
        let segment = Offset::new(body.try_get_i64().ok()?)?;
        let position = body.try_get_u32().ok()?.into();
        let length = body.try_get_u32().ok()? as usize;
        (length <= body.len()).then(|| StoredBatches {
            segment,
            position,
            leader_epoch,
            first_offset,
            end_offset,
            bytes: body.split_to(length),
        })
    }

    /// Returns the byte position after the batches.
    pub(super) fn end_position(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use ottla_types::Level;

    use super::*;
    use crate::files::testing::MemFiles;
    use crate::files::{Access, Files};
    use crate::journal::{JournalTicket, JournaledSegment};
    use crate::segment::index::{Indexes, MemoryIndexes};
    use crate::segment::{Segment, SegmentEnd};

    #[test]
    fn golden_block() {
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(5)).unwrap(),
            partition: PartitionIndex(6),
        };
        let offset = Offset::saturating(7);
        let files = MemFiles::new();
        files.create_dir(Path::new("/dir")).unwrap();
        let file = files.open(Path::new("/dir/file"), Access::Create).unwrap();
        let indexes = Indexes::in_memory(Arc::new(MemoryIndexes::new()));
        let position = 0;
        let segment = Segment::new(offset, file, indexes, SegmentEnd { position, offset });
        let entry = JournalEntry {
            ticket: JournalTicket::new(id),
            segment: JournaledSegment::new(&segment, Path::new("/dir")),
            position: 3,
            leader_epoch: 4,
            first_offset: Offset::saturating(8),
            end_offset: Offset::saturating(9),
            batches: [Bytes::from_static(b"batch")].into(),
            bytes: 5,
        };
        let entries = [NewEntry::Batches(&entry), NewEntry::Invalidation(id)];
        let header = Header {
            journal_id: 1,
            number: 11,
            durable_below: 10,
            predecessor: vec![entries[0].summary()],
        };
        let block = encode(&header, &entries, &mut [0xff; 2 * PAGE_BYTES]).to_vec();
        assert_eq!(block[167..], [0; PAGE_BYTES - 167]);
        ottla_golden::check_bytes(Level::V4, "journal-block", &block[..167]);

        let decoded = decode(1, &block.into()).next().unwrap();
        assert_eq!(decoded.header, header);
        let mut again = Vec::new();
        let batches = decoded.entries[0].batches.as_ref().unwrap();
        batches.encode(id, &mut again);
        assert_eq!(take_entries(again.into()).unwrap(), decoded.entries[..1]);
        assert_eq!(decoded.entries[1].summary, entries[1].summary());
    }
}
