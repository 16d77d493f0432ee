//! Formats of a log directory's metadata files: `meta.properties`, the clean-shutdown marker, the
//! boot id, and each partition's `partition.metadata`.

use std::collections::BTreeMap;

use ottla_types::{BrokerEpoch, TopicId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::MetaError;

pub(crate) const META: &str = "meta.properties";
pub(crate) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
pub(crate) const LOCK: &str = ".lock";
/// Ottla-specific key in `meta.properties` that identifies the controller quorum's bootstrap.
const FORMATION: &str = "ottla.formation.id";
/// Ottla-specific file with the kernel boot id under which the directory was last opened.
pub(crate) const BOOT: &str = "ottla-boot";
/// Ottla-specific empty file. It shows that a sync has failed since the last clean shutdown, so that the
/// page cache may have data that the disk lacks. It is never synced, because it matters only for as
/// long as that cache exists.
pub(crate) const FAILED_SYNC: &str = "ottla-failed-sync";

/// Placeholder formation id for a directory formatted by `kafka-storage.sh` whose broker has not
/// joined yet. It is written before any partition, to distinguish the directory from one that Kafka
/// used.
pub(crate) const NOT_JOINED: Uuid = Uuid::max();

/// The contents of `meta.properties`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MetaProperties {
    pub(crate) cluster_id: Option<String>,
    /// Identifies the controller quorum's bootstrap. Nil if unknown, or if Kafka wrote the file.
    pub(crate) formation_id: Uuid,
    pub(crate) node_id: i32,
    pub(crate) directory_id: Uuid,
}

impl MetaProperties {
    /// Returns the controller quorum's formation id, or `None` if the broker has not joined a
    /// cluster.
    pub(crate) fn formation(&self) -> Option<Uuid> {
        (self.cluster_id.is_some() && self.formation_id != NOT_JOINED).then_some(self.formation_id)
    }

    /// Returns whether Kafka wrote the file. Ottla never writes a cluster id without a formation
    /// id.
    pub(crate) fn written_by_kafka(&self) -> bool {
        self.cluster_id.is_some() && self.formation_id.is_nil()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut text = String::from("#\n");
        if let Some(cluster_id) = &self.cluster_id {
            text.push_str(&format!("cluster.id={cluster_id}\n"));
        }
        if !self.formation_id.is_nil() {
            text.push_str(&format!("{FORMATION}={}\n", self.formation_id));
        }
        // Kafka formats directory ids like topic ids, as base64.
        if let Some(id) = TopicId::new(self.directory_id) {
            text.push_str(&format!("directory.id={id}\n"));
        }
        text.push_str(&format!("node.id={}\nversion=1\n", self.node_id));
        text.into_bytes()
    }

