//! Subject names. `:.dev:orders-value` is the subject `orders-value` in the context `.dev`.
//!
//! Internally a context is its prefix, such as `:.dev:`, and the default context is the empty
//! string.

use crate::error::{Code, Result};

pub(crate) const NAME_BYTES_MAX: usize = 1024;

/// Returns the topic whose ACLs govern a subject: its name without context, `-key` or `-value`.
pub fn topic_of(subject: &str) -> &str {
    let (_, name) = split(subject);
    name.strip_suffix("-value")
        .or_else(|| name.strip_suffix("-key"))
        .unwrap_or(name)
}

/// Splits a subject into its context prefix and its name.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    subject.split_at(end.map_or(0, |at| at + 3))
}

pub(crate) fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// Returns the stored name of `subject`: with the prefix of `context`, unless `subject` names a
/// context itself.
pub(crate) fn qualify(context: &str, subject: &str) -> String {
    match split(subject) {
        ("", name) => format!("{context}{name}"),
        (":.:", name) => name.to_owned(),
        _ => subject.to_owned(),
    }
}

/// Converts a context name such as `.dev` to its prefix.
pub(crate) fn context_prefix(name: &str) -> String {
    match name.trim_matches(':').trim_start_matches('.') {
        "" => String::new(),
        name => format!(":.{name}:"),
    }
}

/// Returns the name of a subject's context, such as `.dev`, or `.` for the default.
pub(crate) fn context_name(subject: &str) -> &str {
    match context_of(subject) {
        "" => ".",
        prefix => prefix.trim_matches(':'),
    }
}

/// Checks the stored name of a subject or context that is about to be written.
pub(crate) fn check(subject: &str) -> Result<()> {
    if subject.len() > NAME_BYTES_MAX
        || subject.contains(char::is_control)
        || context_of(subject) == ":.:"
    {
        return Err(Code::InvalidSubject.with(format!(
            "A subject has at most {NAME_BYTES_MAX} bytes, one context and no control characters."
        )));
    }
    Ok(())
}
