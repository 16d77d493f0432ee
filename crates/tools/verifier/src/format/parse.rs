//! Parses the [`Header`] and [`Line`]s of a history, with errors that name the invalid field.

use serde::Deserialize;

use super::{Header, Line};

/// An error for a history line that violates the format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {field}: {message}")]
pub struct FormatError {
    /// The 1-based line number.
    pub line: u64,
    /// The path of the field, such as `sends[0].offset`.
    pub field: String,
    /// The reason why the field is invalid.
    pub message: String,
}

impl FormatError {
    pub(crate) fn new(line: u64, field: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            line,
            field: field.into(),
            message: message.into(),
        }
    }
}

/// Parses the first line of a history file.
///
/// # Errors
/// The text is not JSON, or a field of the header is missing or invalid.
pub fn parse_header(text: &[u8]) -> Result<Header, FormatError> {
    serde_json::from_slice(text).map_err(|_| explain::<Header>(text, 1))
}

/// Parses the event at line `number`. Use [`Line::stage`] to validate its fields.
///
/// # Errors
/// The text is not JSON, or does not have the field names and types of a history line.
pub fn parse_line(text: &[u8], number: u64) -> Result<Line<'_>, FormatError> {
    serde_json::from_slice(text).map_err(|_| explain::<Line<'_>>(text, number))
}

/// Parses an invalid line again with path tracking, to find the field that caused the error.
fn explain<'a, T: Deserialize<'a>>(text: &'a [u8], line: u64) -> FormatError {
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let found = serde_path_to_error::deserialize::<_, T>(&mut deserializer);
    let (path, message) = match found {
        Err(error) => (error.path().to_string(), error.into_inner().to_string()),
        Ok(_) => (
            String::from("."),
            String::from("more text follows the object"),
        ),
    };
    // Drop serde's line number, which is relative to this one line.
    let message = match message.rsplit_once(" at line ") {
        Some((message, column)) => match column.split_once(" column ") {
            Some((_, column)) => format!("{message} (column {column})"),
            None => message.to_owned(),
        },
        None => message,
    };
    let field = match path.as_str() {
        "." | "?" => missing_field(&message)
            .unwrap_or("the whole line")
            .to_owned(),
        _ => path,
    };
    FormatError::new(line, field, message)
}

/// Extracts the name of a missing or unknown field from serde's error message.
fn missing_field(message: &str) -> Option<&str> {
    let named = message
        .strip_prefix("missing field `")
        .or_else(|| message.strip_prefix("unknown field `"))?;
    named.split('`').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        match parse_line(text.as_bytes(), 7) {
            Ok(line) => line
                .stage(7)
                .expect_err("the line is malformed")
                .to_string(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_parse_error_names_the_line_and_the_field() {
        for (text, expected) in [
            ("", "line 7: the whole line: "),
            ("[]", "line 7: the whole line: invalid length"),
            ("{\"time\":1", "line 7: "),
            (
                r#"{"time":-1}"#,
                "line 7: time: invalid value: integer `-1`",
            ),
            (r#"{"time":1}"#, "line 7: process: missing field"),
            (r#"{"time":1,"when":2}"#, "line 7: when: unknown field"),
            (
                r#"{"time":1,"process":"p","kind":"done"}"#,
                "line 7: kind: unknown variant `done`",
            ),
            (
                r#"{"time":1,"process":"p","kind":"invoke","op":"send","id":1}"#,
                "line 7: sends: missing: `send` of kind `invoke` needs it",
            ),
            (
                r#"{"time":1,"process":"p","kind":"invoke","op":"poll"}"#,
                "line 7: id: `poll` needs an id",
            ),
            (
                r#"{"time":1,"process":"p","kind":"ok","op":"seek","partitions":[]}"#,
                "line 7: kind: `seek` is one line of kind `info`",
            ),
            (
                r#"{"time":1,"process":"p","kind":"invoke","op":"poll","id":1,"group":"g"}"#,
                "line 7: group: `poll` of kind `invoke` does not allow it",
            ),
            (
                r#"{"time":1,"process":"p","kind":"ok","op":"poll","id":1,"polls":[{"topic":"t","partition":0,"records":[[1,"a"],[2,true]]}]}"#,
                "line 7: polls[0].records[1]",
            ),
            (
                r#"{"time":1,"process":"p","kind":"ok","op":"poll","id":1,"polls":[{"topic":"t","partition":0,"records":[[1,"a",2,3]]}]}"#,
                "line 7: polls[0].records[0]",
            ),
        ] {
            let message = error(text);
            assert!(message.starts_with(expected), "{text}: {message}");
        }
    }

    #[test]
    fn an_unknown_header_version_is_rejected() {
        let text = br#"{"history":2,"run":"r","faults":[],"wanted":[]}"#;
        let message = parse_header(text)
            .expect_err("version 2 is not known")
            .to_string();
        assert!(
            message.starts_with("line 1: history: version 2"),
            "{message}"
        );
    }
}
