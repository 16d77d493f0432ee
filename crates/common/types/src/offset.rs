//! A position in a partition's log.
//!
//! Offsets and epochs are signed, as in Kafka's protocol and log format. The constructors refuse or
//! clamp negative numbers, and "none" is an `Option`. Unsigned integers would need a checked cast
//! for every batch header, index entry and message field.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The position of a record in a partition's log; never negative.
///
/// It is signed, as on the wire and on disk, to avoid casts.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Offset(i64);

impl Offset {
    /// The first offset of an empty log.
    pub const ZERO: Offset = Offset(0);
    /// No record has this offset.
    pub const MAX: Offset = Offset(i64::MAX);

    /// Creates an offset. Returns `None` for a negative number, which is a sentinel on the wire.
    pub const fn new(value: i64) -> Option<Offset> {
        if value < 0 { None } else { Some(Offset(value)) }
    }

    /// Creates an offset, clamping a negative number to zero.
    pub const fn saturating(value: i64) -> Offset {
        Offset(if value < 0 { 0 } else { value })
    }

    /// Returns the offset as the integer used on the wire.
    pub const fn get(self) -> i64 {
        self.0
    }

    /// Returns the offset `count` records later, saturating instead of overflowing.
    #[must_use]
    pub const fn plus(self, count: i64) -> Offset {
        Offset::saturating(self.0.saturating_add(count))
    }

    /// Returns the next offset.
    #[must_use]
    pub const fn next(self) -> Offset {
        self.plus(1)
    }

    /// Returns this offset minus `earlier`, which may be negative.
    pub const fn since(self, earlier: Offset) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_never_negative() {
        assert_eq!(Offset::new(-1), None);
        assert_eq!(Offset::saturating(-5), Offset::ZERO);
        assert_eq!(Offset::ZERO.plus(-3), Offset::ZERO);
        assert_eq!(Offset::saturating(i64::MAX).next().get(), i64::MAX);
    }

    #[test]
    fn the_distance_between_two_offsets_can_be_negative() {
        let a = Offset::saturating(3);
        let b = Offset::saturating(10);
        assert_eq!(b.since(a), 7);
        assert_eq!(a.since(b), -7);
    }
}
