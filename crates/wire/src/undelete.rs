//! Ottla's protocol extension for deleted topics: one tagged field (KIP-482) that holds JSON, in a
//! CreateTopics request without topics and in its response. Other brokers ignore the field.
//!
//! A client lists the deleted topics, has every broker check its logs of one, and passes the results
//! to the undelete. The response is a [`Response`] with the type that each [`Request`] names.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use crate::strays::{TaggedFields, decode_tag, encode_tag};

/// The tag number, next to that of [`crate::strays`].
const TAG: i32 = 20_309;

/// An operation on deleted topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Returns `Vec<DeletedTopic>`.
    List,
    /// Returns the receiving broker's [`CheckedLogs`].
    Check(DeletionId),
    /// Brings the topic back, and returns `()`.
    Undelete(DeletionId, Vec<CheckedLogs>),
    /// Ends the topic's delay now, and returns `()`.
    Purge(DeletionId),
}

/// A result, or a Kafka error code with a message.
pub type Response<T> = Result<T, (i16, String)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionId {
    pub topic_id: Uuid,
    pub index: u64,
}

/// A deleted topic that has not been purged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// Identifies the deletion in other requests.
    pub id: DeletionId,
    pub name: String,
    pub partitions: usize,
    /// The time of the deletion, in milliseconds since the Unix epoch.
    pub deleted_at_ms: i64,
    /// The end of the delay, likewise. A full disk or an erasure deadline purges the topic earlier.
    pub purge_at_ms: i64,
}

/// The partitions of a deleted topic whose logs one broker has intact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedLogs {
    pub broker: i32,
    /// The broker's epoch during the check.
    pub broker_epoch: i64,
    pub partitions: Vec<i32>,
}

/// Encodes a [`Request`] or a [`Response`].
#[must_use]
pub fn encode(value: &impl Serialize) -> TaggedFields {
    encode_tag(TAG, value)
}

/// Decodes a [`Request`] or a [`Response`]. Returns `None` if the field is absent.
#[must_use]
pub fn decode<T: DeserializeOwned>(fields: &TaggedFields) -> Option<Result<T, String>> {
    decode_tag(TAG, fields)
}
