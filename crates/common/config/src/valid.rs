//! Constraints on config values, from the `valid` column of the key tables.

use crate::{offset_reset::OffsetReset, text::split_list};

/// A constraint on a config value that already has the correct type.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Valid {
    Any,
    /// An inclusive range, plus an optional special value such as -1.
    Range {
        min: f64,
        max: Option<f64>,
        or: Option<f64>,
    },
    /// One of `items`, compared case-insensitively if `any_case` is set.
    OneOf {
        items: Vec<&'static str>,
        any_case: bool,
    },
    /// A list whose items all come from this set.
    SomeOf(Vec<&'static str>),
    NotEmpty,
    /// `partition:broker` pairs, or `*`.
    ThrottledReplicas,
    OffsetReset,
}

/// Why a value does not have its key's type, or violates its constraint.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum ValueError {
    #[error("not of type {expected}")]
    WrongType { expected: &'static str },
    #[error("not a number")]
    NotANumber,
    #[error("less than {min}")]
    TooSmall { min: f64 },
    #[error("more than {max}")]
    TooLarge { max: f64 },
    #[error("not a known value")]
    Unknown,
    #[error("{0:?} is not a known value")]
    UnknownItem(String),
    #[error("must not be empty")]
    Empty,
    #[error("expected * or a list of partition:broker")]
    MalformedReplicas,
}

impl Valid {
    /// Parses a constraint such as `1..17`, `1..9 or -1`, `one of: a|b`, `some of: a|b` or `not
    /// empty`.
    pub(crate) fn parse(text: &'static str) -> Option<Valid> {
        if text.is_empty() {
            return Some(Valid::Any);
        }
        if text.contains("by_duration:") {
            return Some(Valid::OffsetReset);
        }
        if text == "not empty" {
            return Some(Valid::NotEmpty);
        }
        if text == "throttled replicas" {
            return Some(Valid::ThrottledReplicas);
        }
        if let Some(items) = text.strip_prefix("one of: ") {
            return Some(Valid::OneOf {
                items: items.split('|').collect(),
                any_case: false,
            });
        }
        if let Some(items) = text.strip_prefix("any case: ") {
            return Some(Valid::OneOf {
                items: items.split('|').collect(),
                any_case: true,
            });
        }
        if let Some(items) = text.strip_prefix("some of: ") {
            return Some(Valid::SomeOf(items.split('|').collect()));
        }
        let (range, or) = match text.split_once(" or ") {
            Some((range, or)) => (range, Some(or.parse().ok()?)),
            None => (text, None),
        };
        let (min, max) = range.split_once("..")?;
        let max = if max.is_empty() {
            None
        } else {
            Some(max.parse().ok()?)
        };
        Some(Valid::Range {
            min: min.parse().ok()?,
            max,
            or,
        })
    }

    /// Checks a value against the constraint.
    pub(crate) fn check(&self, value: &str) -> Result<(), ValueError> {
        match self {
            Valid::Any => Ok(()),
            Valid::Range { min, max, or } => {
                // Comparing as floats is safe: all range bounds are small enough to be exact, so
                // rounding a value near 2^63 cannot move it across a bound.
                let number: f64 = value.parse().map_err(|_| ValueError::NotANumber)?;
                if *or == Some(number) {
                    Ok(())
                } else if number < *min {
                    Err(ValueError::TooSmall { min: *min })
                } else if let Some(max) = max.filter(|max| number > *max) {
                    Err(ValueError::TooLarge { max })
                } else {
                    Ok(())
                }
            }
            Valid::OneOf { items, any_case } => {
                let found = items
                    .iter()
                    .any(|item| *item == value || (*any_case && item.eq_ignore_ascii_case(value)));
                if found {
                    Ok(())
                } else {
                    Err(ValueError::Unknown)
                }
            }
            Valid::SomeOf(items) => match split_list(value).find(|item| !items.contains(item)) {
                Some(item) => Err(ValueError::UnknownItem(item.to_owned())),
                None => Ok(()),
            },
            Valid::NotEmpty if value.is_empty() => Err(ValueError::Empty),
            Valid::NotEmpty => Ok(()),
            Valid::OffsetReset => OffsetReset::parse(value)
                .map(drop)
                .ok_or(ValueError::Unknown),
            Valid::ThrottledReplicas => {
                let number = |text: &str| text.parse::<u32>().is_ok();
                let pair = |item: &str| {
                    item.split_once(':')
                        .is_some_and(|(p, b)| number(p) && number(b))
                };
                if value == "*" || split_list(value).all(pair) {
                    Ok(())
                } else {
                    Err(ValueError::MalformedReplicas)
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_include_their_bounds_and_special_value() {
        let valid = Valid::parse("1..9 or -1").unwrap();
        for good in ["1", "9", "-1"] {
            assert_eq!(valid.check(good), Ok(()), "{good}");
        }
        for bad in ["0", "10", "-2"] {
            assert!(valid.check(bad).is_err(), "{bad}");
        }
        let open = Valid::parse("-2..").unwrap();
        assert_eq!(open.check("9223372036854775807"), Ok(()));
        assert!(open.check("-3").is_err());
    }

    #[test]
    fn the_error_for_a_list_value_names_the_invalid_element() {
        let valid = Valid::parse("some of: compact|delete").unwrap();
        assert_eq!(valid.check("compact, delete"), Ok(()));
        assert!(
            valid
                .check("compact,purge")
                .unwrap_err()
                .to_string()
                .contains("purge")
        );
    }

    #[test]
    fn throttled_replicas_are_pairs_or_all() {
        let valid = Valid::ThrottledReplicas;
        for good in ["", "*", "0:1,1:2"] {
            assert_eq!(valid.check(good), Ok(()), "{good}");
        }
        assert!(valid.check("0-1").is_err());
    }
}
