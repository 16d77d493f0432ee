//! Escapes the characters that a terminal would interpret instead of showing.
//!
//! Ids, configs, schemas and records are chosen by the cluster's clients. With control characters,
//! a client could clear the operator's screen, forge output or write to the clipboard.
//!
//! Text is escaped where it is written: to standard output by `output::print`, and to standard
//! error by the macros below. A pipe or a file gets the exact bytes.

use std::{
    borrow::Cow,
    io::{self, IsTerminal},
};

/// Like `std::eprint!`, but escapes the text if standard error is a terminal.
macro_rules! eprint {
    ($($argument:tt)+) => {
        $crate::terminal::print_to_stderr(&format!($($argument)+))
    };
}

/// Like `std::eprintln!`, but escapes the text if standard error is a terminal.
macro_rules! eprintln {
    () => {
        eprint!("\n")
    };
    ($($argument:tt)+) => {
        eprint!("{}\n", format_args!($($argument)+))
    };
}

pub(crate) fn print_to_stderr(text: &str) {
    let bytes = escape_for(&io::stderr(), text.as_bytes());
    std::eprint!("{}", String::from_utf8_lossy(&bytes));
}

/// Returns what to write to `stream` for `bytes`: [`escape`] applies only to a terminal.
pub(crate) fn escape_for<'a>(stream: &impl IsTerminal, bytes: &'a [u8]) -> Cow<'a, [u8]> {
    if stream.is_terminal() {
        escape(bytes)
    } else {
        Cow::Borrowed(bytes)
    }
}

/// Returns whether `character` is a C0 or C1 control character, or reorders the text after it.
pub(crate) fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Shows control characters other than line feeds and tabs as `\r` or `\u{1b}`, and bytes that are
/// not UTF-8 as `\xff`.
pub(crate) fn escape(bytes: &[u8]) -> Cow<'_, [u8]> {
    replace_controls(bytes, |control, text| text.extend(control.escape_default()))
}

/// Writes control characters other than line feeds and tabs as `\u009b`. The result has the same JSON value.
#[must_use]
pub fn escape_json(json: &[u8]) -> Cow<'_, [u8]> {
    replace_controls(json, |control, text| match control {
        // In JSON, a bare carriage return is white space between tokens, where no escape is valid.
        '\r' => text.push(' '),
        _ => text.push_str(&format!("\\u{:04x}", u32::from(control))),
    })
}

fn replace_controls(bytes: &[u8], replace: impl Fn(char, &mut String)) -> Cow<'_, [u8]> {
    let is_replaced = |character| is_control(character) && !matches!(character, '\n' | '\t');
    if str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_replaced)) {
        return Cow::Borrowed(bytes);
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_replaced(character) {
                replace(character, &mut text);
            } else {
                text.push(character);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    Cow::Owned(text.into_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ordinary_text_is_not_copied() {
        let text = "Grüße\t世界 שלום\u{200f} 👩\u{200d}💻 \\ \"\n".as_bytes();
        assert!(matches!(escape(text), Cow::Borrowed(same) if same == text));
    }

    #[test]
    fn controls_and_invalid_bytes_become_visible() {
        let text = "a\x1b[41m\r\0\x7f\u{9b}\u{202e}é\n".as_bytes();
        assert_eq!(
            str::from_utf8(&escape(&[text, b"\x9b\xe2\x82"].concat())).unwrap(),
            "a\\u{1b}[41m\\r\\u{0}\\u{7f}\\u{9b}\\u{202e}é\n\\x9b\\xe2\\x82"
        );
    }

    fn is_inert(bytes: &[u8]) -> bool {
        let text = str::from_utf8(bytes).unwrap();
        !text.replace(['\n', '\t'], "").contains(is_control)
    }

    proptest! {
        #[test]
        fn no_control_is_left(bytes: Vec<u8>) {
            prop_assert!(is_inert(&escape(&bytes)));
        }

        #[test]
        fn escaped_json_has_the_same_value(text in "[\\x00-\\xff\u{2028}-\u{2070}]*") {
            let json = format!("[\r\n\t{}]", serde_json::to_string(&text).unwrap());
            let escaped = escape_json(json.as_bytes());
            prop_assert!(is_inert(&escaped));
            prop_assert_eq!(serde_json::from_slice::<[String; 1]>(&escaped).unwrap(), [text]);
        }
    }
}
