//! A JSON tree that keeps member order and the digits of numbers, unlike `serde_json::Value`.

use std::fmt::{self, Display};
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use indexmap::IndexMap;
use serde::Serialize;
use serde::de::Error as _;
use serde_json::value::RawValue;

use crate::error::{PayloadError, PayloadResult, mismatch};
use crate::limits::{DEPTH_MAX, FORM_DEPTH_MAX};

/// The member that names an Avro record or a Protobuf message.
pub(crate) const TYPE_KEY: &str = "@type";
/// The member that holds the bytes of a value which its type's usual form cannot show.
pub(crate) const BYTES_KEY: &str = "@base64";

pub(crate) type Object = IndexMap<String, Json>;

#[derive(Debug, Clone, Serialize)]
#[serde(untagged)]
pub(crate) enum Json {
    Null,
    Bool(bool),
    Number(Box<RawValue>),
    String(String),
    Array(Vec<Json>),
    Object(Box<Object>),
}

impl Json {
    /// Parses a text that is nested at most [`DEPTH_MAX`] levels deep.
    pub(crate) fn parse(text: &[u8]) -> serde_json::Result<Self> {
        Self::parse_nested(text, DEPTH_MAX)
    }

    pub(crate) fn parse_nested(text: &[u8], depth_max: usize) -> serde_json::Result<Self> {
        Tokens::checked(text, depth_max)?.tree(RepeatedKeys::KeepLast)
    }

    /// Parses the JSON form of an Avro or Protobuf payload.
    pub(crate) fn parse_form(text: &str) -> PayloadResult<Self> {
        Tokens::checked(text.as_bytes(), FORM_DEPTH_MAX)
            .and_then(|mut tokens| tokens.tree(RepeatedKeys::Refuse))
            .map_err(mismatch)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// The value as a `T`, if it is a number in the range of `T`.
    pub(crate) fn number<T: FromStr>(&self) -> Option<T> {
        match self {
            Self::Number(number) => number.get().parse().ok(),
            _ => None,
        }
    }

    /// The text of a number or a string.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Number(number) => Some(number.get()),
            _ => self.as_str(),
        }
    }

    /// A number or a string as the nearest `T`. Only a name gives a value that is not finite.
    pub(crate) fn float<T: FromStr + Into<f64> + Copy>(&self) -> Option<T> {
        let text = self.text()?;
        let value: T = text.parse().ok()?;
        (value.into().is_finite() || is_float_name(text)).then_some(value)
    }

    /// Decodes a string in either base64 alphabet, with or without padding.
    pub(crate) fn base64(&self) -> PayloadResult<Vec<u8>> {
        let text = self.as_str().ok_or_else(|| self.expected("base64"))?;
        let standard = text
            .trim_end_matches('=')
            .replace('-', "+")
            .replace('_', "/");
        let decoded = BASE64_STANDARD_NO_PAD.decode(standard);
        decoded.map_err(|error| mismatch(format!("invalid base64: {error}")))
    }

    /// The bytes of an object whose only key is [`BYTES_KEY`].
    pub(crate) fn escaped_bytes(&self) -> Option<PayloadResult<Vec<u8>>> {
        let (key, value) = self.sole_member()?;
        (key == BYTES_KEY).then(|| value.base64())
    }

    pub(crate) fn member(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Object(object) => object.get(key),
            _ => None,
        }
    }

    /// The member of an object that has exactly one.
    pub(crate) fn sole_member(&self) -> Option<(&str, &Self)> {
        match self {
            Self::Object(object) if object.len() == 1 => {
                object.first().map(|(key, value)| (key.as_str(), value))
            }
            _ => None,
        }
    }

    /// The error for this value in the place of a `wanted` one.
    pub(crate) fn expected(&self, wanted: impl Display) -> Box<PayloadError> {
        let found = match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number(number) => number.get(),
            Self::String(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        };
        mismatch(format!("expected {wanted}, found {found}"))
    }

    /// Sorts the members of all objects by key.
    pub(crate) fn sort(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort),
            Self::Object(object) => {
                object.sort_keys();
                object.values_mut().for_each(Self::sort);
            }
            _ => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RepeatedKeys {
    KeepLast,
    Refuse,
}

