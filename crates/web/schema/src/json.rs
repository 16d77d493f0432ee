//! A JSON tree that keeps member order and the digits of numbers, unlike `serde_json::Value`.

use std::fmt;

use indexmap::IndexMap;
use serde::Serialize;
use serde::de::Error as _;
use serde_json::value::RawValue;

use crate::limits::DEPTH_MAX;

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
        Self::from_raw(serde_json::from_slice(text)?)
    }

    fn from_raw(raw: &RawValue) -> serde_json::Result<Self> {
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
                        .map(Self::from_raw)
                        .collect::<Result<_, _>>()?,
                )
            }
            Some(b'{') => {
                let members: IndexMap<String, &RawValue> = serde_json::from_str(text)?;
                let mut object = Object::with_capacity(members.len());
                for (key, value) in members {
                    object.insert(key, Self::from_raw(value)?);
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
    pub(crate) fn number<T: std::str::FromStr>(&self) -> Option<T> {
        match self {
            Self::Number(number) => number.get().parse().ok(),
            _ => None,
        }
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

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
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
