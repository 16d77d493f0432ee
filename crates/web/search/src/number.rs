//! Compares decimal numbers exactly. A double would confuse 64-bit ids that are above 2^53.

use std::cmp::Ordering;

/// A decimal number, normalized to `0.DIGITS * 10^exponent`, so that `800` equals `8.0e2`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Number {
    /// How the number compares with zero.
    sign: Ordering,
    exponent: i64,
    /// The significant digits, without leading or trailing zeros. Empty for zero.
    digits: String,
}

impl Number {
    /// Parses text such as `-40.58` or `1.0E7`. `NaN` and infinities are not numbers.
    pub(crate) fn parse(text: &str) -> Option<Number> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent: i32 = exponent.parse().ok()?;
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = format!("{whole}{fraction}");
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = digits.trim_start_matches('0');
        if digits.is_empty() {
            return Some(Number {
                sign: Ordering::Equal,
                exponent: 0,
                digits: String::new(),
            });
        }
        let shift = i64::try_from(digits.len()).ok()? - i64::try_from(fraction.len()).ok()?;
        let is_negative = text.starts_with('-');
        Some(Number {
            sign: if is_negative {
                Ordering::Less
            } else {
                Ordering::Greater
            },
            exponent: i64::from(exponent) + shift,
            digits: digits.trim_end_matches('0').to_owned(),
        })
    }

    pub(crate) fn compare(&self, other: &Number) -> Ordering {
        let by_exponent = self.exponent.cmp(&other.exponent);
        let mut by_magnitude = by_exponent.then_with(|| self.digits.cmp(&other.digits));
        if self.sign == Ordering::Less {
            by_magnitude = by_magnitude.reverse();
        }
        self.sign.cmp(&other.sign).then(by_magnitude)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_compare_exactly_in_any_notation() {
        let ascending = [
            "-1e3",
            "-40.58",
            "-0.05",
            "0",
            "0.05",
            "0.5",
            "9",
            "800",
            "800.01",
            "9007199254740992.0",
            "9007199254740993",
            "1e400",
        ];
        let numbers = ascending.map(|text| Number::parse(text).unwrap());
        for (i, left) in numbers.iter().enumerate() {
            for (j, right) in numbers.iter().enumerate() {
                assert_eq!(left.compare(right), i.cmp(&j), "{left:?} {right:?}");
            }
        }
        assert_eq!(Number::parse("800"), Number::parse("8.0E+2"));
        assert_eq!(Number::parse("-0.0"), Number::parse("0"));
    }

    #[test]
    fn text_that_is_not_a_finite_decimal_number_is_rejected() {
        for text in [
            "", "-", ".", "NaN", "inf", "1e", "e1", "1.2.3", "1,5", "0x10", "--1",
        ] {
            assert_eq!(Number::parse(text), None, "{text}");
        }
    }
}
