//! The commands of mirrors.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicId, WallClockMs};

use super::CreateTopic;
use crate::{Bounds, DeleteDelay, Gap, MirrorOptions, MirrorState, Setting, SettingValue};

/// An idempotent change to the mirror with this name and id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorCommand {
    pub name: String,
    pub id: Uuid,
    pub change: MirrorChange,
}

/// An operation on one mirror: a step in its life cycle, or an update with what was found at the
/// source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum MirrorChange {
    Create(MirrorOptions),
    SetOptions(MirrorOptions),
    /// Sets any state except `Promoted`. Refused if the mirror is already promoted.
    SetState(MirrorState),
    /// Deletes the mirror. Unless it was promoted, also deletes the copied topics and settings.
    Delete(Option<DeleteDelay>),
    /// Creates or grows topics. The outcome is that of [`crate::Command::CreatePartitions`].
    AddTopics(Vec<SourceTopic>),
    /// For each partition, skips to the source's log start offset (if given) and raises the leader
    /// epoch above the source's.
    Advance(Vec<(PartitionId, Option<Offset>, LeaderEpoch)>),
    /// Adds to [`crate::MirroredTopic::gaps`].
    AddGap(TopicId, Gap),
    /// Clears [`crate::MirroredTopic::gaps`] of all topics.
    AcceptGaps,
    /// Changes nothing. Only early logs of level 2 have it.
    WritersUnblocked,
    /// Applies the source's values of these settings. A value of `None` removes the setting.
    Sync(Vec<(Setting, Option<SettingValue>)>),
    /// Stores a new consistent cut: one end offset per partition, with every transaction whole or
    /// absent. Refused unless the current cut has the version `replaces`. Unlisted topics keep
    /// their bounds.
    Cut {
        replaces: u64,
        time: Option<WallClockMs>,
        bounds: Vec<(TopicId, Vec<Bounds>)>,
    },
    /// Makes all mirrored topics writable, if the mirror is in `state` and its consistent cut has
    /// `version`.
    Promote {
        state: MirrorState,
        version: u64,
        committed: Vec<(PartitionId, ProducerId)>,
        /// The highest producer id that the source is known to have issued.
        producer_id: Option<ProducerId>,
    },
}

/// A topic as found in a mirror's source cluster, with the request that creates its copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SourceTopic {
    /// The request that creates the copy. Its topic id is used only if the source topic has no id,
    /// or this cluster has used the source's id before.
    pub topic: CreateTopic,
    pub source_name: String,
    pub source_id: Option<TopicId>,
    /// The log start offset, last stable offset and leader epoch of each partition.
    pub partitions: Vec<(Offset, Offset, LeaderEpoch)>,
}
