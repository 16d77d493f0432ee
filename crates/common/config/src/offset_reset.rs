//! The values of `share.auto.offset.reset` (KIP-1106).

/// Where a share group starts to read a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(u64),
}

impl OffsetReset {
    pub(crate) fn parse(text: &str) -> Option<OffsetReset> {
        match text {
            "earliest" => Some(OffsetReset::Earliest),
            "latest" => Some(OffsetReset::Latest),
            _ => duration_ms(text.strip_prefix("by_duration:")?).map(OffsetReset::ByDuration),
        }
    }
}

/// Parses a non-negative ISO 8601 duration of the form `PnDTnHnMn.nS`.
fn duration_ms(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    // Java has no weeks, and fractions only of seconds.
    let is_java = text.starts_with('P')
        && !text.contains('W')
        && (text.ends_with('S') || !text.contains(['.', ',']));
    let duration = ottla_text::parse_duration(&text).ok().filter(|_| is_java)?;
    duration.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_days_hours_minutes_and_seconds() {
        assert_eq!(duration_ms("P1DT2H3M4.5S"), Some(93_784_500));
        assert_eq!(duration_ms("pt5m"), Some(300_000));
        assert_eq!(duration_ms("P2D"), Some(172_800_000));
        for text in [
            "",
            "P",
            "PT",
            "P1M",
            "P1W",
            "5m",
            "PT1D",
            "PT-1S",
            "PT1.5H",
            "PT1S2M",
            "P999999999999D",
        ] {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }
}
