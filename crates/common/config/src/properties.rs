//! Reads `.properties` files with the `java-properties` crate, working around three inputs that it
//! handles differently from Java (`tests/findings/java-properties-differs-from-java.sh`).

use std::{fs::File, io, path::Path};

use java_properties::{LineContent, PropertiesError, PropertiesIter};

/// One entry of a `.properties` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// Number of the line on which the entry starts, counted from 1.
    pub line: usize,
    /// The unescaped key.
    pub key: String,
    /// The unescaped value, without leading whitespace.
    pub value: String,
}

/// Returns the text of a properties file. Java reads such files as ISO-8859-1, so a comment may be
/// invalid as UTF-8, and becomes an empty line.
///
/// # Errors
/// The file cannot be read, or has invalid text in a key or value.
pub fn read_properties_file(path: impl AsRef<Path>) -> io::Result<String> {
    ottla_text::read_with(File::open(path)?, usize::MAX, without_invalid_comments)
}

/// Returns the entries of a properties file in order, including duplicate keys.
///
/// # Errors
/// Fails on a malformed Unicode escape in a key or value.
pub fn parse_properties(text: &str) -> Result<Vec<Property>, PropertiesError> {
    // Add a newline, or the library drops a last line that ends in a backslash.
    let text = decode_surrogate_pairs(text) + "\n";
    let text = text.replace("\r\n", "\n");
    let lines: Vec<&str> = text.split(['\n', '\r']).collect();
    let is_comment = |number: usize| {
        lines
            .get(number - 1)
            .is_some_and(|line| line.trim_ascii_start().starts_with(['#', '!']))
    };
    let mut properties = Vec::new();
    for parsed in PropertiesIter::new_with_encoding(text.as_bytes(), encoding_rs::UTF_8) {
        match parsed.map(|line| (line.line_number(), line.consume_content())) {
            Ok((line, LineContent::KVPair(key, value))) => {
                properties.push(Property { line, key, value })
            }
            Ok((_, LineContent::Comment(_))) => {}
            // The library unescapes comments too, and so rejects one that mentions `C:\users`.
            Err(error) if error.line_number().is_some_and(is_comment) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(properties)
}

fn without_invalid_comments(bytes: Vec<u8>) -> Vec<u8> {
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let mut kept = Vec::new();
    let mut is_continued = false;
    for piece in bytes.split_inclusive(is_line_end) {
        let length = piece.iter().position(is_line_end).unwrap_or(piece.len());
        let (line, end) = piece.split_at(length);
        let is_comment = !is_continued && matches!(line.trim_ascii_start(), [b'#' | b'!', ..]);
        let is_end_of_crlf = piece == b"\n" && kept.ends_with(b"\r");
        if !is_end_of_crlf {
            let backslashes = line.iter().rev().take_while(|byte| **byte == b'\\');
            is_continued = !is_comment && backslashes.count() % 2 == 1;
        }
        let is_dropped = is_comment && str::from_utf8(line).is_err();
        kept.extend(if is_dropped { end } else { piece });
    }
    kept
}

/// Replaces each escaped UTF-16 surrogate pair, which the library rejects, with its character.
fn decode_surrogate_pairs(mut text: &str) -> String {
    let mut decoded = String::new();
    while let Some(start) = text.find('\\') {
        let (plain, escape) = text.split_at(start);
        decoded.push_str(plain);
        let unit = |at| u16::from_str_radix(escape.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
        let pair = || char::decode_utf16([unit(0)?, unit(6)?]).next()?.ok();
        if let Some(character) = pair().filter(|character| character.len_utf16() == 2) {
            decoded.push(character);
            text = &escape[12..];
        } else {
            let length = if escape.starts_with("\\\\") { 2 } else { 1 };
            decoded.push_str(&escape[..length]);
            text = &escape[length..];
        }
    }
    decoded + text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        let parsed = parse_properties(text).unwrap();
        parsed
            .into_iter()
            .map(|property| (property.key, property.value))
            .collect()
    }

    fn pair(key: &str, value: &str) -> (String, String) {
        (key.to_owned(), value.to_owned())
    }

    #[test]
    fn separators_comments_and_blanks_are_as_in_java() {
        let text = "# comment\n! another\n\n a = b \nc:d\ne f\n  g\nh==i\nj =\r\n";
        let expected = vec![
            pair("a", "b "),
            pair("c", "d"),
            pair("e", "f"),
            pair("g", ""),
            pair("h", "=i"),
            pair("j", ""),
        ];
        assert_eq!(pairs(text), expected);
    }

    #[test]
    fn a_line_continues_only_after_an_odd_number_of_backslashes() {
        assert_eq!(
            pairs("a=b,\\\n   c,\\\n\td\ne=f"),
            vec![pair("a", "b,c,d"), pair("e", "f")]
        );
        assert_eq!(
            pairs("a=b\\\\\nc=d"),
            vec![pair("a", "b\\"), pair("c", "d")]
        );
        assert_eq!(pairs("a=b\\"), vec![pair("a", "b")]);
    }

    #[test]
    fn escapes_are_undone_in_keys_and_values() {
        assert_eq!(
            pairs("a\\ b\\=c=d\\te\\u00e9\\:"),
            vec![pair("a b=c", "d\te\u{e9}:")]
        );
        assert_eq!(pairs("a=\\ud83d\\ude00"), vec![pair("a", "\u{1f600}")]);
        let error = parse_properties("ok=1\nbad=\\u12").unwrap_err();
        assert_eq!(error.line_number(), Some(2));
    }

    #[test]
    fn files_are_utf8_and_comments_are_not_unescaped() {
        assert_eq!(
            pairs("# C:\\users\r\na=\u{e9}\r ! \\u\n"),
            vec![pair("a", "\u{e9}")]
        );
    }

    fn saved(bytes: &[u8]) -> io::Result<Vec<(String, String)>> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, bytes)?;
        Ok(pairs(&read_properties_file(&file)?))
    }

    #[test]
    fn marks_line_ends_and_latin1_comments_do_not_change_the_entries() {
        let utf16 = "\u{feff}a=\u{e9}\r\n".encode_utf16();
        for bytes in [
            &Vec::from_iter(utf16.flat_map(u16::to_le_bytes))[..],
            b"\xef\xbb\xbfa=\xc3\xa9\n",
            b"# Gr\xf6\xdfe\\\r\n ! \xe9\r\na=\xc3\xa9\r\n#\xe9",
            b"# Gr\xf6\xdfe\ra=\xc3\xa9\r",
        ] {
            assert_eq!(saved(bytes).unwrap(), [pair("a", "\u{e9}")], "{bytes:?}");
        }
    }

    #[test]
    fn a_latin1_value_is_refused_with_its_line() {
        for bytes in [&b"#\xe9\na=\xe9\n"[..], b"a=b\\\r\n  #\xe9\r\n"] {
            let error = saved(bytes).unwrap_err().to_string();
            assert!(error.starts_with("line 2: invalid UTF-8"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in "[\\\\ \t\na-d=:#!u0-9]{0,60}") {
            let _ = parse_properties(&text);
        }

        #[test]
        fn an_escaped_key_and_value_round_trip(key in "[ -~]{1,20}", value in "[ -~]{0,20}") {
            let escape = |text: &str| -> String {
                text.chars().flat_map(|c| ['\\', c]).collect::<String>()
            };
            // Escaping these letters would turn them into control characters.
            prop_assume!(!key.contains(['t', 'n', 'r', 'f', 'u']));
            prop_assume!(!value.contains(['t', 'n', 'r', 'f', 'u']));
            let parsed = pairs(&format!("{}={}", escape(&key), escape(&value)));
            prop_assert_eq!(parsed, vec![pair(&key, &value)]);
        }
    }
}
