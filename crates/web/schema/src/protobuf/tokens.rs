//! The tokens of a `.proto` text ("Lexical Elements" in the language specification).

use std::fmt::Display;

use crate::error::{SchemaError, invalid};
use crate::limits::{NAME_BYTES_MAX, at_most};

type Result<T = ()> = std::result::Result<T, SchemaError>;

/// A cursor over the tokens of a text. Copy it to look ahead.
#[derive(Clone, Copy)]
pub(super) struct Tokens<'a> {
    text: &'a str,
    /// The next token; empty at the end of the text.
    pub(super) token: &'a str,
    /// The byte offset of `token` in the text.
    start: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Result<Self> {
        let mut tokens = Self {
            text: text.strip_prefix('\u{feff}').unwrap_or(text),
            token: "",
            start: 0,
        };
        tokens.advance()?;
        Ok(tokens)
    }

    pub(super) fn advance(&mut self) -> Result<&'a str> {
        let mut rest = &self.text[self.start + self.token.len()..];
        loop {
            rest = rest.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
            self.start = self.text.len() - rest.len();
            if rest.starts_with("//") {
                rest = rest.split_once('\n').map_or("", |(_, rest)| rest);
            } else if let Some(comment) = rest.strip_prefix("/*") {
                let closed = comment.split_once("*/");
                rest = closed.ok_or_else(|| invalid("a comment is not closed"))?.1;
            } else {
                break;
            }
        }
        Ok(std::mem::replace(
            &mut self.token,
            &rest[..token_length(rest)?],
        ))
    }

    /// The token after the current one.
    pub(super) fn following(mut self) -> &'a str {
        self.advance().map_or("", |_| self.token)
    }

    /// The text from the position `earlier` to this one.
    pub(super) fn since(&self, earlier: &Self) -> &'a str {
        &self.text[earlier.start..self.start]
    }

    /// Returns the current position as `line:column`, both counted from 1.
    pub(super) fn location(&self) -> String {
        let lines = self.text[..self.start].split('\n');
        let column = lines.clone().next_back().unwrap_or("").chars().count() + 1;
        format!("{}:{column}", lines.count())
    }

    pub(super) fn expected(&self, what: impl Display) -> SchemaError {
        match self.token {
            "" => invalid(format!("expected {what}, found the end of file")),
            token => invalid(format!("expected {what}, found '{token}'")),
        }
    }

    /// Consumes `token` if it is next.
    pub(super) fn eat(&mut self, token: &str) -> Result<bool> {
        Ok(self.token == token && self.advance().map(|_| true)?)
    }

    pub(super) fn expect(&mut self, token: &str) -> Result {
        if self.eat(token)? {
            return Ok(());
        }
        Err(self.expected(format_args!("'{token}'")))
    }

    pub(super) fn identifier(&mut self) -> Result<&'a str> {
        if !is_identifier(self.token) {
            return Err(self.expected("a name"));
        }
        at_most(self.token.len(), NAME_BYTES_MAX, "bytes in a name")?;
        self.advance()
    }

    /// Parses identifiers that are separated by dots, with an optional leading dot.
    pub(super) fn dotted_name(&mut self) -> Result<String> {
        let mut name = String::from(if self.eat(".")? { "." } else { "" });
        loop {
            name += self.identifier()?;
            at_most(name.len(), NAME_BYTES_MAX + 1, "bytes in a name")?;
            if !self.eat(".")? {
                return Ok(name);
            }
            name.push('.');
        }
    }

    /// Parses a decimal, octal or hexadecimal integer in the range of `T`.
    pub(super) fn integer<T: TryFrom<i128>>(&mut self) -> Result<T> {
        let sign = if T::try_from(-1).is_ok() && self.eat("-")? {
            -1
        } else {
            1
        };
        let value =
            unsigned(self.token).and_then(|value| T::try_from(sign * i128::from(value)).ok());
        let value = value.ok_or_else(|| self.expected("an integer in the range of its type"))?;
        self.advance()?;
        Ok(value)
    }

    /// Parses an integer, a floating-point number, `inf` or `nan`.
    pub(super) fn float<T: std::str::FromStr>(&mut self) -> Result<T> {
        let sign = if self.eat("-")? { "-" } else { "" };
        let digits = unsigned(self.token).map_or_else(|| self.token.to_owned(), |n| n.to_string());
        let octal = matches!(digits.as_bytes(), [b'0', b'0'..=b'9', ..]);
        let value = format!("{sign}{digits}").parse().ok().filter(|_| !octal);
        let value = value.ok_or_else(|| self.expected("a number"))?;
        self.advance()?;
        Ok(value)
    }

    /// Parses and concatenates one or more adjacent string literals.
    pub(super) fn bytes(&mut self) -> Result<Vec<u8>> {
        if !self.at_string() {
            return Err(self.expected("a string"));
        }
        let mut bytes = Vec::new();
        while self.at_string() {
            unescape(&self.token[1..self.token.len() - 1], &mut bytes)
                .ok_or_else(|| invalid("a string has an invalid escape sequence"))?;
            self.advance()?;
        }
        Ok(bytes)
    }

    pub(super) fn string(&mut self) -> Result<String> {
        String::from_utf8(self.bytes()?).map_err(|_| invalid("a string is not valid UTF-8"))
    }

    pub(super) fn at_string(&self) -> bool {
        self.token.starts_with(['"', '\''])
    }

    /// Skips a scalar, or everything up to the matching bracket.
    pub(super) fn skip_value(&mut self) -> Result {
        if self.at_string() {
            return self.bytes().map(drop);
        }
        self.eat("-")?;
        let mut depth = 0_usize;
        loop {
            match self.token {
                "{" | "[" | "<" => depth += 1,
                "}" | "]" | ">" if depth > 0 => depth -= 1,
                "" | "}" | "]" | ">" => return Err(self.expected("a value")),
                _ => {}
            }
            self.advance()?;
            if depth == 0 {
                return Ok(());
            }
        }
    }
}

