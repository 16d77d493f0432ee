//! Text helpers: escaping, base64, separators and byte sizes.

use base64::{Engine as _, engine::general_purpose::STANDARD};
pub(crate) use ottla_chaos::counted;

use crate::terminal::is_control;

/// Escapes newlines and other control characters, including those that reverse the rest of a line.
#[must_use]
pub fn one_line(text: &str) -> String {
    if !text.contains(is_control) {
        return text.to_owned();
    }
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        if is_control(character) {
            safe.extend(character.escape_default());
        } else {
            safe.push(character);
        }
    }
    safe
}

pub(crate) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(crate) fn from_base64(text: &[u8]) -> Result<Vec<u8>, String> {
    STANDARD
        .decode(text.trim_ascii())
        .map_err(|error| format!("not base64: {error}"))
}

/// Parses a separator argument, expanding the escapes `\t`, `\n`, `\r`, `\0` and `\\`.
pub(crate) fn parse_separator(text: &str) -> Result<String, String> {
    let mut parsed = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            parsed.push(character);
            continue;
        }
        match characters.next() {
            Some('t') => parsed.push('\t'),
            Some('n') => parsed.push('\n'),
            Some('r') => parsed.push('\r'),
            Some('0') => parsed.push('\0'),
            Some('\\') => parsed.push('\\'),
            other => {
                let other = other.map(String::from).unwrap_or_default();
                return Err(format!(
                    "unknown escape \\{other}: use \\t, \\n, \\r, \\0 or \\\\"
                ));
            }
        }
    }
    if parsed.is_empty() {
        return Err("a separator must not be empty".to_owned());
    }
    Ok(parsed)
}

/// Formats a byte count with a binary unit, such as `1.5 KiB`.
pub(crate) fn show_bytes(bytes: u64) -> String {
    const UNITS: &[(&str, u64)] = &[
        ("TiB", 1 << 40),
        ("GiB", 1 << 30),
        ("MiB", 1 << 20),
        ("KiB", 1 << 10),
    ];
    for (unit, size) in UNITS {
        if bytes >= *size {
            let tenths = u128::from(bytes) * 10 / u128::from(*size);
            return format!("{}.{} {unit}", tenths / 10, tenths % 10);
        }
    }
    format!("{bytes} B")
}

/// Formats a broker's state with its flags, such as `up, maintenance`.
pub(crate) fn show_state(state: &str, flags: &[String]) -> String {
    flags
        .iter()
        .fold(state.to_owned(), |text, flag| format!("{text}, {flag}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_may_be_escaped() {
        assert_eq!(parse_separator("\\t"), Ok("\t".to_owned()));
        assert_eq!(parse_separator("a\\\\b"), Ok("a\\b".to_owned()));
        for invalid in ["", "\\", "\\x"] {
            assert!(parse_separator(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn sizes_are_rounded_down_to_tenths() {
        assert_eq!(show_bytes(0), "0 B");
        assert_eq!(show_bytes(1536), "1.5 KiB");
        assert_eq!(show_bytes(u64::MAX), "16777215.9 TiB");
    }

    #[test]
    fn base64_input_may_end_in_a_newline() {
        assert_eq!(from_base64(b"AP8=\r\n"), Ok(vec![0, 255]));
        assert!(from_base64(b"A?").is_err());
        assert_eq!(to_base64(&[0, 255]), "AP8=");
    }
}
