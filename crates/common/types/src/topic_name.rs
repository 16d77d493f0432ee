//! Kafka's rule for topic names, which become part of file paths and metric names.

/// Checks that `name` is a legal topic name.
///
/// # Errors
/// Returns a message for the client that says why the name is illegal.
pub fn validate_topic_name(name: &str) -> Result<(), &'static str> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    match name {
        "" => Err("the topic name is empty"),
        "." | ".." => Err("the topic name is \".\" or \"..\""),
        _ if name.len() > 249 => Err("the topic name is longer than 249 characters"),
        _ if !name.bytes().all(legal) => {
            Err("the topic name has characters other than ASCII alphanumerics, '.', '_' and '-'")
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafkas_rule() {
        for name in [
            "a",
            "...",
            "__consumer_offsets",
            "A-1.b_2",
            &"x".repeat(249),
        ] {
            assert_eq!(validate_topic_name(name), Ok(()), "{name:?}");
        }
        for name in [
            "",
            ".",
            "..",
            "../x",
            "a/b",
            "a b",
            "é",
            "a\0",
            &"x".repeat(250),
        ] {
            assert!(validate_topic_name(name).is_err(), "{name:?}");
        }
    }
}
