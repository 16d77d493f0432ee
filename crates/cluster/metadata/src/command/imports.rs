//! The arguments of an import of stray directories.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{BrokerId, LeaderEpoch, TopicId};

use super::{CreatePartitions, CreateTopic};

/// The topic or partitions that an import creates for its stray directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportTarget {
    Topic(CreateTopic),
    /// More partitions of an existing topic.
    Partitions(CreatePartitions),
}

/// The stray directory that becomes a partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StraySource {
    pub broker_id: BrokerId,
    /// The unique id in the stray directory's name.
    pub stray_id: Uuid,
    pub topic_id: Option<TopicId>,
    /// The leader epoch of the stray log's last batch; zero for an empty log.
    pub last_epoch: LeaderEpoch,
}
