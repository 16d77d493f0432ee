//! Expands JSON escape sequences, which many producers write for all text outside ASCII.

/// Replaces the JSON escape sequences of the `wanted` characters with those characters. Returns
/// `None` if `data` has no backslash.
pub(crate) fn expand(mut data: &[u8], wanted: fn(char) -> bool) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    while let Some(at) = memchr::memchr(b'\\', data) {
        let (character, length) = escape(&data[at..]).unwrap_or(('\\', 1));
        if wanted(character) {
            plain.extend_from_slice(&data[..at]);
            plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        } else {
            plain.extend_from_slice(&data[..at + length]);
        }
        data = &data[at + length..];
    }
    (!plain.is_empty()).then(|| {
        plain.extend_from_slice(data);
        plain
    })
}

/// Returns equivalent JSON in which escaped letters and digits, such as `\u00f6`, are written out.
/// Other characters stay escaped.
#[must_use]
pub fn readable_json(json: String) -> String {
    let expanded = expand(json.as_bytes(), char::is_alphanumeric);
    expanded
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .unwrap_or(json)
}

/// Returns the character and the length of the escape sequence at the start of `data`.
fn escape(data: &[u8]) -> Option<(char, usize)> {
    let character = match *data.get(1)? {
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            let units = data.as_chunks::<6>().0.iter().map_while(|unit| {
                let digits = str::from_utf8(unit.strip_prefix(b"\\u")?).ok()?;
                u16::from_str_radix(digits, 16).ok()
            });
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
    };
    Some((character, 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_escapes_are_expanded_and_others_are_kept() {
        assert_eq!(expand(b"plain", |_| true), None);
        assert_eq!(
            expand(br#"\u00D6\ud83d\ude00 \"\\u0041\/ \ud83d \x \u00\"#, |_| {
                true
            })
            .unwrap(),
            r#"Ö😀 "\u0041/ \ud83d \x \u00\"#.as_bytes()
        );
        assert_eq!(
            readable_json(r"\u6771\n\u202e\\u6771".to_owned()),
            r"東\n\u202e\\u6771"
        );
    }
}
