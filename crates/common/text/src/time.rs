//! Parses and formats points in time, as milliseconds since 1970.

use std::ops::Range;

use jiff::{Timestamp, fmt::temporal::Pieces, tz::Offset};

/// The numbers that are taken for milliseconds: March 1973 to the year 5138. The range spans a
/// factor of 1000, so a number is in it in at most one unit.
const PLAUSIBLE_MS: Range<i64> = 100_000_000_000..100_000_000_000_000;

/// Why [`parse_time`] does not accept a string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    #[error(
        "{0:?} is not a time: use 2026-01-31T10:00:00Z, 2026-01-31 10:00 (UTC), 2026-01-31 or \
         milliseconds since 1970"
    )]
    Invalid(String),
    #[error(
        "{number} looks like {unit}, but a number means milliseconds since 1970: use {millis} or {}",
        show_time(*millis)
    )]
    WrongUnit {
        number: i64,
        unit: &'static str,
        millis: i64,
    },
    #[error(
        "a number means milliseconds since 1970, so {0} would be {time}: write a date such as \
         2026-01-31",
        time = show_time(*.0)
    )]
    TooSmall(i64),
    #[error(
        "{0} looks like a date, but as milliseconds since 1970 it is {time}: write a date such as \
         2026-01-31 10:00",
        time = show_time(*.0)
    )]
    CompactDate(i64),
}

/// Parses an ISO 8601 date with an optional time and offset, or milliseconds since 1970. The
/// default zone is UTC. A date before 1970 gives a negative number.
///
/// # Errors
/// The text is in neither form, or is a number that was probably not meant as milliseconds. `0` is
/// accepted, because it is the same time in every unit.
pub fn parse_time(text: &str) -> Result<i64, TimeError> {
    let text = text.trim();
    let invalid = || TimeError::Invalid(text.to_owned());
    match text.parse::<i64>() {
        Ok(number) if is_compact_date(text) => Err(TimeError::CompactDate(number)),
        Ok(number) if number == 0 || PLAUSIBLE_MS.contains(&number) => Ok(number),
        Ok(number) => Err(misread(number).unwrap_or_else(invalid)),
        Err(_) => parse_date_time(text).ok_or_else(invalid),
    }
}

/// Formats a time as RFC 3339 in UTC, or as a plain number if it is outside the calendar.
pub fn show_time(millis: i64) -> String {
    match Timestamp::from_millisecond(millis) {
        Ok(time) => format!("{time:.3}"),
        Err(_) => millis.to_string(),
    }
}

/// Returns whether a number could be `202601311000` or `20260131100000`. As milliseconds, such
/// numbers are in 1976 or around 2600.
fn is_compact_date(digits: &str) -> bool {
    matches!(digits.len(), 12 | 14) && (digits.starts_with("19") || digits.starts_with("20"))
}

fn misread(number: i64) -> Option<TimeError> {
    let units = [
        ("seconds", number.saturating_mul(1000)),
        ("microseconds", number / 1000),
        ("nanoseconds", number / 1_000_000),
    ];
    let likely = units.into_iter().find(|(_, ms)| PLAUSIBLE_MS.contains(ms));
    match likely {
        Some((unit, millis)) => Some(TimeError::WrongUnit {
            number,
            unit,
            millis,
        }),
        None => (number > 0).then_some(TimeError::TooSmall(number)),
    }
}

fn parse_date_time(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text.strip_suffix(" UTC").unwrap_or(text)).ok()?;
    let offset = match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
        (Some(offset), _) => offset,
        (None, None) => Offset::UTC,
        // The binary has no database of named zones.
        (None, Some(_)) => return None,
    };
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    // The last day of 9999, a common way to say "never", is outside the range of `Timestamp`.
    let since_1970 = local.duration_since(jiff::civil::date(1970, 1, 1).into());
    let millis = i64::try_from(since_1970.as_millis()).ok()?;
    Some(millis - i64::from(offset.seconds()) * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_default_to_utc() {
        for same in [
            "1700000000000",
            "2023-11-14T22:13:20Z",
            "2023-11-14T22:13:20",
            "2023-11-14T22:13:20.000",
            " 2023-11-14 22:13:20 ",
            "2023-11-14 22:13:20.000 UTC",
            "2023-11-15T00:13:20+02:00",
            "2023-11-15T06:13:20.000+0800",
            "2023-11-15T06:13:20.000+08",
            "2023-11-14T23:13:20+01:00[Europe/Paris]",
        ] {
            assert_eq!(parse_time(same), Ok(1_700_000_000_000), "{same}");
        }
        assert_eq!(parse_time("0"), Ok(0));
        assert_eq!(parse_time("1970-01-02"), Ok(86_400_000));
        assert_eq!(parse_time("1970-01-01 00:01"), Ok(60_000));
        assert_eq!(parse_time("9999-12-31T23:59:59Z"), Ok(253_402_300_799_000));
        for invalid in [
            "",
            "-1",
            "yesterday",
            "01/02/2024",
            "1700000000.5",
            "2023-13-01",
            "2023-11-14T25:00:00",
            "2023-11-14T23:13:20[Europe/Paris]",
        ] {
            assert_eq!(parse_time(invalid), Err(TimeError::Invalid(invalid.into())));
        }
    }

    #[test]
    fn a_number_in_another_unit_is_refused_with_that_unit() {
        for (text, unit) in [
            ("1700000000", "seconds"),
            ("1700000000000000", "microseconds"),
            ("1700000000000000000", "nanoseconds"),
        ] {
            let expected = format!(
                "{text} looks like {unit}, but a number means milliseconds since 1970: \
                 use 1700000000000 or 2023-11-14T22:13:20.000Z"
            );
            assert_eq!(parse_time(text).unwrap_err().to_string(), expected);
        }
        assert_eq!(parse_time("2026"), Err(TimeError::TooSmall(2026)));
        assert_eq!(parse_time("20260131"), Err(TimeError::TooSmall(20_260_131)));
        for date in [202_601_311_000, 20_260_131_100_000] {
            let parsed = parse_time(&date.to_string());
            assert_eq!(parsed, Err(TimeError::CompactDate(date)));
        }
    }

    #[test]
    fn formatted_times_round_trip() {
        assert_eq!(show_time(1_700_000_000_123), "2023-11-14T22:13:20.123Z");
        for millis in [-1, 0, 1000, 1_700_000_000_123] {
            assert_eq!(parse_time(&show_time(millis)), Ok(millis));
        }
        assert_eq!(show_time(i64::MAX), i64::MAX.to_string());
    }
}
