//! Parses durations.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// The error for a string that [`parse_duration`] does not accept.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a duration: use a number with ms, s, m, h, d or w, such as 90s")]
pub struct DurationError(String);

/// Parses a duration such as `90s`, `1h30m`, `2.5s` or `7d`, or ISO 8601 such as `PT1H30M`. A day
/// has 24 hours.
///
/// # Errors
/// The text is in neither form, is negative, or has months or years, whose lengths vary.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let parse = || {
        let span: Span = text.trim().parse().ok()?;
        let duration = span.to_duration(SpanRelativeTo::days_are_24_hours());
        Duration::try_from(duration.ok()?).ok()
    };
    // `10:30:00` is more likely a time of day, and some options take both times and durations.
    parse()
        .filter(|_| !text.contains(':'))
        .ok_or_else(|| DurationError(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_sums_of_numbers_with_units() {
        for (text, millis) in [
            ("0s", 0),
            ("90s", 90_000),
            ("1h30m", 5_400_000),
            (" 1h 30 min ", 5_400_000),
            ("500ms", 500),
            ("2.5s", 2500),
            ("2w", 1_209_600_000),
            ("36500d", 3_153_600_000_000),
            ("PT1H30M", 5_400_000),
            ("P7D", 604_800_000),
            ("p1dt1s", 86_401_000),
        ] {
            let expected = Duration::from_millis(millis);
            assert_eq!(parse_duration(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_negative_durations_are_refused() {
        for text in [
            "",
            "5",
            "s",
            "-5s",
            "1y",
            "1mo",
            "1M",
            "P1M",
            "P",
            "PT",
            "PT5",
            "P5H",
            "1h 5",
            "10:30:00",
            "99999999999999999w",
        ] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
