//! Decides whether a record matches a search. Filters only compare values, and run no user code.

use std::ops::RangeInclusive;

use memchr::memmem::Finder;
use ottla_records::Record;

use super::{
    condition::{Condition, SYNTAX, equals},
    decode::{Decoder, Part},
    escapes,
    search::Search,
};
use crate::error::PageError;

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
            header: parse_condition("header", &search.header)?,
            field: parse_condition("field", &search.field)?,
        })
    }

    pub(super) fn matches(&self, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        let header = self.header.as_ref();
        let field = self.field.as_ref();
        self.times.contains(&record.timestamp)
            && header.is_none_or(|header| header.matches_header(record))
            && self.matches_key(record, decoder)
            && self.matches_text(record, decoder)
            && field
                .is_none_or(|field| field.matches_json(&decoder.searchable(record, Part::Value)))
    }

    fn matches_key(&self, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        self.key.is_empty() || equals(&decoder.searchable(record, Part::Key), self.key.as_bytes())
    }

    fn matches_text(&self, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        let Some(text) = &self.text else {
            return true;
        };
        let contains_escaped = |bytes: &[u8]| {
            escapes::expand(bytes, |_| true).is_some_and(|plain| text.find(&plain).is_some())
        };
        let contains = |bytes: &[u8]| {
            text.find(bytes).is_some() || (self.is_escapable && contains_escaped(bytes))
        };
        contains(&decoder.searchable(record, Part::Value))
            || contains(&decoder.searchable(record, Part::Key))
            || record
                .headers
                .iter()
                .filter_map(|header| header.value)
                .any(contains)
    }
}

/// Parses the search parameter `parameter`, or returns `None` if it is blank.
fn parse_condition(parameter: &str, text: &str) -> Result<Option<Condition>, PageError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    Condition::parse(text).map(Some).map_err(|reason| {
        PageError::bad_request(format!(
            "The {parameter} filter “{text}” is not understood. {reason} {SYNTAX}"
        ))
    })
}
