//! The metadata records that brokers apply to their image, modelled on KRaft's.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_access::{Acl, QuotaEntity, QuotaKind, QuotaValue};
use ottla_types::{
    BrokerEpoch, BrokerId, PartitionId, PartitionIndex, ProducerId, ScramUser, SecretBytes, TopicId,
};

use crate::{BrokerRecord, ConfigResource, DeleteDelay, Deletion, MissedMarker, PartitionRecord};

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
    /// A broker declared a topic as internal, or changed the replication factor that it configures
    /// for it.
    InternalTopic {
        name: String,
        /// The merged static configs of all brokers for this topic.
        topic: InternalTopic,
    },
    /// A topic was deleted, but brokers keep its logs. [`Record::Topic`] undeletes it.
    #[serde(rename = "RetainTopic")]
    SoftDeleteTopic(SoftDeletedTopic),
    #[serde(rename = "RetainedPartition")]
    SoftDeletedPartition {
        id: PartitionId,
        /// The partition's complete new state.
        state: PartitionRecord,
    },
    /// A transaction ended while this partition was soft-deleted.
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
    Rollback(crate::Rollback),
    Cloned(crate::Cloned),
    /// All cuts of one partition of a clone, oldest first.
    CloneCuts(PartitionId, Vec<crate::CloneCut>),
    /// The id of this cluster's ownership record in the bucket that the brokers use.
    Bucket(uuid::Uuid),
    /// The new state of the mirror with this name; `None` removes the mirror and its consistent
    /// cut.
    Mirror(String, Option<Box<crate::Mirror>>),
    MirrorCut(String, crate::MirrorCut),
    /// The new state of a mirrored topic; `None` ends the mirroring and makes the topic writable.
    MirroredTopic(TopicId, Option<crate::MirroredTopic>),
    Acl(Acl),
    RemoveAcl(Acl),
    Quotas(QuotaAlteration),
    Broker(BrokerRecord),
    RemoveBroker {
        broker_id: BrokerId,
    },
    /// The log directories of a decommissioned broker, which may not register again (guarantee
    /// `safe-reassignment`).
    Decommissioned {
        broker_id: BrokerId,
        /// The broker epoch of the decommissioned broker's last registration.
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
pub struct SoftDeletedTopic {
    pub deletion: Deletion,
    /// The topic's name, which a new topic may have taken.
    pub name: String,
    pub delay: DeleteDelay,
    pub configs: BTreeMap<String, String>,
    /// Each partition's state at the deletion. A replica that loses data later is removed from the
    /// ISR and ELR here.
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
