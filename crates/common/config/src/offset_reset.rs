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
    let mut rest = text
        .strip_prefix('P')
        .filter(|_| !text.ends_with(['P', 'T']))?;
    let mut total: u64 = 0;
    for (unit, ms) in [
        ('D', 86_400_000),
        ('H', 3_600_000),
        ('M', 60_000),
        ('S', 1_000),
    ] {
        if unit == 'H' && !rest.is_empty() {
            rest = rest.strip_prefix('T')?;
        }
        if let Some((number, tail)) = rest.split_once(unit) {
            let fractional = number.split_once('.').filter(|_| unit == 'S');
            let (whole, fraction) = fractional.unwrap_or((number, ""));
            let nanos = format!("0{fraction:0<9}")
                .parse::<u64>()
                .ok()
                .filter(|_| fraction.len() <= 9)?;
            let whole = whole.parse::<u64>().ok()?.checked_mul(ms)?;
            total = total.checked_add(whole)?.checked_add(nanos / 1_000_000)?;
            rest = tail;
        }
    }
    rest.is_empty().then_some(total)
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
