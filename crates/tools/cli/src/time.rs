//! Parses durations and timestamps in arguments, and formats timestamps for output.

use std::time::Duration;

use ottla_text::TimeError;
pub(crate) use ottla_text::show_time as show_timestamp;

/// Parses a duration such as `90s` or `PT1H30M`, which must be a whole number of milliseconds.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = ottla_text::parse_duration(text).map_err(|error| error.to_string())?;
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(format!("{text:?} is not a whole number of milliseconds"));
    }
    Ok(duration)
}

/// Parses epoch milliseconds, a date or a date-time into epoch milliseconds.
pub(crate) fn parse_timestamp(text: &str) -> Result<i64, String> {
    ottla_text::parse_time(text).map_err(|error| error.to_string())
}

/// Parses a timestamp, or a duration that is subtracted from the current time. The result is not
/// negative, because negative timestamps have special meanings in ListOffsets.
pub(crate) fn parse_timestamp_or_age(text: &str) -> Result<i64, String> {
    let timestamp = match (ottla_text::parse_time(text), parse_duration(text)) {
        (Ok(timestamp), _) => timestamp,
        (Err(_), Ok(ago)) => {
            let ago = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
            crate::clock::wall_clock_ms().saturating_sub(ago)
        }
        (Err(error @ TimeError::Invalid(_)), Err(_)) => {
            return Err(format!(
                "{error}, or a duration such as 2h for two hours ago"
            ));
        }
        (Err(error), Err(_)) => return Err(error.to_string()),
    };
    Ok(timestamp.max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_not_rounded_to_milliseconds() {
        assert_eq!(parse_duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert!(parse_duration("500us").is_err());
    }

    #[test]
    fn an_age_argument_is_subtracted_from_the_current_time() {
        let now = crate::clock::wall_clock_ms();
        let hour_ago = parse_timestamp_or_age("1h").unwrap();
        assert!((now - 3_600_000 - hour_ago).abs() < 60_000);
        assert_eq!(parse_timestamp_or_age("1969-12-31T23:59:59.999Z"), Ok(0));
        for invalid in ["whenever", "10:30:00", "1700000000"] {
            assert!(parse_timestamp_or_age(invalid).is_err(), "{invalid}");
        }
    }
}
