//! A JSON tree that keeps member order and the digits of numbers, unlike `serde_json::Value`.

use std::fmt::{self, Display};
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use indexmap::IndexMap;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserializer, Serialize};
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
        check_depth(text, depth_max)?;
        Self::from_raw(serde_json::from_slice(text)?, RepeatedKeys::KeepLast)
    }

    /// Parses the JSON form of an Avro or Protobuf payload.
    pub(crate) fn parse_form(text: &str) -> PayloadResult<Self> {
        check_depth(text.as_bytes(), FORM_DEPTH_MAX)
            .and_then(|()| Self::from_raw(serde_json::from_str(text)?, RepeatedKeys::Refuse))
            .map_err(mismatch)
    }

    fn from_raw(raw: &RawValue, repeated: RepeatedKeys) -> serde_json::Result<Self> {
        let text = raw.get();
        Ok(match text.as_bytes().first() {
            Some(b'n') => Self::Null,
            Some(b't' | b'f') => Self::Bool(text == "true"),
            Some(b'"') => Self::String(serde_json::from_str(text)?),
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(text)?;
                Self::Array(
                    items
                        .into_iter()
                        .map(|item| Self::from_raw(item, repeated))
                        .collect::<Result<_, _>>()?,
                )
            }
            Some(b'{') => {
                let members =
                    serde_json::Deserializer::from_str(text).deserialize_map(repeated)??;
                let mut object = Object::with_capacity(members.len());
                for (key, value) in members {
                    object.insert(key, Self::from_raw(value, repeated)?);
                }
                object.into()
            }
            _ => Self::Number(raw.to_owned()),
        })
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

/// Reads the members of one object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RepeatedKeys {
    KeepLast,
    Refuse,
}

impl<'de> Visitor<'de> for RepeatedKeys {
    /// A refusal is a value, because serde would add a position within the object to an error.
    type Value = serde_json::Result<IndexMap<String, &'de RawValue>>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut members = IndexMap::new();
        let mut refused = None;
        while let Some((key, value)) = access.next_entry()? {
            if let (index, Some(_)) = members.insert_full(key, value) {
                refused = (self == Self::Refuse).then_some(index);
            }
        }
        Ok(match refused.and_then(|index| members.get_index(index)) {
            Some((key, _)) => Err(serde_json::Error::custom(format!(
                "the key {key:?} is repeated"
            ))),
            None => Ok(members),
        })
    }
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
    check_depth(text, DEPTH_MAX)?;
    let mut compact = serde_json::from_slice::<&RawValue>(text)?.get().to_owned();
    let mut in_string = false;
    let mut is_escaped = false;
    compact.retain(|each| {
        in_string ^= each == '"' && !is_escaped;
        is_escaped = each == '\\' && !is_escaped;
        in_string || !each.is_ascii_whitespace()
    });
    Ok(compact)
}

/// Fails if arrays and objects in `text` are nested more than `limit` levels deep.
pub(crate) fn check_depth(text: &[u8], limit: usize) -> serde_json::Result<()> {
    // Most texts have too few brackets to need the slower scan.
    if memchr::memchr2_iter(b'[', b'{', text).nth(limit).is_none() {
        return Ok(());
    }
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match (byte, in_string) {
            (b'"', _) => in_string = !in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > limit {
            let reason = format!("the JSON text has more than {limit} levels of nesting");
            return Err(serde_json::Error::custom(reason));
        }
    }
    Ok(())
}
