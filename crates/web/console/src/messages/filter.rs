//! Builds the record filter of a search.

use std::borrow::Cow;

use ottla_records::Record;
use ottla_search::{CONDITION_SYNTAX, Condition, Decode, Filter, Text};

use super::{
    decode::{Decoder, Part},
    search::Search,
};
use crate::error::PageError;

/// Returns the filter that the parameters of `search` describe.
pub(super) fn parse_filter(search: &Search) -> Result<Filter, PageError> {
    Ok(Filter {
        times: search.times()?,
        text: (!search.q.is_empty()).then(|| Text::new(&search.q)),
        key: (!search.key.is_empty()).then(|| search.key.clone()),
        headers: Vec::from_iter(parse_condition("header", &search.header)?),
        fields: Vec::from_iter(parse_condition("field", &search.field)?),
    })
}

impl Decode for Decoder {
    fn key<'a>(&mut self, record: &Record<'a>) -> Cow<'a, [u8]> {
        self.searchable(record, Part::Key)
    }

    fn value<'a>(&mut self, record: &Record<'a>) -> Cow<'a, [u8]> {
        self.searchable(record, Part::Value)
    }
}

/// Parses the search parameter `parameter`, or returns `None` if it is blank.
fn parse_condition(parameter: &str, text: &str) -> Result<Option<Condition>, PageError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    Condition::parse(text).map(Some).map_err(|reason| {
        PageError::bad_request(format!(
            "The {parameter} filter “{text}” is not understood. {reason} {CONDITION_SYNTAX}"
        ))
    })
}
