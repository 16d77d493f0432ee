//! Decides which batches of a segment get index entries.
//!
//! As in Kafka, a batch gets an entry after every `index.interval.bytes`. So do the batches on both
//! sides of a gap in the offsets, whose base offsets nothing else confirms (see `misplaced.rs`).

use ottla_records::BatchHeader;
use ottla_types::Offset;

use crate::segment::SegmentEnd;
use crate::segment::index::{OffsetEntry, TimeEntry};

/// An entry for one of a segment's two indexes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NewEntry {
    Offset(OffsetEntry),
    Time(TimeEntry),
}

/// Follows the batches of a segment in order, and produces its index entries.
#[derive(Debug)]
pub(crate) struct Indexer {
    base_offset: Offset,
    end: SegmentEnd,
    /// The largest timestamp, and the last offset of the first batch that has it.
    latest: Option<(i64, Offset)>,
    last_time: Option<TimeEntry>,
    /// The bytes from the last indexed batch on.
    unindexed_bytes: u64,
    /// The position of the last batch, if that may still get an entry.
    unindexed_last: Option<u64>,
}

impl Indexer {
    pub(crate) fn new(base_offset: Offset) -> Indexer {
        Indexer {
            base_offset,
            end: SegmentEnd {
                position: 0,
                offset: base_offset,
            },
            latest: None,
            last_time: None,
            unindexed_bytes: 0,
            unindexed_last: None,
        }
    }

    /// Continues an index after its last entries. `indexed` is the batch of the last offset entry.
    pub(crate) fn resume(
        base_offset: Offset,
        position: u64,
        indexed: &BatchHeader,
        last_time: Option<TimeEntry>,
    ) -> Indexer {
        let size_bytes = indexed.size_bytes() as u64;
        let mut indexer = Indexer {
            base_offset,
            end: SegmentEnd {
                position: position + size_bytes,
                offset: indexed.next_offset(),
            },
            latest: last_time.map(|last| (last.timestamp, base_offset.plus(last.relative.into()))),
            last_time,
            unindexed_bytes: size_bytes,
            unindexed_last: None,
        };
        indexer.note_timestamp(indexed);
        indexer
    }

    /// Returns the end of the batches so far.
    pub(crate) fn end(&self) -> SegmentEnd {
        self.end
    }

    pub(crate) fn unindexed_bytes(&self) -> u64 {
        self.unindexed_bytes
    }

    /// Returns the largest timestamp so far.
    pub(crate) fn newest_timestamp(&self) -> Option<i64> {
        self.latest.map(|(timestamp, _)| timestamp)
    }

    /// Takes the segment's next batch, and passes the entries that are due to `add`.
    pub(crate) fn push(
        &mut self,
        header: &BatchHeader,
        interval_bytes: u32,
        mut add: impl FnMut(NewEntry),
    ) {
        let follows_gap = header.first_offset() > self.end.offset;
        if follows_gap && let Some(position) = self.unindexed_last {
            self.index_last(position, &mut add);
        }
        // A lookup must pass the batch before a corrupt one to notice that the two overlap.
        let overlaps = header.first_offset() < self.end.offset;
        let position = self.end.position;
        let size_bytes = header.size_bytes() as u64;
        self.note_timestamp(header);
        self.end = SegmentEnd {
            position: position + size_bytes,
            offset: header.next_offset(),
        };
        self.unindexed_last = (!overlaps).then_some(position);
        if !overlaps && (follows_gap || self.unindexed_bytes > u64::from(interval_bytes)) {
            self.index_last(position, &mut add);
        }
        self.unindexed_bytes += size_bytes;
    }

    /// Returns a time entry for the largest timestamp, unless the index has that already. A sealed
    /// segment's time index ends with it.
    pub(crate) fn take_latest_time(&mut self) -> Option<TimeEntry> {
        let (timestamp, offset) = self.latest?;
        let relative = u32::try_from(offset.since(self.base_offset)).ok()?;
        let entry = TimeEntry {
            timestamp,
            relative,
        };
        self.last_time
            .is_none_or(|last| entry.follows(last))
            .then(|| *self.last_time.insert(entry))
    }

    fn note_timestamp(&mut self, header: &BatchHeader) {
        if Some(header.max_timestamp) > self.newest_timestamp() {
            self.latest = Some((header.max_timestamp, header.last_offset()));
        }
    }

    /// Adds the entries of the last batch, which begins at byte `position`.
    fn index_last(&mut self, position: u64, add: &mut impl FnMut(NewEntry)) {
        let last_offset = self.end.offset.plus(-1);
        if let Some(entry) = OffsetEntry::of(self.base_offset, position, last_offset) {
            add(NewEntry::Offset(entry));
            if let Some(entry) = self.take_latest_time() {
                add(NewEntry::Time(entry));
            }
        }
        self.unindexed_bytes = 0;
        self.unindexed_last = None;
    }
}
