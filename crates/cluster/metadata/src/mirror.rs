//! Mirrors: read-only copies of another cluster's topics, which a promotion makes writable (ADR 50).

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
    /// Tells it from an earlier mirror of the same name.
    pub id: Uuid,
    pub options: MirrorOptions,
    pub state: MirrorState,
    /// The settings that came from the source. Only these follow its changes.
    pub copied: Settings,
    /// The source's ACLs, quotas and users that this cluster, or another mirror, had first. The
    /// mirror leaves them alone, so one that is deleted here does not return.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub found: BTreeSet<Setting>,
    /// The topics that the promotion made writable.
    pub promoted: Vec<TopicId>,
    /// The cut of each partition of the source's `__consumer_offsets` at the promotion.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offsets_ends: Vec<Offset>,
}

/// How a mirror connects to its source cluster, what it copies, and how fast.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorOptions {
    /// Each is `host:port`, like `controllers`.
    pub bootstrap: Vec<String>,
    /// The controller listeners of a Kafka source, which alone give out SCRAM credentials.
    pub controllers: Vec<String>,
    /// The client properties for TLS and SASL.
    pub properties: BTreeMap<String, SecretBytes>,
    /// The source's, so that another cluster at its address is not copied.
    pub cluster_id: Option<String>,
    /// A regular expression for whole topic names; `None` selects all.
    pub topics: Option<String>,
    /// Bytes per second, for all brokers together.
    pub throttle: Option<u64>,
    /// Whether ACLs, quotas and users are left out.
    pub skips_access: bool,
    /// Whether all of them are left out but the ACLs of the copied topics. Level 2 has only the
    /// first of these two flags; read them through [`MirrorOptions::access`].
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
    /// Returns what the mirror copies of who may do what.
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

/// Describes the [`Bounds`] of all topics of a mirror.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorCut {
    /// Rises with every change of the topics or their bounds.
    pub version: u64,
    /// When the source was in this state; `None` if the ends are not known to be consistent
    /// (guarantee `consistent-mirror`).
    pub time: Option<WallClockMs>,
    /// The last `time` that was set. The copy has all that the source had then. `None` if the
    /// records below the ends are not known to be the source's.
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
    /// By partition index.
    pub bounds: Vec<Bounds>,
    /// What the copy lacks or may lack, until an operator accepts that.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub gaps: BTreeSet<Gap>,
}

/// What a source has removed before it was copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Gap {
    /// Records below its log start offset.
    Records,
    /// Compacted offsets, one of which may have been the abort marker of records that the copy has.
    PossibleMarker,
    /// Either of these, if a quorum recovery has lost the record of it.
    Unknown,
}

/// The source's offsets of one partition at the last cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bounds {
    pub start: Offset,
    /// No promotion removes a record below it, or the marker of one. Compaction and uploads stop here.
    pub stable: Offset,
    /// The records below it are committed here, and a promotion removes all others.
    pub end: Offset,
}

/// How the copied part of a promoted partition ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Promotion {
    pub bounds: Bounds,
    /// Copied batches have this leader epoch or a lower one, and all later ones a higher.
    pub last_epoch: LeaderEpoch,
    /// The producers whose open transaction the source had decided to commit. All others are aborted.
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
    /// Returns whether it is an ACL, a quota or a user.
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
