//! The commands of mirrors.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicId, WallClockMs};

use super::CreateTopic;
use crate::{Bounds, DeleteDelay, Gap, MirrorOptions, MirrorState, Setting, SettingValue};

/// Each changes the mirror with this name and id, and can be repeated.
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
    /// Any state but `Promoted`, and only before it.
    SetState(MirrorState),
    /// Also deletes the copied topics and settings, unless they were promoted.
    Delete(Option<DeleteDelay>),
    /// Creates or grows topics. The outcome is that of [`crate::Command::CreatePartitions`].
    AddTopics(Vec<SourceTopic>),
    /// Moves partitions past records that the source has deleted, or leader epochs that it has reached.
    Advance(Vec<(PartitionId, Option<Offset>, LeaderEpoch)>),
    /// Adds to [`crate::MirroredTopic::gaps`].
    AddGap(TopicId, Gap),
    /// Clears [`crate::MirroredTopic::gaps`] of all topics.
    AcceptGaps,
    /// Applies the source's values of these settings. `None` removes one.
    Sync(Vec<(Setting, Option<SettingValue>)>),
    /// Refused unless the cut still has the version `replaces`. Unlisted topics keep their bounds.
    Cut {
        replaces: u64,
        time: Option<WallClockMs>,
        bounds: Vec<(TopicId, Vec<Bounds>)>,
    },
    /// Makes all topics writable, if the mirror is in this state and its cut has this version.
    Promote {
        state: MirrorState,
        version: u64,
        committed: Vec<(PartitionId, ProducerId)>,
        /// The highest that the source is known to have issued.
        producer_id: Option<ProducerId>,
    },
}

/// A topic as found in a mirror's source cluster, with the request that creates its copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SourceTopic {
    /// Its id is used only if the source has none, or this cluster has had the source's before.
    pub topic: CreateTopic,
    pub source_name: String,
    pub source_id: Option<TopicId>,
    /// The log start offset, last stable offset and leader epoch of each partition.
    pub partitions: Vec<(Offset, Offset, LeaderEpoch)>,
}