/// The tokens of a text that serde_json has accepted. Its visitors would not see a number's digits.
struct Tokens<'a>(&'a str);

impl<'a> Tokens<'a> {
    fn checked(text: &'a [u8], depth_max: usize) -> serde_json::Result<Self> {
        check_depth(text, depth_max)?;
        Ok(Self(serde_json::from_slice::<&RawValue>(text)?.get()))
    }

    /// Reads one value.
    fn tree(&mut self, repeated: RepeatedKeys) -> serde_json::Result<Json> {
        Ok(match self.next().unwrap_or_default() {
            "null" => Json::Null,
            "true" => Json::Bool(true),
            "false" => Json::Bool(false),
            "[" => {
                let mut items = Vec::new();
                while self.has_item() {
                    items.push(self.tree(repeated)?);
                }
                Json::Array(items)
            }
            "{" => {
                let mut object = Object::new();
                while self.has_item() {
                    let key = serde_json::from_str(self.next().unwrap_or_default())?;
                    let _colon = self.next();
                    let (index, earlier) = object.insert_full(key, self.tree(repeated)?);
                    if earlier.is_some()
                        && repeated == RepeatedKeys::Refuse
                        && let Some((key, _)) = object.get_index(index)
                    {
                        let reason = format!("the key {key:?} is repeated");
                        return Err(serde_json::Error::custom(reason));
                    }
                }
                object.into()
            }
            string if string.starts_with('"') => Json::String(serde_json::from_str(string)?),
            number => Json::Number(serde_json::from_str(number)?),
        })
    }

    /// Skips to the next item of an array or object. Returns false, and skips its end, if there is none.
    fn has_item(&mut self) -> bool {
        let mut rest = Self(self.0);
        let mark = rest.next().unwrap_or("]");
        if matches!(mark, "," | "]" | "}") {
            *self = rest;
        }
        !matches!(mark, "]" | "}")
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    #[inline]
    fn next(&mut self) -> Option<&'a str> {
        let text = self.0.trim_ascii_start();
        let bytes = text.as_bytes();
        let is_end = |byte: &u8| matches!(byte, b',' | b']' | b'}') || byte.is_ascii_whitespace();
        let length = match bytes.first()? {
            b'"' => string_bytes(bytes),
            b'[' | b']' | b'{' | b'}' | b',' | b':' => 1,
            _ => bytes.iter().position(is_end).unwrap_or(bytes.len()),
        };
        let token;
        (token, self.0) = text.split_at(length);
        Some(token)
    }
}

/// Returns the length of the string at the start of `text`, with its quotes.
#[inline]
fn string_bytes(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

/// JSON equality in which numbers are equal only if they have the same digits, and the order of
/// object members does not matter.
impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(left), Self::Bool(right)) => left == right,
            (Self::Number(left), Self::Number(right)) => left.get() == right.get(),
            (Self::String(left), Self::String(right)) => left == right,
            (Self::Array(left), Self::Array(right)) => left == right,
            (Self::Object(left), Self::Object(right)) => left == right,
            _ => false,
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl From<Object> for Json {
    fn from(object: Object) -> Self {
        Self::Object(Box::new(object))
    }
}

impl Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

/// Whether `text` is the string that stands for a float that is not finite.
pub(crate) fn is_float_name(text: &str) -> bool {
    matches!(text, "NaN" | "Infinity" | "-Infinity")
}

/// Checks a JSON text, and removes the whitespace between its tokens. Nothing else changes.
pub(crate) fn compact(text: &[u8]) -> serde_json::Result<String> {
    let mut compact = String::with_capacity(text.len());
    compact.extend(Tokens::checked(text, DEPTH_MAX)?);
    Ok(compact)
}

/// Fails if arrays and objects in `text` are nested more than `limit` levels deep.
pub(crate) fn check_depth(text: &[u8], limit: usize) -> serde_json::Result<()> {
    // Most texts have too few brackets to need the slower scan.
    if memchr::memchr2_iter(b'[', b'{', text).nth(limit).is_none() {
        return Ok(());
    }
    let mut depth = 0_usize;
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => at += string_bytes(&text[at..]) - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        at += 1;
        if depth > limit {
            let reason = format!("the JSON text has more than {limit} levels of nesting");
            return Err(serde_json::Error::custom(reason));
        }
    }
    Ok(())
}
