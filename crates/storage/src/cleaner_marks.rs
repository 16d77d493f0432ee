//! Three offsets that describe how far a log is compacted, and the file that stores them (ADR 13).

use std::path::Path;

use bytes::{Buf, BufMut};

use ottla_types::{Offset, WallClockMs};

use crate::dir_state::check_partition_read;
use crate::error::DiskError;
use crate::files::{Files, is_unreadable, read_small_file};
use crate::names;

/// Magic and version of the file.
const PREFIX: &[u8; 6] = b"OTCM\0\x01";
/// File size: magic and version, three offsets, a timestamp and a CRC-32C.
const FILE_BYTES: usize = PREFIX.len() + 4 * 8 + 4;

/// How far a log is compacted: `purged <= clean <= touched`, all zero if it never was.
///
/// On a follower that is copying a compacted log they may lie beyond the log end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanerMarks {
    /// Expired tombstones and transaction markers may be missing below this offset.
    pub purged: Offset,
    /// A key whose latest record is below this offset has no older record in the log, and no data
    /// batch below it is transactional.
    pub clean: Offset,
    /// Compaction may have removed records only below this offset.
    pub touched: Offset,
}

impl CleanerMarks {
    /// Returns whether a log with these marks, ending at `end`, may hold a value whose tombstone
    /// the `source` replica has already removed. Replicating from `source` would resurrect that
    /// key.
    pub(crate) fn may_miss_tombstones(self, end: Offset, source: CleanerMarks) -> bool {
        source.purged > end.max(self.clean)
    }

    /// Returns this log's compaction marks after it replicates from `source`, starting at `end`.
    pub(crate) fn continued_from(self, end: Offset, source: CleanerMarks) -> CleanerMarks {
        let inherit = |own: Offset, other: Offset| if other > end { own.max(other) } else { own };
        let clean = self.clean.min(source.clean.max(end));
        CleanerMarks {
            purged: inherit(self.purged, source.purged).min(clean),
            clean,
            touched: inherit(self.touched, source.touched),
        }
    }

    /// Returns the compaction marks capped at `end`, for a log that is rewritten from that offset.
    pub(crate) fn limited_to(self, end: Offset) -> CleanerMarks {
        CleanerMarks {
            purged: self.purged.min(end),
            clean: self.clean.min(end),
            touched: self.touched.min(end),
        }
    }
}

/// The content of a partition's `cleaner-marks` file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CleanerCheckpoint {
    pub(crate) marks: CleanerMarks,
    /// No tombstone below `marks.clean` expires before this time; `None` if there is none.
    pub(crate) next_horizon: Option<WallClockMs>,
}

impl CleanerCheckpoint {
    /// Reads a partition's `cleaner-marks` file. Returns the default if it is missing, and `None`
    /// if it is corrupt.
    pub(crate) fn read(files: &dyn Files, dir: &Path) -> Result<Option<Self>, DiskError> {
        let path = dir.join(names::CLEANER_MARKS);
        match read_small_file(files, &path, FILE_BYTES) {
            Ok(None) => Ok(Some(Self::default())),
            Ok(Some(bytes)) => Ok(Self::decode(&bytes)),
            Err(error)
                if is_unreadable(&error) || error.kind() == std::io::ErrorKind::InvalidData =>
            {
                Ok(None)
            }
            Err(error) => check_partition_read("read", &path, Err(error)),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = PREFIX.to_vec();
        for mark in [self.marks.purged, self.marks.clean, self.marks.touched] {
            out.put_i64(mark.get());
        }
        out.put_i64(self.next_horizon.map_or(i64::MAX, |time| time.0));
        out.put_u32(crc32c::crc32c(&out));
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, crc) = bytes.split_last_chunk()?;
        let mut body = content.strip_prefix(PREFIX)?;
        if bytes.len() != FILE_BYTES || crc32c::crc32c(content) != u32::from_be_bytes(*crc) {
            return None;
        }
        let marks = CleanerMarks {
            purged: Offset::new(body.get_i64())?,
            clean: Offset::new(body.get_i64())?,
            touched: Offset::new(body.get_i64())?,
        };
        let next_horizon = Some(WallClockMs(body.get_i64())).filter(|time| time.0 != i64::MAX);
        Some(CleanerCheckpoint {
            marks,
            next_horizon,
        })
    }
}
