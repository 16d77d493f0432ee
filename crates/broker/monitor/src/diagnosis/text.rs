//! The wording that all rules share.

use std::fmt::Display;

use ottla_stats::{Diagnosis, RecordLocation};
use ottla_types::{Cause, GroupStatus, Reported};

use crate::activity::ClientIdentity;

/// The most partitions or topics that a sentence names.
pub(super) const NAMED_MAX: usize = 3;

pub(super) fn stuck(cause: Cause, summary: String, advice: impl Into<String>) -> Diagnosis {
    finding(GroupStatus::Stuck, cause, summary, advice)
}

pub(super) fn warning(cause: Cause, summary: String, advice: impl Into<String>) -> Diagnosis {
    finding(GroupStatus::Warning, cause, summary, advice)
}

pub(super) fn finding(
    status: GroupStatus,
    cause: Cause,
    summary: String,
    advice: impl Into<String>,
) -> Diagnosis {
    Diagnosis {
        cause: Some(Reported::Known(cause)),
        advice: advice.into(),
        ..Diagnosis::new(status, summary)
    }
}

/// Names a client, as in "client billing-1 on 10.0.0.5".
pub(super) fn client(client: &ClientIdentity) -> String {
    match client.client_id.as_str() {
        "" => format!("client on {}", client.address),
        id => format!("client {id:.100} on {}", client.address),
    }
}

/// Rounds a duration down, as in "45 s" or "3 min".
pub(super) fn duration(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

/// Returns, for example, "1 record" or "2 records".
pub(super) fn counted<N: Display>(count: N, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// Joins the first few items, as in "a, b, c and 2 more".
pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let named = items.by_ref().take(NAMED_MAX);
    let mut named = Vec::from_iter(named.map(|item| item.to_string()));
    let last = match items.count() {
        0 => named.pop().unwrap_or_default(),
        more => format!("{more} more"),
    };
    if named.is_empty() {
        return last;
    }
    format!("{} and {last}", named.join(", "))
}

/// Returns, for example, "events-0 offset 5 and events-1 offset 7".
pub(super) fn locations(records: &[RecordLocation]) -> String {
    let name = |at: &RecordLocation| format!("{}-{} offset {}", at.topic, at.partition, at.offset);
    list(records.iter().map(name))
}

/// Adds links to the records that [`locations`] names.
pub(super) fn with_records(diagnosis: Diagnosis, mut records: Vec<RecordLocation>) -> Diagnosis {
    records.truncate(NAMED_MAX);
    Diagnosis {
        records,
        ..diagnosis
    }
}
