//! The search parameters in the URL of every message page.

use std::ops::RangeInclusive;

use axum::{
    extract::{FromRequestParts, Path},
    http::request::Parts,
};
use ottla_client::IsolationLevel;
use serde::{Deserialize, Serialize};

use crate::{
    context::Context,
    error::PageError,
    format::{self, parse_time},
    state::Console,
};

/// The names of the re-send form's fields. The URL of that page may have them in addition to the
/// search parameters.
const RESEND_FIELDS: [&str; 5] = [
    "cursor",
    "destination",
    "keep_headers",
    "skip_invalid",
    "confirmed",
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Order {
    #[default]
    Newest,
    Oldest,
    /// Newest first, and each further request returns the records that have arrived since.
    Live,
}

/// How a key or value is shown and searched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum View {
    #[default]
    Auto,
    Text,
    Hex,
    Integer,
}

/// The search parameters as the form sends them. An empty parameter does not restrict the search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Search {
    /// Text in the key, the value or a header value.
    pub(super) q: String,
    /// Text that must equal the whole key.
    pub(super) key: String,
    /// A condition on a header, such as `source`, `source=web` or `attempts>3`.
    pub(super) header: String,
    /// A condition on a field of the value, such as `customer.id=42` or `amount>800`.
    pub(super) field: String,
    pub(super) order: Order,
    pub(super) partition: Option<i32>,
    /// The offset at which the search starts: the highest offset if the newest come first, and
    /// otherwise the lowest.
    pub(super) offset: Option<i64>,
    pub(super) from: String,
    pub(super) to: String,
    pub(super) key_as: View,
    pub(super) value_as: View,
    /// Whether to include open and aborted transactions.
    pub(super) uncommitted: bool,
}

impl Search {
    /// Returns the range of record timestamps, in Unix milliseconds.
    pub(super) fn times(&self) -> Result<RangeInclusive<i64>, PageError> {
        let parse = |text: &str, unset| {
            if text.is_empty() {
                Ok(unset)
            } else {
                parse_time(text)
            }
        };
        let times = parse(&self.from, i64::MIN)?..=parse(&self.to, i64::MAX)?;
        if times.is_empty() {
            return Err(PageError::bad_request(
                "The time “from” is later than the time “to”.",
            ));
        }
        Ok(times)
    }

    /// Returns `to` in UTC, or `None` if it is empty.
    pub(super) fn end_time(&self) -> Option<String> {
        parse_time(&self.to).ok().map(format::time)
    }

    pub(super) fn isolation(&self) -> IsolationLevel {
        if self.uncommitted {
            IsolationLevel::ReadUncommitted
        } else {
            IsolationLevel::ReadCommitted
        }
    }

    /// Returns whether a parameter under "More filters" is set.
    pub(super) fn has_options(&self) -> bool {
        [&self.key, &self.header, &self.field, &self.from, &self.to]
            .iter()
            .any(|text| !text.is_empty())
            || self.offset.is_some()
            || self.uncommitted
            || (self.key_as, self.value_as) != (View::Auto, View::Auto)
    }

    /// Returns the same search with open and aborted transactions.
    pub(super) fn with_uncommitted(&self) -> Search {
        Search {
            uncommitted: true,
            ..self.clone()
        }
    }

    pub(super) fn query_string(&self) -> String {
        serde_urlencoded::to_string(self).unwrap_or_default()
    }
}

/// The extractor of every message page. It rejects users who may not see records at all.
#[derive(Clone)]
pub(super) struct TopicRequest {
    pub(super) cx: Context,
    pub(super) topic: String,
    pub(super) search: Search,
}

impl FromRequestParts<Console> for TopicRequest {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, PageError> {
        let cx = Context::from_request_parts(parts, console)
            .await
            .map_err(PageError::unavailable)?;
        cx.require_full_access()?;
        let Path(topic) = Path::from_request_parts(parts, console)
            .await
            .map_err(PageError::bad_request)?;
        let page_fields: &[&str] = if cx.path.ends_with("/resend") {
            &RESEND_FIELDS
        } else if cx.path.ends_with("/download") {
            &["cursor", "skip_invalid"]
        } else {
            &["cursor"]
        };
        // Drop empty parameters before parsing: forms send their empty fields too, and an empty
        // string is not a valid number.
        let is_filter = |pair: &&str| {
            pair.split_once('=')
                .is_none_or(|(name, value)| !value.is_empty() && !page_fields.contains(&name))
        };
        let pairs = parts.uri.query().unwrap_or_default().split('&');
        let filled: Vec<_> = pairs.filter(is_filter).collect();
        let search: Search = serde_urlencoded::from_str(&filled.join("&"))
            .map_err(|error| PageError::bad_request(format!("The search is invalid: {error}.")))?;
        if search.offset.is_some_and(|offset| offset < 0) {
            return Err(PageError::bad_request("An offset cannot be negative."));
        }
        Ok(TopicRequest { cx, topic, search })
    }
}
