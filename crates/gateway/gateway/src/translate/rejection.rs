//! An error code with a message, for a request or for one of its items.

use std::collections::BTreeSet;

use ottla_wire::ErrorCode;

/// The error message of a denial. Only the audit log has the reason.
pub const DENIED: &str = "authorization failed";

/// The error code and the error message that a response carries for a request, or for one of its
/// items.
pub type Rejection = (ErrorCode, String);

/// Returns an `Err` with the given Kafka error code and message.
pub fn reject<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Rejection> {
    Err((code, message.into()))
}

pub fn denial(code: ErrorCode) -> Rejection {
    (code, DENIED.to_owned())
}

pub fn find_duplicates<K: Ord + Clone>(keys: impl Iterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    keys.filter(|key| !seen.insert(key.clone())).collect()
}

/// Returns a filter that passes only the first item with each key.
pub fn first_by<T, K: Ord>(key: impl Fn(&T) -> K) -> impl FnMut(&T) -> bool {
    let mut seen = BTreeSet::new();
    move |item| seen.insert(key(item))
}
