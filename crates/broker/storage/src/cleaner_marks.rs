//! Three offsets that describe how far a log is compacted, and the file that stores them
//! (docs/internals/storage.md#compaction-marks).

use std::path::Path;

use bytes::{Buf, BufMut};

use ottla_format::{CLEANER_MARKS, FormatError, HEADER_BYTES};
use ottla_records::BatchHeader;
use ottla_types::{Offset, WallClockMs};

use crate::dir_state::check_partition_read;
use crate::error::DiskError;
use crate::files::names;
use crate::files::{Files, SmallFile, is_unreadable, read_small_file};

/// Three offsets and a timestamp.
const BODY_BYTES: usize = 4 * 8;

/// How far a log is compacted: `purged <= clean <= touched`, all zero if it never was.
///
/// On a follower that is copying a compacted log, these offsets may lie beyond the log end. After
/// their file was lost, `purged` is a guess on the safe side, and exceeds `clean` until the log is
/// compacted again. Followers inherit that guess.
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
    /// Returns the marks to assume for a log that ends at `end`, if their file is lost.
    pub(crate) fn assumed_below(end: Offset) -> CleanerMarks {
        CleanerMarks {
            purged: end,
            clean: Offset::ZERO,
            touched: end,
        }
    }

    /// Returns whether compaction has removed records from `batch`, or between the previous batch
    /// and it, although these marks deny it. `previous_end` is `None` unless a scan has confirmed it:
    /// no checksum covers a base offset, so a corrupt one can look like a gap.
    pub(crate) fn are_contradicted_by(
        self,
        previous_end: Option<Offset>,
        batch: &BatchHeader,
    ) -> bool {
        let first = batch.first_offset();
        let follows_gap = previous_end.is_some_and(|end| first > end.max(self.touched));
        // `touched` is inside a batch if the key map of a pass has filled up there.
        follows_gap || (batch.lacks_records() && first >= self.touched)
    }

    /// Returns whether these marks admit a removal that `other` denies.
    pub(crate) fn exceed(self, other: CleanerMarks) -> bool {
        self.purged > other.purged || self.touched > other.touched
    }

    /// Returns the lower of each pair of marks.
    pub(crate) fn min(self, other: CleanerMarks) -> CleanerMarks {
        CleanerMarks {
            purged: self.purged.min(other.purged),
            clean: self.clean.min(other.clean),
            touched: self.touched.min(other.touched),
        }
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        for mark in [self.purged, self.clean, self.touched] {
            out.put_i64(mark.get());
        }
    }

    pub(crate) fn take(bytes: &mut &[u8]) -> Option<CleanerMarks> {
        let mut offset = || Offset::new(bytes.try_get_i64().ok()?);
        Some(CleanerMarks {
            purged: offset()?,
            clean: offset()?,
            touched: offset()?,
        })
    }

    fn is_assumed(self) -> bool {
        self.purged > self.clean
    }

    /// Returns `purged` without the part that is only assumed.
    pub fn known_purged(self) -> Offset {
        self.purged.min(self.clean)
    }

    /// Returns whether a log with these marks, ending at `end`, may hold a value whose tombstone
    /// the `source` replica has already removed. Replicating from `source` would resurrect that
    /// key.
    pub(crate) fn may_miss_tombstones(self, end: Offset, source: CleanerMarks) -> bool {
        self.purged_on(source) > end.max(self.clean)
    }

    /// Returns whether the `source` replica may have removed a transaction marker from `end` on.
    pub(crate) fn may_miss_markers(self, end: Offset, source: CleanerMarks) -> bool {
        self.purged_on(source) > end
    }

    /// Returns the `purged` of `source` that counts for this log. An assumption that this log has
    /// inherited does not, or its copy would start again after every batch.
    fn purged_on(self, source: CleanerMarks) -> Offset {
        match source.purged <= self.purged {
            true => source.known_purged(),
            false => source.purged,
        }
    }

    /// Returns this log's compaction marks after it replicates from `source`, starting at `end`.
    pub(crate) fn continued_from(self, end: Offset, source: CleanerMarks) -> CleanerMarks {
        let inherit = |own: Offset, other: Offset| if other > end { own.max(other) } else { own };
        let clean = self.clean.min(source.clean.max(end));
        let purged = inherit(self.purged, source.purged);
        CleanerMarks {
            purged: match source.is_assumed() {
                true => purged,
                false => purged.min(clean.max(end)),
            },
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
pub struct CleanerCheckpoint {
    pub marks: CleanerMarks,
    /// No tombstone below `marks.clean` expires before this time; `None` if there is none.
    pub next_horizon: Option<WallClockMs>,
}

impl CleanerCheckpoint {
    /// Reads a partition's `cleaner-marks` file.
    pub(crate) fn read(files: &dyn Files, dir: &Path) -> Result<SmallFile<Self>, DiskError> {
        let path = dir.join(names::CLEANER_MARKS);
        match read_small_file(files, &path, HEADER_BYTES + BODY_BYTES) {
            Ok(bytes) => Ok(SmallFile::decode(bytes, |bytes| Self::decode(bytes).ok())),
            Err(error)
                if is_unreadable(&error) || error.kind() == std::io::ErrorKind::InvalidData =>
            {
                Ok(SmallFile::Corrupt)
            }
            Err(error) => check_partition_read("read", &path, Err(error)),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(BODY_BYTES);
        self.marks.put(&mut out);
        out.put_i64(self.next_horizon.map_or(i64::MAX, |time| time.0));
        CLEANER_MARKS.seal(&out)
    }

    /// Parses a `cleaner-marks` file.
    ///
    /// # Errors
    /// Fails if the file is corrupt, or was written by a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut body = CLEANER_MARKS.open(bytes)?;
        if body.len() != BODY_BYTES {
            return Err(FormatError::Corrupt);
        }
        let marks = CleanerMarks::take(&mut body).ok_or(FormatError::Corrupt)?;
        let next_horizon = Some(WallClockMs(body.get_i64())).filter(|time| time.0 != i64::MAX);
        Ok(CleanerCheckpoint {
            marks,
            next_horizon,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_file() {
        let [purged, clean, touched] = [1, 2, 3].map(Offset::saturating);
        let checkpoint = CleanerCheckpoint {
            marks: CleanerMarks {
                purged,
                clean,
                touched,
            },
            next_horizon: Some(WallClockMs(4)),
        };
        ottla_golden::check_bytes(
            ottla_types::Level::V1,
            "cleaner-marks",
            &checkpoint.encode(),
        );
    }
}