pub(super) fn is_identifier(text: &str) -> bool {
    text.starts_with(|first: char| !first.is_ascii_digit()) && text.bytes().all(is_word)
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn token_length(text: &str) -> Result<usize> {
    let bytes = text.as_bytes();
    let until = |ends: &dyn Fn(usize) -> bool| (1..bytes.len()).find(|&at| ends(at));
    Ok(match bytes {
        [] => 0,
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            loop {
                match bytes.get(at) {
                    None | Some(b'\n' | 0) => return Err(invalid("a string is not closed")),
                    Some(byte) if byte == quote => break at + 1,
                    Some(b'\\') => at += 2,
                    Some(_) => at += 1,
                }
            }
        }
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => until(&|at| match bytes[at] {
            b'+' | b'-' => !bytes[at - 1].eq_ignore_ascii_case(&b'e'),
            byte => !is_word(byte) && byte != b'.',
        })
        .unwrap_or(bytes.len()),
        [first, ..] if is_word(*first) => until(&|at| !is_word(bytes[at])).unwrap_or(bytes.len()),
        _ => text.chars().next().map_or(0, char::len_utf8),
    })
}

fn unsigned(token: &str) -> Option<u64> {
    match token.as_bytes() {
        [b'0', b'x' | b'X', ..] => u64::from_str_radix(&token[2..], 16).ok(),
        [b'0', ..] => u64::from_str_radix(token, 8).ok(),
        _ => token.parse().ok(),
    }
}

fn unescape(mut rest: &str, out: &mut Vec<u8>) -> Option<()> {
    while let Some((plain, escaped)) = rest.split_once('\\') {
        out.extend_from_slice(plain.as_bytes());
        let letter = escaped.chars().next()?;
        rest = &escaped[letter.len_utf8()..];
        match letter {
            '0'..='7' => {
                rest = escaped;
                out.push(digits(&mut rest, 8, 1, 3)?.to_le_bytes()[0]);
            }
            'x' | 'X' => out.push(digits(&mut rest, 16, 1, 2)?.to_le_bytes()[0]),
            'u' | 'U' => {
                let count = if letter == 'u' { 4 } else { 8 };
                let mut code = digits(&mut rest, 16, count, count)?;
                if (0xd800..0xdc00).contains(&code) {
                    rest = rest.strip_prefix("\\u")?;
                    let low = digits(&mut rest, 16, 4, 4)?.checked_sub(0xdc00)?;
                    code = 0x10000 + ((code - 0xd800) << 10) + low;
                }
                out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
            }
            _ => out.push(b"\x07\x08\x0c\n\r\t\x0b\\?'\""["abfnrtv\\?'\"".find(letter)?]),
        }
    }
    out.extend_from_slice(rest.as_bytes());
    Some(())
}

/// Consumes between `min` and `max` digits.
fn digits(rest: &mut &str, radix: u32, min: usize, max: usize) -> Option<u32> {
    let found = rest
        .chars()
        .take(max)
        .take_while(|each| each.is_digit(radix));
    let (number, after) = rest.split_at(found.count());
    *rest = after;
    u32::from_str_radix(number, radix)
        .ok()
        .filter(|_| number.len() >= min)
}
