//! Decides whether a record matches a search.

use std::{borrow::Cow, ops::RangeInclusive};

use memchr::memmem::Finder;
use ottla_records::Record;

use crate::{
    condition::{Condition, equals},
    escapes,
};

/// The conditions of a search, all of which must hold.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The range of record timestamps, in Unix milliseconds.
    pub times: RangeInclusive<i64>,
    /// Text in the key, the value or a header value.
    pub text: Option<Text>,
    /// Text that must equal the whole key.
    pub key: Option<String>,
    /// Conditions on headers.
    pub headers: Vec<Condition>,
    /// Conditions on fields of a JSON value.
    pub fields: Vec<Condition>,
}

impl Filter {
    /// Returns whether `record` matches. `decoder` is called only for the parts that are compared.
    pub fn matches(&self, record: &Record<'_>, decoder: &mut impl Decode) -> bool {
        let mut headers = self.headers.iter();
        let mut fields = self.fields.iter();
        let key = self.key.as_ref();
        let text = self.text.as_ref();
        self.times.contains(&record.timestamp)
            && headers.all(|header| header.matches_header(record))
            && key.is_none_or(|key| equals(&decoder.key(record), key.as_bytes()))
            && text.is_none_or(|text| text.occurs_in(record, decoder))
            && fields.all(|field| field.matches_json(&decoder.value(record)))
    }
}

/// Supplies the form of a key or value that filters compare, such as the JSON of an Avro value.
pub trait Decode {
    /// Returns the key, which is empty if it is null.
    fn key<'a>(&mut self, record: &Record<'a>) -> Cow<'a, [u8]>;
    /// Returns the value, which is empty if it is null.
    fn value<'a>(&mut self, record: &Record<'a>) -> Cow<'a, [u8]>;
}

/// Supplies keys and values as they are.
#[derive(Clone, Copy, Debug)]
pub struct Undecoded;

impl Decode for Undecoded {
    fn key<'a>(&mut self, record: &Record<'a>) -> Cow<'a, [u8]> {
        record.key.unwrap_or_default().into()
    }

    fn value<'a>(&mut self, record: &Record<'a>) -> Cow<'a, [u8]> {
        record.value.unwrap_or_default().into()
    }
}

/// Text to search for. It is also found where JSON writes it with escape sequences.
#[derive(Clone, Debug)]
pub struct Text {
    finder: Finder<'static>,
    /// Whether JSON encoders may write a character of the text as an escape sequence.
    is_escapable: bool,
}

impl Text {
    /// Prepares the search for `text`, which is case-sensitive.
    #[must_use]
    pub fn new(text: &str) -> Text {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b" -_.,:@".contains(&byte);
        Text {
            finder: Finder::new(text).into_owned(),
            is_escapable: !text.bytes().all(is_plain),
        }
    }

    fn occurs_in(&self, record: &Record<'_>, decoder: &mut impl Decode) -> bool {
        let contains_escaped = |bytes: &[u8]| {
            escapes::expand(bytes, |_| true).is_some_and(|plain| self.finder.find(&plain).is_some())
        };
        let contains = |bytes: &[u8]| {
            self.finder.find(bytes).is_some() || (self.is_escapable && contains_escaped(bytes))
        };
        let mut header_values = record.headers.iter().filter_map(|header| header.value);
        contains(&decoder.value(record))
            || contains(&decoder.key(record))
            || header_values.any(contains)
    }
}
