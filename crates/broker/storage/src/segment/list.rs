//! `ottla-segments`: what a log knows of its segments, under a checksum. With it, a start reads
//! nothing of a sealed segment but its size, and a lookup by time skips whole segments
//! (docs/internals/storage.md#second-sources).
//!
//! ```text
//! envelope header, CRC-32C of `leader-epoch-checkpoint` u32, offset below which that file is
//! complete i64, whether the log has compaction marks u8, in the form of level 5 those marks
//! (purged i64, clean i64, touched i64), and for each segment:
//! base offset i64, end offset i64, size u64, largest timestamp i64
//! ```
//!
//! # Invariant
//! The file is optional and may be outdated. An entry counts only for a segment that still has its
//! size and its successor. A truncation removes all entries, because a segment could grow to that size
//! again.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::{Buf, BufMut};

use ottla_format::{SEGMENT_LIST, SEGMENT_LIST_V5};
use ottla_types::{Level, Offset};

use crate::cleaner_marks::CleanerMarks;
use crate::files::names;
use crate::files::{Files, read_small_file};
use crate::segment::SegmentEnd;

/// Room for eight million segments. A larger file is ignored.
const FILE_BYTES_MAX: usize = 256 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentList {
    pub(crate) epochs_crc: u32,
    /// The leader epoch checkpoint with that CRC has all epochs of the records below this offset.
    pub(crate) epochs_end: Offset,
    pub(crate) marks: ListedMarks,
    /// Synced segments by their base offset. The active one is listed only by a clean shutdown.
    pub(crate) segments: BTreeMap<Offset, ListedSegment>,
}

/// What the list repeats of `cleaner-marks`, so that a start notices if that file is lost or stale.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ListedMarks {
    #[default]
    NeverCompacted,
    /// All that the form of level 4 can say.
    Compacted,
    Exactly(CleanerMarks),
}

impl ListedMarks {
    /// Returns what a list says of `marks` at this feature level.
    pub(crate) fn new(marks: CleanerMarks, level: Level) -> ListedMarks {
        match marks.touched > Offset::ZERO {
            false => ListedMarks::NeverCompacted,
            true if level < SEGMENT_LIST_V5.level => ListedMarks::Compacted,
            true => ListedMarks::Exactly(marks),
        }
    }

    /// Returns whether this is what a list of some feature level says of `marks`.
    pub(crate) fn describes(self, marks: CleanerMarks) -> bool {
        let forms = [SEGMENT_LIST, SEGMENT_LIST_V5].map(|form| ListedMarks::new(marks, form.level));
        forms.contains(&self)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListedSegment {
    pub(crate) end: SegmentEnd,
    /// The largest `max_timestamp` of the segment's batches; `i64::MIN` if it has none.
    pub(crate) max_timestamp: i64,
}

impl SegmentList {
    /// The size of one segment's entry.
    pub(crate) const ENTRY_BYTES: u64 = 32;

    /// Reads the list of the log in `dir`. Returns `None` if it is missing, corrupt or unreadable.
    pub(crate) fn read(files: &dyn Files, dir: &Path) -> Option<SegmentList> {
        let file = read_small_file(files, &dir.join(names::SEGMENT_LIST), FILE_BYTES_MAX);
        SegmentList::decode(&file.ok()??)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_u32(self.epochs_crc);
        body.put_i64(self.epochs_end.get());
        body.put_u8((self.marks != ListedMarks::NeverCompacted).into());
        let format = match self.marks {
            ListedMarks::NeverCompacted | ListedMarks::Compacted => SEGMENT_LIST,
            ListedMarks::Exactly(marks) => {
                marks.put(&mut body);
                SEGMENT_LIST_V5
            }
        };
        for (base_offset, segment) in &self.segments {
            body.put_i64(base_offset.get());
            body.put_i64(segment.end.offset.get());
            body.put_u64(segment.end.position);
            body.put_i64(segment.max_timestamp);
        }
        format.seal(&body)
    }

    fn decode(file: &[u8]) -> Option<SegmentList> {
        let with_marks = SEGMENT_LIST_V5.open(file);
        let mut body = with_marks.or_else(|_| SEGMENT_LIST.open(file)).ok()?;
        let mut list = SegmentList {
            epochs_crc: body.try_get_u32().ok()?,
            epochs_end: Offset::new(body.try_get_i64().ok()?)?,
            marks: match body.try_get_u8().ok()? {
                0 => ListedMarks::NeverCompacted,
                _ if with_marks.is_err() => ListedMarks::Compacted,
                _ => ListedMarks::Exactly(CleanerMarks::take(&mut body)?),
            },
            segments: BTreeMap::new(),
        };
        while !body.is_empty() {
            let base_offset = Offset::new(body.try_get_i64().ok()?)?;
            let end = SegmentEnd {
                offset: Offset::new(body.try_get_i64().ok()?)?,
                position: body.try_get_u64().ok()?,
            };
            let max_timestamp = body.try_get_i64().ok()?;
            let segment = ListedSegment { end, max_timestamp };
            list.segments.insert(base_offset, segment);
        }
        Some(list)
    }

    /// Returns the entry of the segment at `base_offset`, if it has `size` bytes.
    pub(crate) fn find(&self, base_offset: Offset, size: u64) -> Option<ListedSegment> {
        let listed = self.segments.get(&base_offset).copied();
        listed.filter(|listed| listed.end.position == size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_segment_list() {
        let segment = ListedSegment {
            end: SegmentEnd {
                position: 500,
                offset: Offset::saturating(9),
            },
            max_timestamp: 1_000,
        };
        let [purged, clean, touched] = [3, 4, 5].map(Offset::saturating);
        let marks = CleanerMarks {
            purged,
            clean,
            touched,
        };
        for level in [Level::V4, Level::V5] {
            let list = SegmentList {
                epochs_crc: 1,
                epochs_end: Offset::saturating(10),
                marks: ListedMarks::new(marks, level),
                segments: [(Offset::saturating(2), segment)].into(),
            };
            ottla_golden::check_bytes(level, names::SEGMENT_LIST, &list.encode());
            assert_eq!(SegmentList::decode(&list.encode()), Some(list));
        }
    }
}
