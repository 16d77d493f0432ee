//! Keys and values of the controller's store.
//!
//! | column family | key | value |
//! |---|---|---|
//! | `meta` | `identity`, `vote`, `committed`, `purged`, `snapshot`, `generation`, `generations`, `writes`, `superseded` | see the types here |
//! | `log` | index, 8 bytes big-endian | entry |
//! | `snapshot` | snapshot number and chunk number, 8 + 4 bytes big-endian | raw bytes |
//!
//! Values are encoded by the metadata crate's codec: a version byte, then msgpack with names.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use ottla_metadata::{ClusterState, CodecError, codec};
use ottla_types::BrokerId;

use super::types::{Entry, SnapshotMeta};

pub(crate) const META: &str = "meta";
pub(crate) const LOG: &str = "log";
pub(crate) const SNAPSHOT: &str = "snapshot";

pub(crate) const KEY_IDENTITY: &[u8] = b"identity";
pub(crate) const KEY_VOTE: &[u8] = b"vote";
pub(crate) const KEY_COMMITTED: &[u8] = b"committed";
pub(crate) const KEY_PURGED: &[u8] = b"purged";
pub(crate) const KEY_SNAPSHOT: &[u8] = b"snapshot";
pub(crate) const KEY_GENERATION: &[u8] = b"generation";
pub(crate) const KEY_GENERATIONS: &[u8] = b"generations";
pub(crate) const KEY_WRITES: &[u8] = b"writes";
pub(crate) const KEY_SUPERSEDED: &[u8] = b"superseded";

/// The size of a stored snapshot chunk, which keeps each RocksDB write short.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// The node id and directory id of a store, written when it is created (guarantee
/// `unique-node-identity`) or recovered (guarantee `safe-quorum-recovery`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) node_id: BrokerId,
    pub(crate) directory_id: Uuid,
}

/// The header of the current snapshot. Its chunks are stored under keys prefixed with `number`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    pub(crate) meta: SnapshotMeta,
    pub(crate) number: u64,
    pub(crate) chunks: u32,
    pub(crate) size_bytes: u64,
    pub(crate) crc32c: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} in the controller's store: {reason}")]
pub(crate) struct BadValue {
    what: &'static str,
    reason: String,
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    codec::encode(value)
}

pub(crate) fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, BadValue> {
    codec::decode(bytes).map_err(|error| bad_value(what, &error))
}

pub(crate) fn decode_entry(bytes: &[u8]) -> Result<Entry, BadValue> {
    decode("entry", bytes)
}

pub(crate) fn decode_snapshot(bytes: &[u8]) -> Result<ClusterState, BadValue> {
    ClusterState::decode(bytes).map_err(|error| bad_value("snapshot", &error))
}

fn bad_value(what: &'static str, error: &CodecError) -> BadValue {
    let reason = error.to_string();
    BadValue { what, reason }
}

pub(crate) fn log_key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

pub(crate) fn log_index(key: &[u8]) -> Result<u64, BadValue> {
    let bytes = <[u8; 8]>::try_from(key).map_err(|_| BadValue {
        what: "log key",
        reason: format!("{} bytes", key.len()),
    })?;
    Ok(u64::from_be_bytes(bytes))
}

pub(crate) fn chunk_key(number: u64, chunk: u32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&number.to_be_bytes());
    key[8..].copy_from_slice(&chunk.to_be_bytes());
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Proposal, ReplicaKey, Vote, log_id};
    use openraft::{EntryPayload, Membership};
    use ottla_metadata::Command;
    use std::collections::{BTreeMap, BTreeSet};

    fn key(node: i32) -> ReplicaKey {
        ReplicaKey {
            node_id: BrokerId(node),
            directory_id: Uuid::from_u128(77),
        }
    }

    #[test]
    fn log_keys_sort_as_their_indices() {
        for (low, high) in [(0, 1), (255, 256), (u64::MAX - 1, u64::MAX)] {
            assert!(log_key(low) < log_key(high));
            assert_eq!(log_index(&log_key(high)), Ok(high));
        }
        assert!(log_index(&[1, 2, 3]).is_err());
        assert!(chunk_key(1, u32::MAX) < chunk_key(2, 0));
    }

    #[test]
    fn golden_entries_and_votes_survive_the_round_trip() {
        let mut encoded = Vec::new();
        let log_id = log_id(3, 9);
        let nodes = BTreeMap::from([(
            key(1),
            crate::raft::types::Address {
                host: "a".to_owned(),
                port: 1,
            },
        )]);
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal::Activate),
            EntryPayload::Normal(Proposal::Apply {
                command: Command::UnregisterBroker {
                    broker_id: BrokerId(4),
                },
                live: [BrokerId(1)].into(),
            }),
            EntryPayload::Membership(
                Membership::new(vec![BTreeSet::from([key(1)])], nodes).unwrap(),
            ),
        ];
        for payload in payloads {
            let entry = Entry { log_id, payload };
            encoded.extend(encode(&entry));
            assert_eq!(decode_entry(&encode(&entry)), Ok(entry));
        }
        let vote = Vote::new_committed(7, key(2));
        assert_eq!(decode::<Vote>("vote", &encode(&vote)), Ok(vote));
        assert!(decode::<Vote>("vote", b"\x01junk").is_err());
        encoded.extend(encode(&vote));
        ottla_golden::check_bytes(ottla_types::Level::V1, "raft-log", &encoded);
    }

    #[test]
    fn golden_snapshot_head_survives_the_round_trip() {
        let head = SnapshotHead {
            meta: SnapshotMeta::default(),
            number: 3,
            chunks: 2,
            size_bytes: 1_048_577,
            crc32c: 17,
        };
        ottla_golden::check_bytes(ottla_types::Level::V1, "raft-snapshot-head", &encode(&head));
        assert_eq!(decode::<SnapshotHead>("snapshot", &encode(&head)), Ok(head));
    }
}
