//! Kafka's rule for topic names, which become part of file paths and metric names (guarantee
//! `malformed-input-rejected`).

/// Why a topic name is illegal. The text is shown to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicNameError {
    /// The name has no characters.
    #[error("the topic name is empty")]
    Empty,
    /// The name would refer to a directory or its parent.
    #[error("the topic name is \".\" or \"..\"")]
    Dots,
    /// The name has more than 249 bytes.
    #[error("the topic name is longer than 249 characters")]
    TooLong,
    /// The name has a character that Kafka does not allow.
    #[error("the topic name has characters other than ASCII alphanumerics, '.', '_' and '-'")]
    IllegalCharacter,
}

/// Checks that `name` is a legal topic name.
///
/// # Errors
/// The name is empty, reserved or too long, or has an illegal character.
pub fn validate_topic_name(name: &str) -> Result<(), TopicNameError> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    match name {
        "" => Err(TopicNameError::Empty),
        "." | ".." => Err(TopicNameError::Dots),
        _ if name.len() > 249 => Err(TopicNameError::TooLong),
        _ if !name.bytes().all(legal) => Err(TopicNameError::IllegalCharacter),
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
