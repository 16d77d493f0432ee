//! Decides which compaction marks count (docs/internals/storage.md#compaction-marks).
//!
//! Marks that are too low let a deleted key return (guarantee `deleted-keys-stay-deleted`). Marks that are
//! too high only make a follower that is behind copy the log again.

use ottla_types::Offset;

use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::files::SmallFile;
use crate::start::evidence::{Evidence, Scanned};

/// The compaction marks of a log after a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marks {
    /// Those in `cleaner-marks`, or zeros for a log that was never compacted.
    Known(CleanerCheckpoint),
    /// They are lost, so anything below the log end may have been removed.
    Assumed { log_end_offset: Offset },
}

/// What `cleaner-marks` and `ottla-segments` say together.
enum Testimony {
    Agreed(CleanerCheckpoint),
    Lost,
    /// Only the batches can show whether the log was compacted.
    None,
}

fn testimony(evidence: &Evidence) -> Testimony {
    let listed = evidence.list.as_ref().map(|list| list.has_cleaner_marks);
    match (evidence.marks, listed) {
        (SmallFile::Corrupt, _) => Testimony::Lost,
        (SmallFile::Missing, None) => Testimony::None,
        (SmallFile::Missing, Some(false)) => Testimony::Agreed(CleanerCheckpoint::default()),
        (SmallFile::Missing, Some(true)) => Testimony::Lost,
        (SmallFile::Intact(file), _) => Testimony::Agreed(file),
    }
}

/// Returns the offset up to which a gap between batches is no sign of damage.
pub(super) fn compacted_below(evidence: &Evidence) -> Offset {
    match testimony(evidence) {
        Testimony::Agreed(file) => file.marks.touched,
        Testimony::Lost => Offset::MAX,
        Testimony::None => Offset::ZERO,
    }
}

pub(super) fn judge(evidence: &Evidence, scanned: &Scanned, log_end_offset: Offset) -> Marks {
    match (testimony(evidence), scanned.shows_compaction) {
        (Testimony::Agreed(file), _) => Marks::Known(file),
        (Testimony::None, false) => Marks::Known(CleanerCheckpoint::default()),
        (Testimony::None, true) | (Testimony::Lost, _) => Marks::Assumed { log_end_offset },
    }
}

impl Marks {
    pub(crate) fn checkpoint(self) -> CleanerCheckpoint {
        match self {
            Marks::Known(checkpoint) => checkpoint,
            Marks::Assumed { log_end_offset } => CleanerCheckpoint {
                marks: CleanerMarks::assumed_below(log_end_offset),
                next_horizon: None,
            },
        }
    }
}
