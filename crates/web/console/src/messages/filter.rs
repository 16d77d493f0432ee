//! Decides whether a record matches a search. Filters only compare text; nothing is evaluated.

use std::{collections::BTreeMap, ops::RangeInclusive};

use memchr::memmem::Finder;
use ottla_records::Record;
use serde_json::value::RawValue;

use super::{
    decode::{Decoder, Part},
    escapes,
    search::Search,
};
use crate::error::PageError;

/// Maximum number of objects and arrays through which a field is looked up.
const DEPTH_MAX: usize = 32;

/// The conditions of a search, all of which must hold.
pub(super) struct Filter {
    times: RangeInclusive<i64>,
    text: Option<Finder<'static>>,
    /// Whether JSON encoders may write a character of `text` as an escape sequence.
    is_escapable: bool,
    key: String,
    header: Option<Condition>,
    field: Option<Condition>,
}

/// `name`, which must exist, or `name=value`.
struct Condition {
    name: String,
    value: Option<Finder<'static>>,
}

impl Filter {
    pub(super) fn new(search: &Search) -> Result<Filter, PageError> {
        Ok(Filter {
            times: search.times()?,
            text: (!search.q.is_empty()).then(|| Finder::new(&search.q).into_owned()),
            is_escapable: !search
                .q
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b" -_.,:@".contains(&byte)),
            key: search.key.clone(),
            header: Condition::parse(&search.header),
            field: Condition::parse(&search.field),
        })
    }

    pub(super) fn matches(&self, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        self.times.contains(&record.timestamp)
            && self
                .header
                .as_ref()
                .is_none_or(|header| header.matches_header(record))
            && (self.key.is_empty()
                || equals(&decoder.searchable(record, Part::Key), self.key.as_bytes()))
            && self.text.as_ref().is_none_or(|text| {
                let contains = |bytes: &[u8]| {
                    text.find(bytes).is_some()
                        || (self.is_escapable
                            && escapes::expand(bytes, |_| true)
                                .is_some_and(|plain| text.find(&plain).is_some()))
                };
                contains(&decoder.searchable(record, Part::Value))
                    || contains(&decoder.searchable(record, Part::Key))
                    || record
                        .headers
                        .iter()
                        .filter_map(|header| header.value)
                        .any(contains)
            })
            && self
                .field
                .as_ref()
                .is_none_or(|field| field.matches_json(&decoder.searchable(record, Part::Value)))
    }
}

impl Condition {
    fn parse(text: &str) -> Option<Condition> {
        let (name, value) = text.split_once('=').unzip();
        (!text.is_empty()).then(|| Condition {
            name: name.unwrap_or(text).trim().to_owned(),
            value: value.map(|value| Finder::new(value.trim()).into_owned()),
        })
    }

    fn matches_header(&self, record: &Record<'_>) -> bool {
        let mut named = record
            .headers
            .iter()
            .filter(|header| header.key == self.name.as_bytes());
        named.any(|header| {
            self.value
                .as_ref()
                .is_none_or(|value| header.value == Some(value.needle()))
        })
    }

    fn matches_json(&self, json: &[u8]) -> bool {
        // Without escapes the value must appear literally, which spares most records the parsing.
        let is_absent = self
            .value
            .as_ref()
            .is_some_and(|value| value.find(json).is_none());
        if is_absent && memchr::memchr(b'\\', json).is_none() {
            return false;
        }
        str::from_utf8(json).is_ok_and(|json| self.matches_at(json.trim(), &self.name, 0))
    }

    /// Follows `path` into objects. An array matches if any of its elements does.
    fn matches_at(&self, json: &str, path: &str, depth: usize) -> bool {
        if path.is_empty()
            && self
                .value
                .as_ref()
                .is_none_or(|value| equals(json.as_bytes(), value.needle()))
        {
            return true;
        }
        let descend = |child: &RawValue, path: &str| {
            depth < DEPTH_MAX && self.matches_at(child.get(), path, depth + 1)
        };
        if json.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            return items.into_iter().any(|item| descend(item, path));
        }
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).unwrap_or_default();
        // Names are matched as prefixes of the path, because they can contain dots.
        fields
            .into_iter()
            .any(|(name, child)| match path.strip_prefix(&name) {
                Some("") => descend(child, ""),
                Some(rest) => rest
                    .strip_prefix('.')
                    .is_some_and(|rest| descend(child, rest)),
                None => false,
            })
    }
}

/// Compares literally, and a JSON string also by its contents.
fn equals(data: &[u8], wanted: &[u8]) -> bool {
    data == wanted
        || (data.starts_with(b"\"")
            && serde_json::from_slice::<String>(data).is_ok_and(|text| text.as_bytes() == wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_match_exactly_through_arrays_escapes_and_dotted_names() {
        let json =
            br#" {"id": 9007199254740993, "to": {"city": "K\u00f6ln"}, "a.b": [{"c": [1, null]}]}"#;
        let matches = |text| Condition::parse(text).unwrap().matches_json(json);
        for text in [
            "id=9007199254740993",
            "to.city = Köln",
            "to.city",
            "a.b.c=1",
            "a.b.c=null",
        ] {
            assert!(matches(text), "{text}");
        }
        for text in [
            "id=9007199254740992",
            "id=900",
            "city",
            "tocity",
            "to.city=",
            "a.b.c=2",
        ] {
            assert!(!matches(text), "{text}");
        }
    }
}
