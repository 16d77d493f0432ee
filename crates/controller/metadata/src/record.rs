//! The metadata records that brokers apply to their image, modelled on KRaft's.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_access::{Acl, QuotaEntity, QuotaKind, QuotaValue};
use ottla_types::{
    BrokerCondition, BrokerEpoch, BrokerFlag, BrokerId, FlushMode, LeaderEpoch, Levels, Offset,
    PartitionEpoch, PartitionId, PartitionIndex, ProducerId, ScramUser, SecretBytes, TopicId,
};

use crate::{ConfigResource, DeleteDelay, Deletion, MissedMarker};

/// One metadata change. Each record carries the complete new value, so applying it is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Record {
    /// The cluster's id, fixed when the quorum first forms.
    Cluster {
        /// The configured `cluster.id`, or a generated id of 22 URL-safe base64 characters.
        cluster_id: String,
        /// The random id of the controller quorum; see [`crate::Image::formation_id`].
        formation_id: Uuid,
    },
    /// A controller became active.
    History(crate::History),
    Quorum(crate::QuorumRecord),
    Topic {
        topic_id: TopicId,
        name: String,
        /// See [`crate::CreateTopic::owner`].
        owner: String,
    },
    /// A broker declared an internal topic, or changed its declaration.
    InternalTopic {
        name: String,
        /// The declarations of all brokers.
        topic: InternalTopic,
    },
    /// A topic was deleted, but brokers keep its logs. [`Record::Topic`] undeletes it.
    RetainTopic(RetainedTopic),
    RetainedPartition {
        id: PartitionId,
        /// The partition's complete new state.
        state: PartitionRecord,
    },
    /// A transaction ended while this partition was deleted.
    MissedMarker(PartitionId, MissedMarker),
    /// A topic was deleted for good, with its partitions and configs.
    RemoveTopic {
        topic_id: TopicId,
    },
    Partition {
        id: PartitionId,
        /// The partition's complete new state.
        state: PartitionRecord,
    },
    RemoteLog {
        id: PartitionId,
        log: crate::RemoteLog,
    },
    Restored(crate::Restored),
    /// The id of the claim in the bucket that the brokers use.
    Bucket(uuid::Uuid),
    /// The mirror of this name; `None` removes it, and its cut.
    Mirror(String, Option<Box<crate::Mirror>>),
    MirrorCut(String, crate::MirrorCut),
    /// `None` makes the topic writable.
    MirroredTopic(TopicId, Option<crate::MirroredTopic>),
    Acl(Acl),
    RemoveAcl(Acl),
    Quotas(QuotaAlteration),
    Broker(BrokerRecord),
    RemoveBroker {
        broker_id: BrokerId,
    },
    /// The log directories of a decommissioned broker, which may not register again (P-57).
    Decommissioned {
        broker_id: BrokerId,
        /// Its last registration.
        broker_epoch: BrokerEpoch,
        directory_ids: Vec<Uuid>,
    },
    /// A dynamic config was set, or removed with `None`.
    Config {
        resource: ConfigResource,
        key: String,
        /// The new config value; `None` removes the key.
        value: Option<String>,
    },
    /// The new SCRAM credentials of the named user; `None` removes the user.
    ScramUser(String, Option<ScramUser>),
    /// The key for the decoy salts of unknown SCRAM users.
    ScramDecoyKey(SecretBytes),
    ProducerIds {
        /// The lowest producer id that is still unallocated.
        next: ProducerId,
    },
    /// A finalized feature level; zero removes it.
    Feature {
        /// The feature name, for example `metadata.version`.
        name: String,
        level: i16,
    },
}

