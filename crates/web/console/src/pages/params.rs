//! Query and form parameters, with filtering and pagination.

use std::{collections::BTreeMap, fmt::Display, str::FromStr};

use askama::Template;
use serde::Deserialize;

use crate::{error::PageError, format::Figure};

const ROWS_PER_PAGE: usize = 25;

/// The fields of a query string or form. A missing field is treated as an empty field.
#[derive(Debug, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct Params(BTreeMap<String, String>);

/// The position in a list, rendered as links to the adjacent pages.
#[derive(Template)]
#[template(path = "pager.html")]
pub(super) struct Pager {
    first: usize,
    last: usize,
    total: usize,
    previous: Option<String>,
    next: Option<String>,
}

impl Params {
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    pub(super) fn is(&self, name: &str, value: &str) -> bool {
        self.get(name) == value
    }

    /// Rejects fields other than `names`, so that a misspelled filter does not select everything.
    pub(super) fn allow(&self, names: &[&str]) -> Result<(), PageError> {
        let mut given = self.0.keys();
        given.try_for_each(|name| require_known("parameter", name, names))
    }

    /// Returns a field that must be empty or one of `values`.
    pub(super) fn choice(&self, name: &str, values: &[&str]) -> Result<&str, PageError> {
        if self.has(name) {
            require_known(&format!("value of “{name}”"), self.get(name), values)?;
        }
        Ok(self.get(name))
    }

    /// Parses a field, or returns `None` if it is empty.
    pub(super) fn optional<T: FromStr<Err: Display>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, PageError> {
        let parsed = self.has(name).then(|| self.get(name).parse()).transpose();
        parsed.map_err(|error| {
            PageError::bad_request(format!("The field “{name}” is invalid: {error}."))
        })
    }

    pub(super) fn required<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, PageError> {
        self.optional(name)?
            .ok_or_else(|| PageError::bad_request(format!("The field “{name}” is required.")))
    }

    /// Returns a case-insensitive substring test for the search field `q`.
    pub(super) fn matcher(&self) -> impl Fn(&str) -> bool + use<> {
        let wanted = self.get("q").trim().to_lowercase();
        move |text| wanted.is_empty() || text.to_lowercase().contains(&wanted)
    }

    /// Reduces `rows` to one page, whose number is in the field `name`. A number that is out of
    /// range selects the nearest page.
    pub(super) fn paginate<T>(&self, name: &str, rows: &mut Vec<T>) -> Pager {
        let total = rows.len();
        let pages = total.div_ceil(ROWS_PER_PAGE).max(1);
        let page = self.get(name).parse().unwrap_or(1).clamp(1, pages);
        let skipped = (page - 1) * ROWS_PER_PAGE;
        rows.truncate(skipped + ROWS_PER_PAGE);
        rows.drain(..skipped);
        let link = |page: usize| self.query_with(&[(name, &page.to_string())]);
        Pager {
            first: skipped + 1,
            last: skipped + rows.len(),
            total,
            previous: (page > 1).then(|| link(page - 1)),
            next: (page < pages).then(|| link(page + 1)),
        }
    }

    /// Returns the query string after `changes`, without empty fields.
    pub(super) fn query_with(&self, changes: &[(&str, &str)]) -> String {
        let mut fields = self.0.clone();
        for (name, value) in changes {
            fields.insert((*name).to_owned(), (*value).to_owned());
        }
        fields.retain(|_, value| !value.is_empty());
        serde_urlencoded::to_string(fields).unwrap_or_default()
    }
}

fn require_known(what: &str, given: &str, known: &[&str]) -> Result<(), PageError> {
    if known.contains(&given) {
        return Ok(());
    }
    Err(PageError::bad_request(format!(
        "“{given}” is not a known {what}. Use one of: {}.",
        known.join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_numbers_are_clamped_and_pager_links_keep_the_filter() {
        for (page, total, expected) in [
            ("0", 60, 0..25),
            ("x", 0, 0..0),
            ("2", 60, 25..50),
            ("9", 50, 25..50),
        ] {
            let params: Params =
                serde_urlencoded::from_str(&format!("q=a%26b&page={page}")).unwrap();
            let mut rows: Vec<i32> = (0..total).collect();
            let pager = params.paginate("page", &mut rows);
            assert_eq!(pager.next.is_some(), expected.end < total);
            assert_eq!(
                pager.previous.as_deref(),
                (expected.start > 0).then_some("page=1&q=a%26b")
            );
            assert_eq!(rows, Vec::from_iter(expected));
        }
    }
}
