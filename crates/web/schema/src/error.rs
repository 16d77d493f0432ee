//! Errors in schemas and payloads. Messages may quote input, so their length is bounded.

use std::fmt::{self, Display};

const MESSAGE_CHARS_MAX: usize = 400;

/// Why a schema is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The text is malformed, or refers to something that is not defined.
    #[error("{0}")]
    Invalid(String),
    /// The schema exceeds a limit on size, nesting or complexity.
    #[error("{0}")]
    TooLarge(String),
}

/// Why a payload does not match its schema.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct PayloadError {
    /// The offending field, such as `legs[2].origin`. Empty for the payload as a whole.
    pub path: String,
    pub reason: String,
}

/// The result of reading a payload. The error is boxed, which keeps results small on the validation
/// path.
pub(crate) type PayloadResult<T = ()> = Result<T, Box<PayloadError>>;

impl SchemaError {
    /// Prefixes the message with the element in which the error occurred.
    pub(crate) fn within(self, element: impl Display) -> Self {
        match self {
            Self::Invalid(reason) if reason.len() < MESSAGE_CHARS_MAX => {
                Self::Invalid(format!("{}: {reason}", abbreviate(element)))
            }
            other => other,
        }
    }
}

impl PayloadError {
    /// Prepends a field name or an `[index]` to the path.
    #[cold]
    pub(crate) fn within(mut self: Box<Self>, parent: impl Display) -> Box<Self> {
        self.path = join_path(parent, &self.path);
        self
    }
}

impl Display for PayloadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_located(formatter, &self.path, &self.reason)
    }
}

pub(crate) fn invalid(reason: impl Display) -> SchemaError {
    SchemaError::Invalid(abbreviate(reason))
}

/// Fails with [`SchemaError::Invalid`] unless `valid`.
pub(crate) fn ensure(valid: bool, reason: &str) -> Result<(), SchemaError> {
    if valid { Ok(()) } else { Err(invalid(reason)) }
}

#[cold]
pub(crate) fn mismatch(reason: impl Display) -> Box<PayloadError> {
    Box::new(PayloadError {
        path: String::new(),
        reason: abbreviate(reason),
    })
}

#[cold]
pub(crate) fn too_deep() -> Box<PayloadError> {
    mismatch("the value is nested too deeply")
}

#[cold]
pub(crate) fn too_large() -> Box<PayloadError> {
    mismatch("the value is too large to convert to JSON")
}

pub(crate) fn write_located(out: &mut fmt::Formatter<'_>, path: &str, reason: &str) -> fmt::Result {
    match path {
        "" => out.write_str(reason),
        _ => write!(out, "{path}: {reason}"),
    }
}

pub(crate) fn join_path(parent: impl Display, child: &str) -> String {
    let parent = abbreviate(parent);
    let adjacent = parent.is_empty() || child.is_empty() || child.starts_with('[');
    abbreviate(format_args!(
        "{parent}{}{child}",
        if adjacent { "" } else { "." }
    ))
}

pub(crate) fn abbreviate(text: impl Display) -> String {
    let text = text.to_string();
    match text.char_indices().nth(MESSAGE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
