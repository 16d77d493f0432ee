//! Ottla's protocol extension for stray partitions: one tagged field (KIP-482) that holds JSON, at
//! the top level of the Kafka request with the same kind of effect. Other brokers ignore the field.
//!
//! | API | field in the request | field in the response |
//! |---|---|---|
//! | DescribeLogDirs | `null` | `Result<Vec<StrayPartition>, String>` |
//! | CreateTopics, CreatePartitions, for one topic | `Vec<StrayImport>` | none |
//! | DeleteTopics | ids of this broker's strays to purge | `Result<(), String>` |

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

/// Far above Kafka's own tags, which count from zero.
const TAG: i32 = 20_308;

/// The unknown tagged fields of a message.
pub type TaggedFields = BTreeMap<i32, Bytes>;

/// One stray directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayPartition {
    /// The broker that has it.
    pub broker: i32,
    /// The id in the directory's name.
    pub id: Uuid,
    /// The directory's name.
    pub directory: String,
    /// The topic that it belonged to.
    pub topic: String,
    /// That topic's id in Kafka's notation, if known.
    pub topic_id: Option<String>,
    /// The partition that it belonged to.
    pub partition: i32,
    /// Size of its segments.
    pub size_bytes: u64,
    /// First offset that was readable.
    pub log_start_offset: i64,
    /// The offset after its last batch.
    pub log_end_offset: i64,
    /// The leader epoch of its last batch; zero for an empty log.
    pub last_epoch: i32,
    /// Why its segments cannot be read, in which case the numbers are incomplete.
    pub error: Option<String>,
}

/// The stray that becomes the log of a new partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayImport {
    /// The new partition.
    pub partition: i32,
    /// See [`StrayPartition::broker`].
    pub broker: i32,
    /// See [`StrayPartition::id`].
    pub id: Uuid,
    /// See [`StrayPartition::topic_id`].
    pub topic_id: Option<String>,
    /// See [`StrayPartition::last_epoch`].
    pub last_epoch: i32,
}

/// Tagged fields that carry `value`, one of the types in the table above.
#[must_use]
pub fn encode(value: &impl Serialize) -> TaggedFields {
    // Those types always encode.
    let json = serde_json::to_vec(value).unwrap_or_default();
    TaggedFields::from([(TAG, json.into())])
}

/// The value that a message carries, or why it is malformed; `None` without the field.
#[must_use]
pub fn decode<T: DeserializeOwned>(fields: &TaggedFields) -> Option<Result<T, String>> {
    let value = serde_json::from_slice(fields.get(&TAG)?);
    // The parser's own message quotes the input, which may be large.
    Some(
        value.map_err(|error| format!("the stray field is malformed at column {}", error.column())),
    )
}