/// The committed state of a partition.
///
/// # Invariants (C-7)
/// * `leader`, if set, is in `isr`.
/// * `replicas` are distinct, `isr` is a subset of them, and `isr` and `elr` are disjoint.
/// * Without a leader, `isr` may be one fenced broker, or empty after an unclean restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionRecord {
    /// Assigned brokers, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// Committed in-sync replicas.
    pub isr: Vec<BrokerId>,
    /// Eligible leader replicas: they left the ISR while it was below min ISR (KIP-966).
    pub elr: Vec<BrokerId>,
    /// Former ISR or ELR members that left while nothing could be committed. They cannot be
    /// elected cleanly, but are the best candidates once the ISR and ELR are empty.
    pub last_known_elr: Vec<BrokerId>,
    /// The log ends that election candidates reported in their current broker epoch. In flush mode
    /// `page`, the longest log is elected once all of `last_known_elr` have reported.
    pub reported_logs: Vec<ReportedLog>,
    /// Log directories that hold all committed records but are not in use. They are remembered
    /// until the next election.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_logs: Vec<AbsentLog>,
    /// Replicas whose log was replaced by an empty one or an older copy, or was damaged as the last
    /// in-sync one, and that have not been in the ISR since (P-36).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub refilling: BTreeSet<BrokerId>,
    /// From a quorum recovery until the next election, the former ISR and ELR members that still
    /// have their log. Meanwhile `last_known_elr` holds all replicas (P-37).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovered_isr: Vec<BrokerId>,
    /// Replicas that are affected by one of their broker's several disks (ADR 47).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disk_faults: BTreeMap<BrokerId, crate::DiskFault>,
    pub adding_replicas: Vec<BrokerId>,
    pub removing_replicas: Vec<BrokerId>,
    /// For each broker that a reassignment has ever removed, the leader epoch of its last removal:
    /// its evidence that it may delete its log (S-20). The entry stays if the broker is added again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removals: BTreeMap<BrokerId, LeaderEpoch>,
    /// The stray directory that the first leader takes as its log, if the partition was imported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<Uuid>,
    /// The last leader epoch of the imported log. Its producers may be another cluster's (C-19).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_epoch: Option<LeaderEpoch>,
    /// The topic id of the imported stray log. Group offsets committed under that id stay valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_topic_id: Option<TopicId>,
    /// Whether an operator gave this partition of an internal topic fewer replicas than it could
    /// have. Its replication factor then does not rise by itself (P-38).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicas_pinned: bool,
    /// Whether the balancer may move the replicas to level the cluster. It may not if a client
    /// chose them, or if they were placed before level 2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub managed: bool,
    /// Whether the balancer started the reassignment in progress, so that its throttle applies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balancing: bool,
    /// The replication factor that the partition is to have, while `replicas` does not tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wanted_replicas: Option<u16>,
    /// Whether the partition was undeleted, so that no ISR member may start with an empty log (P-39).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undeleted: bool,
    /// The markers of transactions that ended while the partition was deleted, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed_markers: Vec<MissedMarker>,
    /// Set until a replica has downloaded the records of a restored partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restoring: Option<Box<crate::RestoreSource>>,
    /// Set for good if the partition was mirrored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<Box<crate::Promotion>>,
    /// The current leader; `None` if the partition is offline.
    pub leader: Option<BrokerId>,
    /// The leader epoch, which increases when the leader changes or a replica is removed.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which increases with every change of this record except `refilling`.
    pub partition_epoch: PartitionEpoch,
    /// The leader was elected uncleanly and has not reported its log recovered yet.
    pub recovering: bool,
    /// The leader was elected because its log was the longest. Records that no replica has any
    /// more are gone: unflushed ones (P-13), or those newer than every restored snapshot.
    pub possible_loss: bool,
    /// The leader epoch of the last election that was allowed to lose committed records (unclean
    /// or longest-log). Followers may truncate committed records of earlier epochs only.
    pub last_unclean_epoch: Option<LeaderEpoch>,
    /// The last leader lacked committed records, or its whole log (P-34). Until the next
    /// election, a newer leader epoch does not imply a more complete log.
    pub leader_was_stale: bool,
    /// The replicas that have not been in the ISR since an outage. They may have acknowledged
    /// records that the leader's disk has lost.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub uncompared: BTreeMap<BrokerId, crate::MissedOutage>,
    /// Set while the partition has no leader because an uncompared replica claims to have more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub challenge: Option<Box<crate::Challenge>>,
}

/// The log end that a replica reported while its partition had no leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReportedLog {
    pub broker_id: BrokerId,
    /// The broker epoch in which the report was sent.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch of the log's last record; `None` for an empty log.
    pub last_epoch: Option<LeaderEpoch>,
    pub log_end_offset: Offset,
    /// The reported ends of the other logs that are a prefix of this one.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub contains: BTreeSet<LogEnd>,
}

/// The leader epoch of a log's last record and its end offset, which identify its contents.
pub type LogEnd = (Option<LeaderEpoch>, Offset);

impl ReportedLog {
    pub fn end(&self) -> LogEnd {
        (self.last_epoch, self.log_end_offset)
    }
}

/// A former ISR or ELR member's log, in a directory that its broker no longer runs on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AbsentLog {
    pub broker_id: BrokerId,
    /// The directory ids of the broker's last registration on it.
    pub directory_ids: Vec<Uuid>,
    /// The broker epoch that the directory holds, unless it holds `registered`.
    pub recorded: Option<BrokerEpoch>,
    /// The broker epoch of the last registration on the directory.
    pub registered: BrokerEpoch,
    /// Whether it was in sync only as far as the survivor of a quorum recovery knew (P-37).
    pub is_recovered: bool,
}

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
    /// The log directories' ids; a new one means a new disk. One that fails is removed, unless it is
    /// the last.
    pub directory_ids: Vec<Uuid>,
    /// The latest directories that have failed or gone since the broker first had several.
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
    /// broker's replicas offline (P-25).
    pub offline_directories: Vec<Uuid>,
    /// Whether all of the broker's disks are full or stalled. If so, it leads only as a last resort
    /// (P-23, P-24).
    pub no_space: bool,
    /// The broker's flush mode for topics that do not configure one.
    pub default_flush_mode: FlushMode,
    /// The broker epoch that the log directory is known to have persisted.
    pub directory_epoch: DirectoryEpoch,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub flags: BTreeSet<BrokerFlag>,
}

