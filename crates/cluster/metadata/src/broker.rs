//! What a broker declares when it registers, and the record that the controller keeps of it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{
    BrokerCondition, BrokerEpoch, BrokerFlag, BrokerId, FlushMode, Levels, PartitionId,
};

use crate::Demotion;

/// The number of former directories that a broker's record keeps.
const FORMER_DIRECTORIES_MAX: usize = 64;

/// Whether a listener uses TLS, SASL, both or neither, as in `listener.security.protocol.map`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityProtocol {
    Plaintext,
    /// TLS without SASL.
    Ssl,
    /// SASL without TLS.
    SaslPlaintext,
    SaslSsl,
}

/// The address that a broker advertises to the clients of one listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    /// The listener's name, upper case.
    pub listener: String,
    pub host: String,
    pub port: u16,
    pub security: SecurityProtocol,
}

/// A broker's current registration, with its fencing, shutdown and disk state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerRecord {
    /// The broker's `node.id`.
    pub broker_id: BrokerId,
    /// The broker epoch, which is the metadata log index of the registration.
    pub epoch: BrokerEpoch,
    /// A random id that is regenerated on every process start and re-registration.
    pub incarnation: Uuid,
    /// The ids of the log directories; a new id means a new disk. A directory that fails is removed
    /// from the list, unless it is the last.
    pub directory_ids: Vec<Uuid>,
    /// The ids of the most recent directories that have failed or were removed, since the broker
    /// first had several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_directory_ids: Vec<Uuid>,
    /// Advertised addresses of the Kafka listeners.
    pub endpoints: Vec<Endpoint>,
    /// The `host:port` of the broker's replication service.
    pub replication_address: String,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
    pub supported_levels: Levels,
    /// Whether the broker is fenced: it cannot lead or join an ISR, and is not advertised to
    /// clients.
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown and cannot be elected.
    pub in_controlled_shutdown: bool,
    /// Set once all log directories have failed in this registration, which takes all of the
    /// broker's replicas offline (guarantee `disk-failure-isolation`).
    pub offline_directories: Vec<Uuid>,
    /// Whether all of the broker's disks are full or stalled. If so, it leads only as a last resort
    /// (guarantees `full-disk-tolerance`, `slow-nodes-demoted`).
    pub no_space: bool,
    /// The broker's flush mode for topics that do not configure one.
    pub default_flush_mode: FlushMode,
    /// The broker epoch that the log directory is known to have persisted.
    pub directory_epoch: DirectoryEpoch,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub flags: BTreeSet<BrokerFlag>,
    /// The demotions of the whole broker and of single log directories, at most one each. A new
    /// registration has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub demotions: Vec<Demotion>,
}

/// The broker epoch stored in a log directory, which identifies an older copy of that directory
/// (guarantee `stale-disks-detected`; the previous broker epoch of KIP-966).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DirectoryEpoch {
    /// The log directory durably stores this broker epoch or a later one.
    pub recorded: Option<BrokerEpoch>,
    /// Whether the broker will store the broker epoch of this registration before it asks to be
    /// unfenced. False if the broker cannot write, for example on a full disk.
    pub will_record: bool,
    /// Set by the controller: the directory is an older copy. Cleared when the broker is unfenced.
    pub stale: bool,
}

impl BrokerRecord {
    /// Returns whether the broker may lead and join ISRs: it is unfenced, is not shutting down, and
    /// has no failed disk.
    pub fn in_service(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown && self.offline_directories.is_empty()
    }

    /// Returns the demotion of the whole broker, if any. Demotions of single disks are not
    /// included.
    #[inline]
    pub fn demotion(&self) -> Option<&Demotion> {
        self.demotions
            .iter()
            .find(|demotion| demotion.directory.is_none())
    }

    /// Returns whether the broker is demoted because it makes no progress at all.
    pub fn is_stuck(&self) -> bool {
        self.demotion()
            .is_some_and(|demotion| demotion.cause.is_hang())
    }

    /// Returns whether one of the broker's several disks is demoted.
    pub fn has_demoted_disk(&self) -> bool {
        self.demotions
            .iter()
            .any(|demotion| demotion.directory.is_some())
    }

    /// Returns whether [`BrokerRecord::no_space`] is set, and not because of a demoted disk.
    pub fn is_full(&self) -> bool {
        self.no_space && !self.has_demoted_disk()
    }

    pub fn has(&self, flag: BrokerFlag) -> bool {
        self.flags.contains(&flag)
    }