    /// Parses `meta.properties`. Uses `new_id` if `directory.id` is missing, as with older Kafka
    /// versions.
    pub(crate) fn decode(bytes: &[u8], new_id: Uuid) -> Result<MetaProperties, MetaError> {
        let text = std::str::from_utf8(bytes).map_err(|_| MetaError::Encoding)?;
        let properties = java_properties::read(text.as_bytes()).map_err(MetaError::Syntax)?;
        let values: BTreeMap<&str, &str> = properties
            .iter()
            .map(|(key, value)| (key.as_str(), value.trim()))
            .collect();
        let version = values.get("version").copied().unwrap_or_default();
        if version == "0" {
            return Err(MetaError::ZooKeeper);
        }
        if version != "1" {
            return Err(MetaError::Version(version.to_owned()));
        }
        let node_id = values.get("node.id").ok_or(MetaError::NoNodeId)?;
        let node_id = node_id
            .parse()
            .map_err(|_| MetaError::NodeId((*node_id).to_owned()))?;
        let directory_id = match values.get("directory.id") {
            None => new_id,
            Some(text) => text
                .parse::<TopicId>()
                .map_err(|error| MetaError::Id {
                    key: "directory.id",
                    error: error.into(),
                })?
                .uuid(),
        };
        let formation_id = match values.get(FORMATION) {
            None => Uuid::nil(),
            Some(text) => Uuid::parse_str(text).map_err(|error| MetaError::Id {
                key: FORMATION,
                error: error.into(),
            })?,
        };
        let cluster_id = values.get("cluster.id").map(|id| (*id).to_owned());
        Ok(MetaProperties {
            cluster_id,
            formation_id,
            node_id,
            directory_id,
        })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CleanShutdown {
    version: i32,
    #[serde(default = "no_epoch")]
    broker_epoch: i64,
}

fn no_epoch() -> i64 {
    -1
}

/// Encodes the clean-shutdown marker, which holds the broker epoch (guarantee `crash-recovery`).
pub(crate) fn encode_clean_shutdown(broker_epoch: Option<BrokerEpoch>) -> Vec<u8> {
    let broker_epoch = broker_epoch.map_or(-1, BrokerEpoch::get);
    // Serializing two integers cannot fail.
    serde_json::to_vec(&CleanShutdown {
        version: 0,
        broker_epoch,
    })
    .unwrap_or_default()
}

/// Parses the clean-shutdown marker. A malformed marker yields `None`, meaning an unclean shutdown.
pub(crate) fn decode_clean_shutdown(bytes: &[u8]) -> Option<Option<BrokerEpoch>> {
    let marker: CleanShutdown = serde_json::from_slice(bytes).ok()?;
    Some(BrokerEpoch::new(marker.broker_epoch))
}

pub(crate) fn encode_boot(boot_id: &str) -> Vec<u8> {
    ottla_format::BOOT.seal(boot_id.as_bytes())
}

pub(crate) fn decode_boot(bytes: &[u8]) -> Option<String> {
    ottla_format::BOOT.open_text(bytes).ok().map(str::to_owned)
}

/// Encodes `partition.metadata`, which holds the topic id.
pub(crate) fn encode_partition_metadata(topic_id: TopicId) -> Vec<u8> {
    format!("version: 0\ntopic_id: {topic_id}\n").into_bytes()
}

/// Parses the topic id from `partition.metadata`.
pub(crate) fn decode_partition_metadata(bytes: &[u8]) -> Option<TopicId> {
    parse_partition_metadata(std::str::from_utf8(bytes).ok()?).ok()
}

/// Why a `partition.metadata` file has no usable topic id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartitionMetadataError {
    #[error("not version 0")]
    Version,
    #[error("no valid topic id")]
    TopicId,
}

/// Parses the topic id from the text of `partition.metadata`.
///
/// # Errors
/// Fails if the version or the topic id is missing or invalid.
pub fn parse_partition_metadata(text: &str) -> Result<TopicId, PartitionMetadataError> {
    let value = |key| {
        text.lines()
            .filter_map(|line| line.split_once(':'))
            .find(|(name, _)| name.trim() == key)
            .map(|(_, value)| value.trim())
    };
    if value("version") != Some("0") {
        return Err(PartitionMetadataError::Version);
    }
    let topic_id = value("topic_id").and_then(|id| id.parse().ok());
    topic_id.ok_or(PartitionMetadataError::TopicId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_files_of_a_log_directory_round_trip() {
        let meta = MetaProperties {
            cluster_id: Some("abc".to_owned()),
            formation_id: Uuid::from_u128(9),
            node_id: 3,
            directory_id: Uuid::from_u128(77),
        };
        assert_eq!(
            MetaProperties::decode(&meta.encode(), Uuid::nil()).unwrap(),
            meta
        );
        let epoch = BrokerEpoch::new(12);
        assert_eq!(
            encode_clean_shutdown(epoch),
            br#"{"version":0,"brokerEpoch":12}"#
        );
        assert_eq!(
            decode_clean_shutdown(&encode_clean_shutdown(epoch)),
            Some(epoch)
        );
        assert_eq!(decode_clean_shutdown(b"{\"version\":0}"), Some(None));
        assert_eq!(decode_clean_shutdown(b""), None);
        assert_eq!(decode_boot(&encode_boot("x-y")), Some("x-y".to_owned()));
        assert_eq!(decode_boot(b"x-y"), None);
        let id = TopicId::new(Uuid::from_u128(5)).unwrap();
        assert_eq!(
            decode_partition_metadata(&encode_partition_metadata(id)),
            Some(id)
        );
        assert_eq!(
            decode_partition_metadata(b"version: 1\ntopic_id: x\n"),
            None
        );
    }

    #[test]
    fn parses_meta_properties_written_by_kafka() {
        let text = b"#\n#Fri Jan 02 10:11:12 UTC 2026\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n\
            directory.id=AAECAwQFBgcICQoLDA0ODw\nnode.id=1\nversion=1\n";
        let meta = MetaProperties::decode(text, Uuid::nil()).unwrap();
        assert_eq!(meta.node_id, 1);
        assert_eq!(meta.cluster_id.as_deref(), Some("MkU3OEVBNTcwNTJENDM2Qg"));
        assert_eq!(
            meta.directory_id,
            Uuid::from_u128(0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f)
        );
    }

    #[test]
    fn golden_boot_file() {
        ottla_golden::check_bytes(ottla_types::Level::V1, "ottla-boot", &encode_boot("x-y"));
    }
}