/// The broker epoch stored in a log directory, which identifies an older copy of that directory
/// (R-22; the previous broker epoch of KIP-966).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DirectoryEpoch {
    /// The directory durably holds this epoch or a later one.
    pub recorded: Option<BrokerEpoch>,
    /// The broker records the epoch of this registration before it asks to be unfenced. False if
    /// it cannot write, for example on a full disk.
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

    pub fn has(&self, flag: BrokerFlag) -> bool {
        self.flags.contains(&flag)
    }

    /// Returns what describes the broker to an operator; nothing if it is simply up.
    pub fn conditions(&self) -> Vec<BrokerCondition> {
        let down = (!self.in_service()).then_some(BrokerCondition::Down);
        let full = self.no_space.then_some(BrokerCondition::Full);
        let flags = self.flags.iter().copied().map(BrokerCondition::from);
        down.into_iter().chain(full).chain(flags).collect()
    }

    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        self.flags.iter().map(|flag| flag.name())
    }

    /// Returns whether the broker's replicas are to be rebuilt on other brokers.
    pub(crate) fn is_leaving(&self) -> bool {
        self.has(BrokerFlag::Decommissioning)
            || (self.has(BrokerFlag::Lost) && !self.has(BrokerFlag::Maintenance))
    }

    /// Returns whether the broker or its storage is down, and no operator has announced that.
    pub(crate) fn may_be_lost(&self) -> bool {
        (self.fenced || !self.offline_directories.is_empty()) && !self.has(BrokerFlag::Maintenance)
    }

    /// Returns why the broker may not be assigned another replica.
    pub(crate) fn refusal(&self) -> Option<String> {
        let id = self.broker_id;
        if self.has(BrokerFlag::Decommissioning) {
            return Some(format!("broker {id} is being decommissioned"));
        }
        (self.has(BrokerFlag::Cordoned))
            .then(|| format!("all log directories of broker {id} are cordoned"))
    }

    /// Like [`BrokerRecord::refusal`], for a replica list. A replica on a lost broker would be
    /// rebuilt at once, ahead of other repairs.
    pub(crate) fn refusal_by_name(&self) -> Option<String> {
        let lost = || format!("broker {} is lost", self.broker_id);
        self.refusal().or_else(|| self.is_leaving().then(lost))
    }
}

/// The changes to the client quotas of one entity (KIP-546).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QuotaAlteration {
    pub entity: QuotaEntity,
    /// The new limits. `None` removes a quota, and unlisted quotas are unchanged.
    pub values: BTreeMap<QuotaKind, Option<QuotaValue>>,
}

/// A deleted topic that has not been purged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetainedTopic {
    pub deletion: Deletion,
    /// The topic's name, which a new topic may have taken.
    pub name: String,
    pub delay: DeleteDelay,
    pub configs: BTreeMap<String, String>,
    /// Each partition's last state. A replica that loses data later leaves its ISR and ELR.
    pub partitions: BTreeMap<PartitionIndex, PartitionRecord>,
    /// See [`crate::CreateTopic::owner`].
    pub owner: String,
}

/// What the brokers have declared about an internal topic, which need not exist yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InternalTopic {
    /// Whether the topic's reader needs exactly one partition.
    pub single_partition: bool,
    pub replication_factors: BTreeMap<BrokerId, i16>,
}

impl PartitionRecord {
    pub(crate) fn has_balancer_fields(&self) -> bool {
        self.managed || self.balancing || self.wanted_replicas.is_some()
    }

    /// Returns whether the replica is in the ISR or ELR, and so has all committed records.
    pub fn is_complete_on(&self, broker_id: BrokerId) -> bool {
        self.isr.contains(&broker_id) || self.elr.contains(&broker_id)
    }

    /// Returns whether a retained partition has a marker of this producer since its deletion. Only
    /// the first one can belong to a transaction that is open in the log.
    pub fn has_missed_marker(&self, producer_id: ProducerId) -> bool {
        self.missed_markers.iter().any(|marker| {
            marker.producer_id == producer_id && marker.leader_epoch == self.leader_epoch
        })
    }
}
