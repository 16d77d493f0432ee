//! Mirrors: read-only copies of another cluster's topics, which a promotion makes writable
//! (docs/internals/copies.md#mirrors).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_access::{Acl, QuotaEntity, QuotaKind, QuotaValue};
use ottla_types::{
    LeaderEpoch, MirrorStage, Offset, ProducerId, PromotionMode, ScramUser, SecretBytes, TopicId,
    WallClockMs,
};

use crate::ConfigResource;

pub use ottla_access::MIRROR_TOPIC_PREFIX;

/// The stored definition and state of one mirror. Each of its topics has a separate record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mirror {
    /// Distinguishes this mirror from an earlier mirror of the same name.
    pub id: Uuid,
    pub options: MirrorOptions,
    pub state: MirrorState,
    /// The settings that were copied from the source. Only these are updated when the source
    /// changes.
    pub copied: Settings,
    /// The source's ACLs, quotas and users that this cluster, or another mirror, had first. The
    /// mirror never writes them, so it does not recreate such a setting after it is deleted here.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub found: BTreeSet<Setting>,
    /// The topics that the promotion made writable.
    pub promoted: Vec<TopicId>,
    /// Has no effect. Only early snapshots of level 2 have it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_blocked_writers: bool,
    /// For each partition of the source's `__consumer_offsets`, its end offset in the consistent
    /// cut that was promoted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offsets_ends: Vec<Offset>,
}

/// How a mirror connects to its source cluster, what it copies, and how fast.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorOptions {
    /// The source's bootstrap servers, each as `host:port`.
    pub bootstrap: Vec<String>,
    /// The controller listeners of a Kafka source, each as `host:port`. Only they give out SCRAM
    /// credentials.
    pub controllers: Vec<String>,
    /// The client properties for TLS and SASL.
    pub properties: BTreeMap<String, SecretBytes>,
    /// The source's cluster id, so that the mirror does not copy another cluster at the same
    /// address.
    pub cluster_id: Option<String>,
    /// A regular expression for whole topic names; `None` selects all.
    pub topics: Option<String>,
    /// Bytes per second, for all brokers together.
    pub throttle: Option<u64>,
    /// Whether ACLs, quotas and users are left out.
    pub skips_access: bool,
    /// Whether only the ACLs of the copied topics are copied, and no other ACL, quota or user. It
    /// needs feature level 3. Read this flag and `skips_access` through [`MirrorOptions::access`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub limits_access: bool,
}

/// Which of its source's ACLs, quotas and users a mirror copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopiedAccess {
    Nothing,
    /// The ACLs that cover a copied topic, each narrowed to that topic's name.
    TopicAcls,
    Everything,
}

impl MirrorOptions {
    /// Returns which ACLs, quotas and users the mirror copies.
    pub fn access(&self) -> CopiedAccess {
        match (self.skips_access, self.limits_access) {
            (true, _) => CopiedAccess::Nothing,
            (false, true) => CopiedAccess::TopicAcls,
            (false, false) => CopiedAccess::Everything,
        }
    }
}

/// The stage of a mirror's life cycle. `Promoted` is final, and the only one in which its topics
/// are writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorState {
    Copying,
    Paused,
    Promoting(PromotionMode),
    Promoted,
}

impl MirrorState {
    /// Returns whether the brokers fetch from the source.
    pub fn is_pulling(self) -> bool {
        matches!(
            self,
            Self::Copying | Self::Promoting(PromotionMode::Planned)
        )
    }

    /// Returns the state without the mode of a promotion.
    pub fn stage(self) -> MirrorStage {
        match self {
            Self::Copying => MirrorStage::Copying,
            Self::Paused => MirrorStage::Paused,
            Self::Promoting(_) => MirrorStage::Promoting,
            Self::Promoted => MirrorStage::Promoted,
        }
    }
}

/// The version and time of a mirror's consistent cut: one end offset per partition, with every
/// transaction whole or absent. The offsets are the [`Bounds`] of the mirror's topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorCut {
    /// Rises with every change of the topics or their bounds.
    pub version: u64,
    /// The time at which the source had these end offsets; `None` if the offsets are not known to
    /// be a consistent cut (guarantee `consistent-mirror`).
    pub time: Option<WallClockMs>,
    /// The last `time` that was set: the copy has every record that the source had then. `None` if
    /// the records below the end offsets are not known to match the source's.
    pub copied_at: Option<WallClockMs>,
}

/// Ties a read-only topic to its mirror and its source topic, and holds the offset bounds of its
/// partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirroredTopic {
    pub mirror: String,
    pub source_name: String,
    /// `None` if the source has no topic ids.
    pub source_id: Option<TopicId>,
    /// The offset bounds of each partition, by partition index.
    pub bounds: Vec<Bounds>,
    /// The kinds of data that the copy lacks or may lack. Cleared when an operator accepts the
    /// loss.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub gaps: BTreeSet<Gap>,
}

/// A kind of data that the source removed before the mirror copied it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Gap {
    /// Records below the source's log start offset.
    Records,
    /// The source compacted offsets before they were copied. One of them may have been the abort
    /// marker of transactional records that the copy has.
    PossibleMarker,
    /// Either `Records` or `PossibleMarker` may have occurred, but a quorum recovery lost the
    /// metadata that would tell.
    Unknown,
}

/// The source's offsets of one partition at the mirror's last consistent cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bounds {
    pub start: Offset,
    /// A promotion removes no record below this offset, and no transaction marker of such a record.
    /// Compaction and uploads stop at this offset.
    pub stable: Offset,
    /// The records below this offset are committed in this cluster. A promotion truncates the log
    /// here.
    pub end: Offset,
}

/// Where the copied records of a promoted partition end, and how their open transactions are
/// resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Promotion {
    pub bounds: Bounds,
    /// Copied batches have this leader epoch or a lower one. Batches written after the promotion
    /// have a higher epoch.
    pub last_epoch: LeaderEpoch,
    /// The producers whose open transaction the source had decided to commit. All others are
    /// aborted.
    pub committed: Vec<ProducerId>,
}

/// The configs, ACLs, quotas and users that a mirror has copied from its source, with their values.
pub type Settings = BTreeMap<Setting, SettingValue>;

/// The key of one config, ACL, quota or SCRAM user that a mirror copies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Setting {
    Config(ConfigResource, String),
    Acl(Acl),
    Quota(QuotaEntity, QuotaKind),
    User(String),
}

impl Setting {
    /// Returns whether the setting is an ACL, a quota or a user, as opposed to a config.
    pub fn is_access(&self) -> bool {
        !matches!(self, Setting::Config(..))
    }
}

/// The value of the [`Setting`] of the same variant. An ACL has none, because its key describes it
/// fully.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingValue {
    Config(String),
    Acl,
    Quota(QuotaValue),
    User(ScramUser),
}
