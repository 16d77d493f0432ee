//! The operations that Ottla needs from an object store.

use std::{collections::BTreeMap, fmt::Debug, ops::Range};

use bytes::Bytes;
use futures::future::BoxFuture;
use uuid::Uuid;

/// The sizes of objects in bytes, by their full names.
pub type ObjectSizes = BTreeMap<String, u64>;

/// Why an operation failed. After `Unavailable`, a write may still take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    #[error("{0} is missing from the bucket")]
    Missing(String),
    #[error("{0} exists in the bucket")]
    Exists(String),
    #[error("{name} in the bucket is corrupt: {reason}")]
    Corrupt { name: String, reason: String },
    #[error("cannot access {name} in the bucket: {reason}")]
    Unavailable { name: String, reason: String },
}

impl BucketError {
    pub fn corrupt(name: &str, reason: impl ToString) -> BucketError {
        BucketError::Corrupt {
            name: name.to_owned(),
            reason: reason.to_string(),
        }
    }

    pub fn unavailable(name: &str, reason: impl ToString) -> BucketError {
        BucketError::Unavailable {
            name: name.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// An object store, with the executor and the source of ids that go with it. Every call ends within
/// a time limit.
#[async_trait::async_trait]
pub trait Store: Debug + Send + Sync + 'static {
    /// Stores the concatenation of `parts`. With `must_be_new`, fails if the name exists.
    async fn put(
        &self,
        name: &str,
        parts: Vec<Bytes>,
        must_be_new: bool,
    ) -> Result<(), BucketError>;

    /// Downloads an object, or the byte `range` of it. May return fewer bytes than `range` covers.
    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, BucketError>;

    /// Returns all objects below a directory.
    async fn list(&self, directory: &str) -> Result<ObjectSizes, BucketError>;

    /// Returns the full names of the directories directly below `directory`.
    async fn list_directories(&self, directory: &str) -> Result<Vec<String>, BucketError>;

    /// Deletes the objects, ignoring those that do not exist.
    async fn delete(&self, names: &[String]) -> Result<(), BucketError>;

    /// Returns whether a deleted object may stay in the store, as far as its responses have shown.
    fn may_keep_versions(&self) -> bool {
        false
    }

    /// Runs a download in the background, so that it completes even if the request that started it
    /// is dropped.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    fn new_id(&self) -> Uuid {
        Uuid::new_v4()
    }
}
