//! What the metadata records about the controller quorum: its voters, the changes that operators
//! requested (KIP-853), and its recoveries.
//!
//! # Invariant (guarantee `safe-quorum-recovery`)
//! Each recovery continues the metadata log in a recovery epoch of its own, which is a range of
//! 2^40 indexes. A broker epoch is a log index, so it is never reissued, and it shows which
//! recovery issued it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{BrokerEpoch, BrokerId};

/// The number of low bits of a log index that count entries within one recovery epoch. The higher
/// bits are the recovery epoch.
pub(crate) const INDEX_BITS_PER_RECOVERY: u32 = 40;

/// The host and port at which other nodes reach a controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ControllerAddress {
    pub host: String,
    /// The port of the first listener in `controller.listener.names`.
    pub port: u16,
}

impl std::fmt::Display for ControllerAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The controller quorum as brokers and controllers see it in the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QuorumRecord {
    /// The voters after the last completed change. Raft's own membership is authoritative.
    pub voters: BTreeMap<BrokerId, ControllerAddress>,
    /// The nodes whose last request was AddRaftVoter, whatever `controller.quorum.voters` says.
    pub added: BTreeMap<BrokerId, ControllerAddress>,
    /// The nodes whose last request was RemoveRaftVoter, whatever `controller.quorum.voters` says.
    pub removed: BTreeSet<BrokerId>,
    /// The former voters that were named in an UnregisterController request. They are observers
    /// only while they run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unregistered: BTreeSet<BrokerId>,
    /// Every `ottla quorum recover` that led to this metadata, oldest first.
    pub recoveries: Vec<Recovery>,
}

/// One recovery of the quorum from a single surviving controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recovery {
    pub id: Uuid,
    /// The log index at which the metadata continued.
    pub index: u64,
}

/// A change to what the metadata records about the quorum's voters and recoveries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum QuorumCommand {
    /// Requests that a node becomes a voter. The active controller validates the request before it
    /// proposes it, and changes the raft membership afterwards.
    AddVoter {
        /// The controller's `node.id`.
        node_id: BrokerId,
        /// The directory that the node must have; `None` accepts any.
        directory_id: Option<Uuid>,
        address: ControllerAddress,
    },
    /// Requests that a node stops being a voter. Handled like [`QuorumCommand::AddVoter`].
    RemoveVoter {
        /// The controller's `node.id`.
        node_id: BrokerId,
        /// The directory that the voter must have; `None` accepts any.
        directory_id: Option<Uuid>,
    },
    /// Publishes the voters to the brokers.
    SetVoters(BTreeMap<BrokerId, ControllerAddress>),
    /// Continues from the metadata of one controller, which may lack the latest changes. Applied at
    /// [`crate::Image::recovery_index`], and never proposed.
    Recover {
        id: Uuid,
        /// The node id of the surviving controller.
        survivor: BrokerId,
    },
    /// Declares that a former voter will not return (KIP-1312). Validated like a voter change.
    Unregister(BrokerId),
}

impl QuorumRecord {
    pub(crate) fn is_empty(&self) -> bool {
        *self == QuorumRecord::default()
    }

    /// Returns the nodes that should be voters, given those in `controller.quorum.voters`
    /// (guarantee `durable-metadata`).
    pub fn wanted(&self, configured: impl IntoIterator<Item = BrokerId>) -> BTreeSet<BrokerId> {
        let listed = configured.into_iter().chain(self.added.keys().copied());
        listed.filter(|id| !self.removed.contains(id)).collect()
    }

    /// Returns whether the last request for this node was to add it; `None` if there was none.
    pub fn last_request(&self, node_id: BrokerId) -> Option<bool> {
        let added = self.added.contains_key(&node_id);
        (added || self.removed.contains(&node_id)).then_some(added)
    }

    /// Returns whether this metadata descends from the quorum (original or recovered) that issued
    /// the broker epoch.
    pub fn descends_from_issuer(&self, epoch: BrokerEpoch) -> bool {
        let recovery_epoch = epoch.get().unsigned_abs() >> INDEX_BITS_PER_RECOVERY;
        let mut recoveries = self.recoveries.iter();
        recovery_epoch == 0
            || recoveries
                .any(|recovery| recovery.index >> INDEX_BITS_PER_RECOVERY == recovery_epoch)
    }
}
