//! An error code with a message, for a request or for one of its items.

use std::collections::BTreeSet;

use ottla_wire::ErrorCode;

/// The error message of a denied request. It gives no reason: only the audit log does.
pub const DENIED: &str = "authorization failed";

/// The error code and the error message that a response carries for a request, or for one of its
/// items.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Rejection {
    pub code: ErrorCode,
    pub message: String,
}

impl Rejection {
    /// Creates a rejection. The code of a domain error comes from [`super::error_code`].
    pub fn new(code: ErrorCode, message: impl ToString) -> Rejection {
        Rejection {
            code,
            message: message.to_string(),
        }
    }

    /// Returns the values of a response's two error fields.
    pub fn into_parts(self) -> (ErrorCode, String) {
        (self.code, self.message)
    }
}

/// Returns an `Err` with the given Kafka error code and message.
pub fn reject<T>(code: ErrorCode, message: impl ToString) -> Result<T, Rejection> {
    Err(Rejection::new(code, message))
}

pub fn denial(code: ErrorCode) -> Rejection {
    Rejection::new(code, DENIED)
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
