//! Ottla's protocol extension for stray partitions: one tagged field (KIP-482) that holds JSON, at
//! the top level of the Kafka request with the same kind of effect. Other brokers ignore the field.
//!
//! | API | field in the request | field in the response |
//! |---|---|---|
//! | DescribeLogDirs | `null` | `Result<Vec<StrayPartition>, String>` |
//! | CreateTopics, CreatePartitions, for one topic | `Vec<StrayImport>` | none |
//! | DeleteTopics | ids of this broker's strays to purge | `Result<(), String>` |

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

pub use crate::value::TaggedFields;

/// The tag number of Ottla's stray-partition field, chosen far above the tags that Kafka uses.
const TAG: i32 = 20_308;

/// A stray partition: a log directory that the cluster metadata does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayPartition {
    /// Id of the broker that stores the stray directory.
    pub broker: i32,
    /// The unique id embedded in the stray directory's name.
    pub id: Uuid,
    /// Name of the stray directory on disk.
    pub directory: String,
    pub topic: String,
    /// The original topic id in Kafka's base64 notation, if known.
    pub topic_id: Option<String>,
    pub partition: i32,
    /// Total size of the stray log's segments in bytes.
    pub size_bytes: u64,
    /// The first readable offset of the stray log.
    pub log_start_offset: i64,
    /// The offset after the stray log's last batch.
    pub log_end_offset: i64,
    /// The leader epoch of the stray log's last batch, or 0 if the log is empty.
    pub last_epoch: i32,
    /// The error from reading the segments, if any. The size and offsets are then incomplete.
    pub error: Option<String>,
}

/// A request to use a stray directory as the log of a newly created partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayImport {
    /// Index of the new partition that receives the stray log.
    pub partition: i32,
    /// Id of the broker that stores the stray directory.
    pub broker: i32,
    /// The unique id embedded in the stray directory's name.
    pub id: Uuid,
    /// The original topic id in Kafka's base64 notation, if known.
    pub topic_id: Option<String>,
    /// The leader epoch of the stray log's last batch, or 0 if the log is empty.
    pub last_epoch: i32,
}

/// Encodes `value` as JSON in the stray-partition tagged field.
#[must_use]
pub fn encode(value: &impl Serialize) -> TaggedFields {
    encode_tag(TAG, value)
}

pub(crate) fn encode_tag(tag: i32, value: &impl Serialize) -> TaggedFields {
    // JSON serialization cannot fail for the types of the extensions.
    let json = serde_json::to_vec(value).unwrap_or_default();
    TaggedFields::from([(tag, json.into())])
}

/// Returns whether a message has the stray-partition tagged field, without parsing it.
#[must_use]
pub fn is_present(fields: &TaggedFields) -> bool {
    fields.contains_key(&TAG)
}

/// Decodes the stray-partition tagged field. Returns `None` if the field is absent.
#[must_use]
pub fn decode<T: DeserializeOwned>(fields: &TaggedFields) -> Option<Result<T, String>> {
    decode_tag(TAG, fields)
}

pub(crate) fn decode_tag<T: DeserializeOwned>(
    tag: i32,
    fields: &TaggedFields,
) -> Option<Result<T, String>> {
    let value = serde_json::from_slice(fields.get(&tag)?);
    // Omit the JSON parser's error message, because it quotes input that may be large.
    Some(
        value
            .map_err(|error| format!("the tagged field is malformed at column {}", error.column())),
    )
}
