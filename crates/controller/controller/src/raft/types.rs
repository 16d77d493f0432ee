//! The openraft type configuration: node ids, log entries and responses.

use std::{collections::BTreeSet, fmt};

use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

pub(crate) use ottla_metadata::ControllerAddress as Address;
use ottla_metadata::{Command, Outcome};
use ottla_types::{BrokerId, Level};

pub(crate) use crate::replica_key::ReplicaKey;

/// The payload of a raft log entry.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly every entry is a command; a box would cost each of them an allocation"
)]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) enum Proposal {
    /// A no-op written by a new leader. Once it is applied, so are all entries of earlier leaders.
    Activate,
    /// A metadata command, with the brokers that had a live heartbeat stream when it was proposed.
    Apply {
        #[serde(with = "encoded_command")]
        command: Command,
        live: BTreeSet<BrokerId>,
    },
}

impl Proposal {
    /// Returns the lowest level at which every controller can read this entry.
    pub(super) fn since(&self) -> Level {
        match self {
            Proposal::Activate => Level::V1,
            Proposal::Apply { command, .. } => command.since(),
        }
    }
}

/// Embeds a command as bytes, so that its serde code is compiled only in `ottla-metadata`.
mod encoded_command {
    use ottla_metadata::Command;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(command: &Command, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&command.encode())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Command, D::Error> {
        Command::decode(&bytes::Bytes::deserialize(from)?).map_err(D::Error::custom)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Proposal::Activate => "activate",
            Proposal::Apply { .. } => "command",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Decision {
    /// The command's outcome; `None` for entries that carry none.
    pub(crate) outcome: Option<Outcome>,
}

openraft::declare_raft_types!(
    pub(crate) TypeConfig:
        D = Proposal,
        R = Decision,
        NodeId = ReplicaKey,
        Node = Address,
);

pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Membership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, Vec<u8>>;

/// Returns the id of a log entry written by node 0.
#[cfg(test)]
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(Vote::new(term, 0.into()).leader_id, index)
}

/// openraft's storage suite names nodes by number.
#[cfg(test)]
impl From<u64> for ReplicaKey {
    fn from(number: u64) -> ReplicaKey {
        let node_id = BrokerId(i32::try_from(number).unwrap());
        ReplicaKey {
            node_id,
            directory_id: uuid::Uuid::nil(),
        }
    }
}
