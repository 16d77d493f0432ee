//! Formats numbers, times and lists for people.

use std::fmt::Display;

use jiff::Timestamp;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::error::PageError;

const UNKNOWN: &str = "–";

/// A number to display. `None` is shown as a dash.
pub(crate) trait Figure {
    /// Returns the nearest integer.
    fn whole(&self) -> Option<i128>;

    /// Formats the exact integer with thousands separators.
    fn grouped(&self) -> String {
        let Some(number) = self.whole() else {
            return UNKNOWN.to_owned();
        };
        let mut text = number.to_string();
        let first_digit = usize::from(number < 0);
        for at in (first_digit + 1..text.len()).rev().skip(2).step_by(3) {
            text.insert(at, ',');
        }
        text
    }

    /// Formats a number of bytes, such as `1.5 MiB`.
    fn byte_size(&self) -> String {
        let units = [
            (1 << 40, "TiB"),
            (1 << 30, "GiB"),
            (1 << 20, "MiB"),
            (1 << 10, "KiB"),
        ];
        scaled(self.whole(), units, "B")
    }

    /// Formats a number of milliseconds, such as `2.5 min`.
    fn duration(&self) -> String {
        let units = [
            (86_400_000, "d"),
            (3_600_000, "h"),
            (60_000, "min"),
            (1_000, "s"),
        ];
        scaled(self.whole(), units, "ms")
    }
}

macro_rules! integer_figures {
    ($($integer:ty),*) => {$(
        impl Figure for $integer {
            fn whole(&self) -> Option<i128> {
                Some(i128::from(*self))
            }
        }
    )*};
}
integer_figures!(i32, i64, u64);

impl Figure for usize {
    fn whole(&self) -> Option<i128> {
        i128::try_from(*self).ok()
    }
}

impl Figure for f64 {
    #[allow(clippy::cast_possible_truncation, reason = "the cast saturates")]
    fn whole(&self) -> Option<i128> {
        self.is_finite().then(|| self.round() as i128)
    }
}

impl<T: Figure> Figure for Option<T> {
    fn whole(&self) -> Option<i128> {
        self.as_ref()?.whole()
    }
}

fn scaled(number: Option<i128>, units: [(i128, &str); 4], base: &str) -> String {
    let Some(number) = number else {
        return UNKNOWN.to_owned();
    };
    let fitting = units.into_iter().find(|(size, _)| number >= *size);
    let (size, unit) = fitting.unwrap_or((1, base));
    let digits = format!("{:.1}", number as f64 / size as f64);
    format!("{} {unit}", digits.trim_end_matches(".0"))
}

/// Formats Unix milliseconds as a UTC time, or as a number if they are outside the calendar.
pub(crate) fn time(ms: i64) -> String {
    match Timestamp::from_millisecond(ms) {
        Ok(time) => time.strftime("%Y-%m-%d %H:%M:%S%.3f UTC").to_string(),
        Err(_) => ms.to_string(),
    }
}

/// Joins items as in `1, 2 and 3`.
pub(crate) fn series(items: &[impl Display]) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    match items.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => items.concat(),
    }
}

/// Escapes a path segment or a query value.
pub(crate) fn url_encoded(text: &str) -> impl Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// Returns whether segment `number` of `path`, counted from 1, is `name`. A missing segment counts
/// as empty.
pub(crate) fn has_segment(path: &str, number: usize, name: &str) -> bool {
    path.split('/').nth(number).unwrap_or_default() == name.trim_start_matches('/')
}

/// Parses Unix milliseconds, RFC 3339, or a UTC date with an optional time.
pub(crate) fn parse_time(text: &str) -> Result<i64, PageError> {
    match ottla_text::parse_time(text) {
        Ok(ms @ 0..) => Ok(ms),
        Ok(_) => Err(PageError::bad_request(format!(
            "\"{text}\" is before 1970."
        ))),
        Err(error) => Err(PageError::bad_request(format!("{error}."))),
    }
}

/// Indents JSON, which may be truncated. Unlike parsing and printing, this keeps the digits of
/// numbers and the order of fields.
pub(crate) fn indent(json: &str) -> String {
    const INDENT_MAX: usize = 12;
    let mut output = String::new();
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    for character in json.chars() {
        if in_string {
            in_string = escaped || character != '"';
            escaped = !escaped && character == '\\';
        } else if character.is_whitespace() {
            continue;
        } else {
            let opened = output.ends_with(['{', '[']);
            let closes = matches!(character, '}' | ']');
            depth = (depth + usize::from(opened)).saturating_sub(closes.into());
            if (opened != closes || output.ends_with(',')) && depth <= INDENT_MAX {
                output.push('\n');
                output.push_str(&"  ".repeat(depth));
            } else if output.ends_with(':') {
                output.push(' ');
            }
            in_string = character == '"';
        }
        output.push(character);
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_integers_are_formatted_without_rounding() {
        assert_eq!(i64::MAX.grouped(), "9,223,372,036,854,775,807");
        assert_eq!(
            [0, 999, 1000, -100, -100_000].map(|n: i64| n.grouped()),
            ["0", "999", "1,000", "-100", "-100,000"]
        );
        assert_eq!(None::<i64>.grouped(), UNKNOWN);
    }

    #[test]
    fn sizes_and_durations_use_the_largest_unit() {
        assert_eq!(
            [0, 1023, 1536, 10 << 30].map(|n: i64| n.byte_size()),
            ["0 B", "1023 B", "1.5 KiB", "10 GiB"]
        );
        assert_eq!(
            [20, 90_000, 604_800_000].map(|n: i64| n.duration()),
            ["20 ms", "1.5 min", "7 d"]
        );
    }

    #[test]
    fn a_time_is_read_as_it_is_shown() {
        let shown = time(1_700_000_000_000);
        assert_eq!(shown, "2023-11-14 22:13:20.000 UTC");
        assert_eq!(parse_time(&shown).ok(), Some(1_700_000_000_000));
        assert!(parse_time("1700000000").is_err());
    }

    #[test]
    fn indenting_changes_only_white_space_outside_strings() {
        let expected = r#"{
  "z": [
    0.10000000000000000001,
    {}
  ],
  "a": "\", [\\"
}"#;
        assert_eq!(
            indent(r#"{"z":[0.10000000000000000001, { }],"a" :"\", [\\"}"#),
            expected
        );
    }
}
