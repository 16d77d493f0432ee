//! Finds the lines of a node's log that a report quotes.

const ERRORS_QUOTED: usize = 3;

pub(super) fn is_panic(line: &str) -> bool {
    line.contains("panicked at")
}

/// Describes an exit by its `status` and the last errors among `lines`.
pub(super) fn describe_exit(status: &str, lines: impl Iterator<Item = String>) -> String {
    let mut errors = Vec::new();
    let mut is_exit_message = false;
    for line in lines {
        // The message that a node prints as it exits can have several lines, none with a timestamp.
        is_exit_message = line.starts_with("ottla: ")
            || is_exit_message && !line.starts_with(|first: char| first.is_ascii_digit());
        if is_exit_message || line.contains(" ERROR ") || line.contains(r#""level":"ERROR""#) {
            errors.push(line.trim().to_owned());
            errors.drain(..errors.len().saturating_sub(ERRORS_QUOTED));
        }
    }
    errors.insert(0, status.to_owned());
    errors.join("; ")
}
