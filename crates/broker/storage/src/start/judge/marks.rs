//! Decides which compaction marks count (docs/internals/storage.md#compaction-marks).
//!
//! Marks that are too low let a deleted key return (guarantee `deleted-keys-stay-deleted`). Marks that are
//! too high only make a follower that is behind copy the log again.

use ottla_types::Offset;

use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::files::SmallFile;
use crate::segment::list::ListedMarks;
use crate::start::evidence::Evidence;

/// The compaction marks of a log after a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marks {
    /// Those in `cleaner-marks`, or zeros for a log that was never compacted.
    Known(CleanerCheckpoint),
    /// They are lost, so anything below the log end may have been removed.
    Assumed { log_end_offset: Offset },
}

/// When `ottla-segments` was written, if it exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListAge {
    /// By the clean shutdown, after the last change of the marks.
    Final,
    /// Before the clean shutdown, which wrote another. So `cleaner-marks` may be as old.
    Stale,
    /// Before a crash, which may have come between a change of the marks and that of the list.
    Unknown,
}

/// What `cleaner-marks` and `ottla-segments` say together.
enum Testimony {
    Agreed(CleanerCheckpoint),
    Lost,
    /// Only the batches can show whether the log was compacted.
    None,
}

#[rustfmt::skip]
fn testimony(evidence: &Evidence, age: ListAge) -> Testimony {
    use ListAge::{Final, Stale, Unknown};
    use ListedMarks::{Compacted, Exactly, NeverCompacted};
    use SmallFile::{Corrupt, Intact, Missing};

    let listed = evidence.list.as_ref().map(|list| list.marks);
    let zeros = CleanerCheckpoint::default();
    match (evidence.marks, listed, age) {
        (Corrupt,      _,                            _)               => Testimony::Lost,
        (Missing,      Some(Compacted | Exactly(_)), _)               => Testimony::Lost,
        (Missing,      Some(NeverCompacted),         Final | Unknown) => Testimony::Agreed(zeros),
        (Missing,      Some(NeverCompacted),         Stale)           => Testimony::None,
        (Missing,      None,                         _)               => Testimony::None,
        (Intact(_),    Some(_),                      Stale)           => Testimony::Lost,
        (Intact(file), Some(list),                   Final)
            if !list.describes(file.marks)                            => Testimony::Lost,
        (Intact(file), Some(Exactly(list)),          Unknown)
            if list.exceed(file.marks)                                => Testimony::Lost,
        (Intact(file), _,                            _)               => Testimony::Agreed(file),
    }
}

/// Returns the offset up to which a gap between batches is no sign of damage.
pub(super) fn compacted_below(evidence: &Evidence) -> Offset {
    match testimony(evidence, ListAge::Unknown) {
        Testimony::Agreed(file) => file.marks.touched,
        Testimony::Lost => Offset::MAX,
        Testimony::None => Offset::ZERO,
    }
}

pub(super) fn judge(
    evidence: &Evidence,
    age: ListAge,
    shows_compaction: bool,
    log_end_offset: Offset,
) -> Marks {
    match (testimony(evidence, age), shows_compaction) {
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
