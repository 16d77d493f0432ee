//! Parses durations and timestamps in arguments, and formats timestamps for output.

use std::time::Duration;

use chrono::{DateTime, NaiveDate, NaiveDateTime, SecondsFormat};

const UNITS: &[(&str, u64)] = &[
    ("ms", 1),
    ("s", 1000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("w", 604_800_000),
];

/// Parses a duration such as `90s`, `1h30m`, `7d` or `500ms`, or ISO 8601 such as `PT1H30M` or
/// `P7D`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let invalid = || {
        format!("{text:?} is not a duration: use a number with ms, s, m, h, d or w, such as 90s")
    };
    let parsed = match text.strip_prefix(['P', 'p']) {
        Some(iso) => iso_duration(iso),
        None => plain_duration(text),
    };
    parsed.map(Duration::from_millis).ok_or_else(invalid)
}

fn plain_duration(text: &str) -> Option<u64> {
    let mut rest = text.trim();
    let mut total = 0u64;
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let (number, after) = number(rest)?;
        let letters = after.find(|c: char| c.is_ascii_digit());
        let (unit, after) = after.split_at(letters.unwrap_or(after.len()));
        let (_, factor) = UNITS.iter().find(|(name, _)| *name == unit.trim())?;
        total = total.checked_add(number.checked_mul(*factor)?)?;
        rest = after;
    }
    Some(total)
}

/// Parses the part of an ISO 8601 duration after the `P` into milliseconds.
fn iso_duration(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let (days, time) = text.split_once('T').unwrap_or((text.as_str(), ""));
    if days.is_empty() && time.is_empty() {
        return None;
    }
    let days = iso_part(days, &[('W', 604_800_000), ('D', 86_400_000)])?;
    let time = iso_part(time, &[('H', 3_600_000), ('M', 60_000), ('S', 1000)])?;
    days.checked_add(time)
}

fn iso_part(mut rest: &str, units: &[(char, u64)]) -> Option<u64> {
    let mut total = 0u64;
    while !rest.is_empty() {
        let (number, after) = number(rest)?;
        let unit = after.chars().next()?;
        let (_, factor) = units.iter().find(|(name, _)| *name == unit)?;
        total = total.checked_add(number.checked_mul(*factor)?)?;
        rest = after.get(unit.len_utf8()..)?;
    }
    Some(total)
}

fn number(text: &str) -> Option<(u64, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit())?;
    let (digits, rest) = text.split_at(end);
    Some((digits.parse().ok()?, rest))
}

/// Parses epoch milliseconds, a date or a date-time into epoch milliseconds. The default time zone
/// is UTC.
pub(crate) fn parse_timestamp(text: &str) -> Result<i64, String> {
    let text = text.trim();
    if let Ok(millis) = text.parse::<i64>() {
        return if millis >= 0 {
            Ok(millis)
        } else {
            Err(format!("{text} is before 1970"))
        };
    }
    let parsed = DateTime::parse_from_rfc3339(text)
        .map(|timestamp| timestamp.timestamp_millis())
        .ok()
        .or_else(|| naive(text));
    parsed.ok_or_else(|| {
        format!(
            "{text:?} is not a timestamp: use 2026-01-31T10:00:00Z, 2026-01-31T10:00:00 (UTC), \
             2026-01-31 or milliseconds since 1970"
        )
    })
}

fn naive(text: &str) -> Option<i64> {
    const TIMES: &[&str] = &[
        "%Y-%m-%dT%H:%M:%S%.f",
        "%Y-%m-%d %H:%M:%S%.f",
        "%Y-%m-%dT%H:%M",
        "%Y-%m-%d %H:%M",
    ];
    let time = TIMES
        .iter()
        .find_map(|format| NaiveDateTime::parse_from_str(text, format).ok());
    let time = time.or_else(|| {
        let date = NaiveDate::parse_from_str(text, "%Y-%m-%d").ok()?;
        date.and_hms_opt(0, 0, 0)
    });
    Some(time?.and_utc().timestamp_millis())
}

/// Parses a timestamp, or a duration that is subtracted from the current time.
pub(crate) fn parse_timestamp_or_age(text: &str) -> Result<i64, String> {
    match parse_timestamp(text) {
        Ok(timestamp) => Ok(timestamp),
        Err(error) => match parse_duration(text) {
            Ok(ago) => {
                let ago = i64::try_from(ago.as_millis()).map_err(|_| error)?;
                Ok(crate::clock::wall_clock_ms().saturating_sub(ago).max(0))
            }
            Err(_) => Err(format!(
                "{error}, or a duration such as 2h for two hours ago"
            )),
        },
    }
}

/// Formats epoch milliseconds as RFC 3339 in UTC, or as a plain number if out of range.
pub(crate) fn show_timestamp(millis: i64) -> String {
    match DateTime::from_timestamp_millis(millis) {
        Some(timestamp) => timestamp.to_rfc3339_opts(SecondsFormat::Millis, true),
        None => millis.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_sums_of_numbers_with_units() {
        let millis = |text| parse_duration(text).map(|d| d.as_millis()).ok();
        assert_eq!(millis("90s"), Some(90_000));
        assert_eq!(millis("1h30m"), Some(5_400_000));
        assert_eq!(millis("500ms"), Some(500));
        assert_eq!(millis("2w"), Some(1_209_600_000));
        assert_eq!(millis("PT1H30M"), Some(5_400_000));
        assert_eq!(millis("P7D"), Some(604_800_000));
        assert_eq!(millis("P1DT1S"), Some(86_401_000));
        for invalid in [
            "",
            "5",
            "s",
            "-5s",
            "1y",
            "P",
            "PT",
            "PT5",
            "P5H",
            "1h 5",
            "99999999999999999w",
        ] {
            assert_eq!(millis(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn timestamps_default_to_utc() {
        assert_eq!(parse_timestamp("0"), Ok(0));
        assert_eq!(parse_timestamp("1700000000123"), Ok(1_700_000_000_123));
        for same in [
            "2023-11-14T22:13:20Z",
            "2023-11-14T22:13:20",
            "2023-11-14T22:13:20.000",
            "2023-11-14 22:13:20",
            "2023-11-15T00:13:20+02:00",
        ] {
            assert_eq!(parse_timestamp(same), Ok(1_700_000_000_000), "{same}");
        }
        assert_eq!(parse_timestamp("1970-01-02"), Ok(86_400_000));
        for invalid in ["", "-1", "yesterday", "2023-13-01", "2023-11-14T25:00:00"] {
            assert!(parse_timestamp(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn formatted_timestamps_round_trip() {
        assert_eq!(
            show_timestamp(1_700_000_000_123),
            "2023-11-14T22:13:20.123Z"
        );
        assert_eq!(
            parse_timestamp(&show_timestamp(1_700_000_000_123)),
            Ok(1_700_000_000_123)
        );
        assert_eq!(show_timestamp(i64::MAX), i64::MAX.to_string());
    }

    #[test]
    fn an_age_argument_is_subtracted_from_the_current_time() {
        let now = crate::clock::wall_clock_ms();
        let hour_ago = parse_timestamp_or_age("1h").unwrap();
        assert!((now - 3_600_000 - hour_ago).abs() < 60_000);
        assert!(parse_timestamp_or_age("whenever").is_err());
    }
}
