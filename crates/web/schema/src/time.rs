//! ISO 8601 dates and times, as distances from 1970-01-01T00:00:00.
//!
//! The arithmetic uses civil times, because jiff's `Timestamp` ends before 9999-12-31, which
//! databases use for "never".

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The parts that a text must have.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Notation {
    Date,
    /// A date and an optional time, without an offset.
    Local,
    /// A date, a time and an offset.
    Instant,
}

impl Notation {
    pub(crate) fn parse(self, text: &str) -> Option<SignedDuration> {
        // jiff reads a leap second as the second before it.
        let pieces = Pieces::parse(text).ok().filter(|_| !text.contains(":60"))?;
        let is_zoned = pieces.offset().is_some() || pieces.time_zone_annotation().is_some();
        let offset = match self {
            Self::Date if !is_zoned && pieces.time().is_none() => 0,
            Self::Local if !is_zoned => 0,
            Self::Instant => pieces.to_numeric_offset()?.seconds(),
            Self::Date | Self::Local => return None,
        };
        let civil = DateTime::from_parts(pieces.date(), pieces.time().unwrap_or(Time::MIN));
        Some(civil.duration_since(EPOCH) - SignedDuration::from_secs(offset.into()))
    }

    pub(crate) fn example(self) -> &'static str {
        match self {
            Self::Date => "2026-01-31",
            Self::Local => "2026-01-31T12:00:00",
            Self::Instant => "2026-01-31T12:00:00Z",
        }
    }
}

/// The date and time in UTC, if its year is from 1 to 9999.
pub(crate) fn civil(seconds: i64) -> Option<DateTime> {
    let civil = EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok()?;
    (civil.year() > 0).then_some(civil)
}
