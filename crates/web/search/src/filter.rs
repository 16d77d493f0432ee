//! Decides whether a record matches a search.

use std::{borrow::Cow, collections::BTreeSet, ops::RangeInclusive};

use memchr::memmem::Finder;
use ottla_record_text::Part;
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

/// Whether a record matches. Ordered so that `min` means "and", and `max` means "or".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// A condition does not hold.
    NoMatch,
    /// The result depends on a key or value that cannot be decoded.
    Unknown,
    /// All conditions hold.
    Match,
}

/// The form of a key or value that filters compare.
#[derive(Debug)]
pub enum Searchable<'a> {
    /// The bytes of the record.
    AsStored,
    /// Other text, such as the JSON of an Avro value.
    Decoded(Cow<'a, str>),
    /// The data has a schema id, but cannot be decoded.
    Undecodable,
}

impl Filter {
    /// Returns whether `record` matches. `decode` is called only for the parts that are compared.
    pub fn judge<'a>(
        &self,
        record: &Record<'_>,
        mut decode: impl FnMut(Part) -> Searchable<'a>,
    ) -> Verdict {
        let mut headers = self.headers.iter();
        if !self.times.contains(&record.timestamp)
            || !headers.all(|header| header.matches_header(record))
        {
            return Verdict::NoMatch;
        }
        let key = self.reads(Part::Key).then(|| decode(Part::Key));
        let key = key.unwrap_or(Searchable::AsStored);
        let mut verdict = match &self.key {
            Some(wanted) => key.test(record.key, |key| equals(key, wanted.as_bytes())),
            None => Verdict::Match,
        };
        if verdict == Verdict::NoMatch || !self.reads(Part::Value) {
            return verdict;
        }
        let value = decode(Part::Value);
        let mut header_values = record.headers.iter().filter_map(|header| header.value);
        if let Some(text) = &self.text
            && !header_values.any(|bytes| text.occurs_in(bytes))
        {
            let in_key = key.test(record.key, |bytes| text.occurs_in(bytes));
            let in_value = value.test(record.value, |bytes| text.occurs_in(bytes));
            verdict = verdict.min(in_key.max(in_value));
        }
        for field in &self.fields {
            if verdict != Verdict::NoMatch {
                verdict = verdict.min(value.test(record.value, |json| field.matches_json(json)));
            }
        }
        verdict
    }

    /// Returns whether a condition looks into this part of a record.
    #[must_use]
    pub fn reads(&self, part: Part) -> bool {
        self.text.is_some()
            || match part {
                Part::Key => self.key.is_some(),
                Part::Value => !self.fields.is_empty(),
            }
    }

    /// Describes each condition except the times, in a form that does not depend on how it was
    /// typed. A replay's place is named after these texts, so they must never change.
    #[must_use]
    pub fn conditions(&self) -> BTreeSet<String> {
        let text = self.text.iter().map(|text| {
            let needle = String::from_utf8_lossy(text.finder.needle());
            format!("contains {needle}")
        });
        let key = self.key.iter().map(|key| format!("key {key}"));
        let headers = self.headers.iter().map(|header| format!("header {header}"));
        let fields = self.fields.iter().map(|field| format!("field {field}"));
        text.chain(key).chain(headers).chain(fields).collect()
    }
}

impl Searchable<'_> {
    /// Applies a test to a key or value, which is empty if it is null.
    fn test(&self, stored: Option<&[u8]>, holds: impl Fn(&[u8]) -> bool) -> Verdict {
        let bytes = match self {
            Searchable::Decoded(text) => text.as_bytes(),
            Searchable::AsStored | Searchable::Undecodable => stored.unwrap_or_default(),
        };
        match self {
            _ if holds(bytes) => Verdict::Match,
            Searchable::Undecodable => Verdict::Unknown,
            Searchable::AsStored | Searchable::Decoded(_) => Verdict::NoMatch,
        }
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

    fn occurs_in(&self, bytes: &[u8]) -> bool {
        let contains = |bytes: &[u8]| self.finder.find(bytes).is_some();
        contains(bytes)
            || (self.is_escapable
                && escapes::expand(bytes, |_| true).is_some_and(|plain| contains(&plain)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(key: Option<&str>, text: Option<&str>, field: Option<&str>) -> Filter {
        Filter {
            times: i64::MIN..=i64::MAX,
            text: text.map(Text::new),
            key: key.map(str::to_owned),
            headers: Vec::new(),
            fields: Vec::from_iter(field.map(|text| Condition::parse(text).unwrap())),
        }
    }

    #[test]
    fn a_verdict_is_unknown_only_if_an_undecodable_part_could_change_it() {
        let record = Record {
            offset: 0,
            timestamp: 0,
            key: Some(b"k"),
            value: Some(b"\0\0\0\0\x01JPY"),
            headers: Vec::new(),
        };
        for (filter, expected) in [
            (filter(None, None, Some("a=1")), Verdict::Unknown),
            (filter(None, None, Some("a!=1")), Verdict::Unknown),
            (filter(None, Some("EUR"), None), Verdict::Unknown),
            (filter(None, Some("JPY"), None), Verdict::Match),
            (filter(None, Some("k"), None), Verdict::Match),
            (filter(Some("k"), None, None), Verdict::Match),
            (filter(Some("other"), None, Some("a=1")), Verdict::NoMatch),
        ] {
            let verdict = filter.judge(&record, |part| match part {
                Part::Key => Searchable::AsStored,
                Part::Value => Searchable::Undecodable,
            });
            assert_eq!(verdict, expected, "{filter:?}");
        }
    }

    #[test]
    fn conditions_are_described_alike_however_they_were_typed() {
        for typed in ["a.b=1", " a.b == 1", r#""a.b"=1"#] {
            let conditions = filter(Some("k"), Some("x y"), Some(typed)).conditions();
            let expected = ["contains x y", r#"field "a.b"=1"#, "key k"];
            assert_eq!(Vec::from_iter(conditions), expected);
        }
    }
}
