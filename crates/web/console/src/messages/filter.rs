//! Builds the record filter of a search.

use ottla_search::{CONDITION_SYNTAX, Condition, Filter, Text};

use super::search::Search;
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