    /// Returns the conditions to show an operator, such as down, full or demoted. Empty for a
    /// healthy broker.
    pub fn conditions(&self) -> Vec<BrokerCondition> {
        let down = (!self.in_service()).then_some(BrokerCondition::Down);
        let full = self.is_full().then_some(BrokerCondition::Full);
        let flags = self.flags.iter().copied().map(BrokerCondition::from);
        let demoted = self.demotion().map(|_| BrokerCondition::Demoted);
        let disk = self
            .has_demoted_disk()
            .then_some(BrokerCondition::DemotedDisk);
        [down, full, demoted, disk]
            .into_iter()
            .flatten()
            .chain(flags)
            .collect()
    }

    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        self.flags.iter().map(|flag| flag.name())
    }

    /// Returns whether the broker's replicas are to be rebuilt on other brokers.
    pub(crate) fn is_leaving(&self) -> bool {
        self.has(BrokerFlag::Decommissioning)
            || (self.has(BrokerFlag::Lost) && !self.has(BrokerFlag::Maintenance))
    }

    /// Returns whether the broker is fenced or its storage has failed, and it is not in
    /// maintenance.
    pub(crate) fn may_be_lost(&self) -> bool {
        (self.fenced || !self.offline_directories.is_empty()) && !self.has(BrokerFlag::Maintenance)
    }

    /// Returns why the broker may not be assigned another replica.
    pub(crate) fn refusal(&self) -> Option<String> {
        let id = self.broker_id;
        if self.has(BrokerFlag::Decommissioning) {
            return Some(format!("broker {id} is being decommissioned"));
        }
        self.has(BrokerFlag::Cordoned)
            .then(|| format!("all log directories of broker {id} are cordoned"))
    }

    /// Returns why a client may not name the broker in a replica list: [`BrokerRecord::refusal`],
    /// or the broker is lost. A replica on a lost broker would be rebuilt at once, ahead of other
    /// repairs.
    pub(crate) fn refusal_by_name(&self) -> Option<String> {
        let lost = || format!("broker {} is lost", self.broker_id);
        self.refusal().or_else(|| self.is_leaving().then(lost))
    }

    /// Returns the ids of the former directories, oldest first, and then of the present ones.
    pub(crate) fn known_directories(&self) -> Vec<Uuid> {
        [&self.former_directory_ids[..], &self.directory_ids].concat()
    }

    /// Returns the new value of `former_directory_ids` for a broker whose directories are now
    /// `present`.
    pub(crate) fn directories_except(&self, present: &[Uuid]) -> Vec<Uuid> {
        let mut former = self.known_directories();
        former.retain(|id| !present.contains(id));
        former.split_off(former.len().saturating_sub(FORMER_DIRECTORIES_MAX))
    }
}

/// What a broker declares when it joins the cluster: its identity, its addresses, and which of its
/// logs may have lost data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registration {
    /// The broker's `node.id`.
    pub broker_id: BrokerId,
    /// The cluster id that the broker expects, if it has one. A mismatch rejects the registration.
    pub cluster_id: Option<String>,
    /// The id of the controller quorum that the broker joined earlier, if any.
    pub formation_id: Option<Uuid>,
    /// A random id that is regenerated on every process start and re-registration.
    pub incarnation: Uuid,
    /// The broker epoch that this registration replaces. It must be the current one, so that a
    /// delayed request cannot replace a newer registration (guarantee `unique-node-identity`).
    pub replaces: Option<BrokerEpoch>,
    pub directory_ids: Vec<Uuid>,
    /// Advertised Kafka listeners.
    pub endpoints: Vec<Endpoint>,
    /// The `host:port` of the broker's replication service.
    pub replication_address: String,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
    pub supported_levels: Levels,
    /// Whether every replica on the broker may have lost acknowledged data, as with a new log
    /// directory (guarantee `leader-completeness`).
    pub unclean: bool,
    /// Replicas that lost durable records (guarantee `leader-completeness`). Below feature level 4,
    /// also those whose log cannot be opened.
    pub damaged: BTreeSet<PartitionId>,
    /// Replicas whose log cannot be opened, so that nothing is known about its records
    /// (docs/internals/replication.md#unknown-logs). They are offline until the broker reports
    /// [`crate::ReplicaCondition::Found`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unopened: BTreeSet<PartitionId>,
    /// Replicas in the ISR or ELR whose directory does not exist (guarantee
    /// `stale-disks-detected`).
    pub missing: BTreeSet<PartitionId>,
    /// The replicas in `missing` that never had a record, as far as the broker's disks can tell
    /// (docs/internals/replication.md#crash-or-loss).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unwritten: BTreeSet<PartitionId>,
    /// Set if the machine may have lost power since the broker last ran; holds the broker's default
    /// flush mode. Only topics that are acknowledged without fsync can have lost acknowledged
    /// records.
    pub power_cut: Option<FlushMode>,
    /// The broker's flush mode for topics that do not configure one.
    pub default_flush_mode: FlushMode,
    /// The last broker epoch persisted in the log directory (guarantee `stale-disks-detected`); the
    /// highest, if there are several.
    pub directory_epoch: DirectoryEpoch,
    /// The broker epoch stored in each of `directory_ids`. Empty if the process started with one
    /// directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directory_epochs: Vec<Option<BrokerEpoch>>,
    /// The log directories that have failed since the process started.
    pub offline_directories: Vec<Uuid>,
}

impl Registration {
    /// Returns each directory's id, with the broker epoch that it holds.
    pub(crate) fn directories(&self) -> impl Iterator<Item = (Uuid, Option<BrokerEpoch>)> {
        let epochs = self.directory_epochs.iter().copied();
        let epochs = epochs.chain(std::iter::repeat(self.directory_epoch.recorded));
        self.directory_ids.iter().copied().zip(epochs)
    }
}
