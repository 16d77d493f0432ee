//! The records of the registry's topic, in Confluent's format: JSON keys and JSON values.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{content::Version, timeline::Timeline};

/// The subject of the NOOP record that preserves a context's highest id when its schemas are
/// permanently deleted. Other registries ignore NOOP records.
const ID_MAX_SUBJECT: &str = "__ottla_max_id";
/// The subject of the NOOP record that stores the last [`Timeline`] in which a context has skipped
/// ids.
const TIMELINE_SUBJECT: &str = "__ottla_timeline";

/// A record key. Compaction compares keys byte by byte, so the fields must be serialized in the
/// same order as in Confluent's registry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) keytype: KeyType,
    /// The subject or context. `None` for the global config and mode.
    pub(crate) subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    #[serde(default)]
    magic: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum KeyType {
    Schema,
    Config,
    Mode,
    /// Soft-deletes a subject up to the version in the value.
    DeleteSubject,
    /// Permanently deletes a subject's soft-deleted versions. Only other registries write this key
    /// type.
    ClearSubject,
    Noop,
    #[serde(other)]
    Other,
}

/// A change to the registry. A null value is a tombstone.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) key: Key,
    pub(crate) value: Value,
}

impl Key {
    fn new(keytype: KeyType, subject: &str, version: Option<i32>) -> Key {
        Key {
            keytype,
            subject: (!subject.is_empty()).then(|| subject.to_owned()),
            version,
            magic: u8::from(keytype == KeyType::Schema),
        }
    }

    pub(crate) fn decode(key: &[u8]) -> serde_json::Result<Key> {
        let key: Key = serde_json::from_slice(key)?;
        let subject = key.subject.unwrap_or_default();
        Ok(Key::new(key.keytype, &subject, key.version))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a key has only strings and numbers")
    }
}

impl Record {
    /// Creates a record about a subject or a context.
    pub(crate) fn new(keytype: KeyType, subject: &str, mut value: Value) -> Record {
        if value.is_object() && !subject.is_empty() {
            value["subject"] = subject.into();
        }
        Record {
            key: Key::new(keytype, subject, None),
            value,
        }
    }

    pub(crate) fn schema(version: &Version, deleted: bool) -> Record {
        let mut value = version.to_json();
        value["deleted"] = deleted.into();
        Record {
            value,
            ..Record::tombstone(version)
        }
    }

    pub(crate) fn tombstone(version: &Version) -> Record {
        Record {
            key: Key::new(KeyType::Schema, &version.subject, Some(version.version)),
            value: Value::Null,
        }
    }

    pub(crate) fn skipped_ids(context: &str, timeline: Timeline) -> Record {
        Record::new(
            KeyType::Noop,
            &format!("{context}{TIMELINE_SUBJECT}"),
            json!({"timeline": timeline}),
        )
    }

    pub(crate) fn id_max(context: &str, id: i32) -> Record {
        Record::new(
            KeyType::Noop,
            &format!("{context}{ID_MAX_SUBJECT}"),
            json!({"maxId": id}),
        )
    }
}
