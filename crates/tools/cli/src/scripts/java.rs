//! Java's ways of printing, of reading properties and of matching topic names.

use std::{collections::BTreeMap, io::IsTerminal as _};

use regex::Regex;

use super::{
    error::{Error, Result},
    options::Options,
};
use crate::{failure::Exit, output::print, pattern::Pattern, text::one_line};

/// Prints a line. As in Java, a closed pipe does not stop a command before it has made its change.
pub(super) fn say(line: &str) -> Result {
    match print(&format!("{line}\n")) {
        Err(failure) if failure.exit != Exit::BrokenPipe => Err(failure.into()),
        _ => Ok(()),
    }
}

/// A column's header and minimum width.
pub(super) type Column = (&'static str, usize);

/// Returns the header and the rows as lines. The columns named in `growing` widen to their
/// longest cell; in the others, a long cell shifts the rest of its row.
pub(super) fn table(columns: &[Column], growing: &[&str], rows: &[Vec<String>]) -> String {
    // `print` would keep a line feed, with which a cell could forge a row.
    let mut rows = rows.to_vec();
    if std::io::stdout().is_terminal() {
        for cell in rows.iter_mut().flatten() {
            *cell = one_line(cell);
        }
    }
    let widths = columns.iter().enumerate().map(|(index, (name, width))| {
        let cells = rows.iter().filter(|_| growing.contains(name));
        let cells = cells.filter_map(|row| row.get(index));
        cells
            .map(|cell| cell.chars().count())
            .fold(*width, usize::max)
    });
    let widths = Vec::from_iter(widths);
    let header = Vec::from_iter(columns.iter().map(|(name, _)| (*name).to_owned()));
    let lines = [&header].into_iter().chain(&rows).map(|row| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| {
            let padding = width.saturating_sub(cell.chars().count());
            format!("{cell}{}", " ".repeat(padding))
        });
        Vec::from_iter(cells).join(" ")
    });
    Vec::from_iter(lines).join("\n")
}

/// Formats a floating-point number as `Double.toString` does, given its `{:?}` and `{:e}` forms.
pub(super) fn float(plain: String, scientific: &str) -> String {
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return plain.replace("inf", "Infinity");
    };
    if exponent
        .parse()
        .is_ok_and(|exponent: i32| (-3..7).contains(&exponent))
    {
        return plain;
    }
    let fraction = if digits.contains('.') { "" } else { ".0" };
    format!("{digits}{fraction}E{exponent}")
}

pub(super) fn double(number: f64) -> String {
    float(format!("{number:?}"), &format!("{number:e}"))
}

/// Splits as `String.split` does, which drops empty parts at the end.
pub(super) fn split(text: &str, separator: char) -> Vec<&str> {
    text.trim_end_matches(separator).split(separator).collect()
}

pub(super) fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

/// Reads the properties file of the option `file`, overridden by the values of the option `pairs`.
/// Values keep their spaces, which may be separators.
pub(super) fn properties(
    options: &Options,
    file: &str,
    pairs: &str,
) -> Result<BTreeMap<String, String>> {
    let mut properties = BTreeMap::new();
    if let Some(path) = options.value(file) {
        let invalid = |error: &dyn std::error::Error| Error::Usage(format!("{path}: {error}"));
        let text = ottla_config::read_properties_file(path).map_err(|error| invalid(&error))?;
        let parsed = ottla_config::parse_properties(&text).map_err(|error| invalid(&error))?;
        properties.extend(parsed.into_iter().map(|entry| (entry.key, entry.value)));
    }
    let pairs = options.pairs(pairs).into_iter();
    properties.extend(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
    Ok(properties)
}

/// Syntax that Java and Rust read differently: POSIX classes, set operations, possessive or stacked
/// quantifiers, look-around, most flags, and some escapes.
const DIFFERS_FROM_JAVA: &str =
    r"\[:|\[.*(--|~~).*\]|[*+?}][*+{]|[*+?}]\?\?|\(\?([^:i]|i[^:)])|\\[<>pP]";

/// Compiles a regular expression that must match a whole name.
pub(super) fn regex(text: &str) -> Result<Pattern> {
    let differs = Regex::new(DIFFERS_FROM_JAVA).is_ok_and(|differs| differs.is_match(text));
    if differs {
        return Err(Error::failed(format!(
            "{text} uses regex syntax that is not supported."
        )));
    }
    // Validate the text alone first. Once wrapped in `^(?:...)$`, a text such as `a)|(b` would
    // compile, and would match parts of names.
    Regex::new(text).map_err(|_| Error::failed(format!("{text} is an invalid regex.")))?;
    format!("/{text}/").parse().map_err(Error::failed)
}

/// Compiles the value of `--topic`, in which a comma separates alternatives.
pub(super) fn topic_filter(text: &str) -> Result<Pattern> {
    let text = text.trim().replace(',', "|").replace(' ', "");
    regex(text.trim_matches(['"', '\'']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_print_as_in_java() {
        let printed = [
            0.0,
            1024.0,
            0.001,
            0.0001,
            1e7,
            10_485_760.0,
            f64::NEG_INFINITY,
        ]
        .map(double);
        assert_eq!(
            printed,
            [
                "0.0",
                "1024.0",
                "0.001",
                "1.0E-4",
                "1.0E7",
                "1.048576E7",
                "-Infinity"
            ]
        );
    }

    #[test]
    fn a_topic_regex_never_matches_more_topics_than_in_java() {
        let filter = topic_filter("'a.c, d--e'").unwrap();
        assert!(filter.matches("abc") && filter.matches("d--e") && !filter.matches("abcd"));
        for text in [
            "*",
            ".**",
            ".*+x",
            "a)|(.*",
            "[[:alpha:]]+",
            "[a-z--b]",
            "(?U).*",
            r"\<.*",
        ] {
            assert!(topic_filter(text).is_err(), "{text}");
        }
    }
}
