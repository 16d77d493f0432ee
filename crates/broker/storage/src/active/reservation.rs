//! Reserves disk space for a segment's in-memory tail, so that a full disk still fails an append
//! before it is acknowledged (guarantee `full-disk-tolerance`).

use std::ops::Range;
use std::sync::Arc;

use super::preallocation::Preallocation;
use crate::dir_state::DirState;
use crate::files::File;

/// Each reservation is an eighth of the segment's current size, within these bounds. Small
/// reservations would fragment a large file.
const STEP_BYTES_MIN: u64 = 256 << 10;
const STEP_BYTES_MAX: u64 = 4 << 20;

/// The disk space that is reserved beyond the end of an active segment.
#[derive(Debug, Default)]
pub(super) enum Reservation {
    #[default]
    None,
    /// No write below `end` can fail for lack of space.
    Held { end: u64, _charge: Preallocation },
    /// The last attempt to reserve space failed. The next attempt waits until the segment has grown
    /// beyond `until`.
    Refused { until: u64 },
}

impl Reservation {
    /// Returns whether disk space is reserved for the byte `range`. Tries to reserve it if needed,
    /// unless a recent attempt has failed.
    #[inline]
    pub(super) fn cover(
        &mut self,
        state: &Arc<DirState>,
        file: &dyn File,
        range: Range<u64>,
        segment_bytes: u64,
    ) -> bool {
        match *self {
            Reservation::Held { end, .. } if range.end <= end => return true,
            Reservation::Refused { until } if range.end <= until => return false,
            Reservation::None | Reservation::Held { .. } | Reservation::Refused { .. } => {}
        }
        let step = (range.start / 8).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let end = (range.start + step).min(segment_bytes).max(range.end);
        *self = Reservation::Refused { until: end };
        let charge = Preallocation::charge(state, end - range.start);
        let Some(_charge) = charge.filter(|_| file.reserve(range.start..end).is_ok()) else {
            return false;
        };
        *self = Reservation::Held { end, _charge };
        true
    }

    /// Forgets the reservation, because the file is truncated. Returns whether it held any space.
    pub(super) fn end(&mut self) -> bool {
        matches!(std::mem::take(self), Reservation::Held { .. })
    }
}
