//! The commands of tiered storage and restores.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId};

use super::CreateTopic;
use crate::{Record, RemoteLog, RestoreSource, Restored};

/// The metadata that a restored cluster starts with.
#[derive(Clone, Debug, PartialEq)]
pub struct Restoration {
    pub restored: Restored,
    pub cluster_id: String,
    pub features: BTreeMap<String, i16>,
    /// All other metadata; never empty.
    pub records: Vec<Record>,
}

/// A metadata change that records what is in the bucket, or that restores a cluster or a topic from
/// it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RemoteCommand {
    /// Sets [`crate::Image::bucket`]. Refused while another bucket has segments.
    UseBucket(Uuid),
    /// Replaces a remote log if it still has the version `replaces`. Keeps a higher `start`.
    Commit {
        id: PartitionId,
        replaces: u64,
        log: RemoteLog,
    },
    /// Like `Commit`, for a remote log that was found in the bucket after a quorum recovery lost
    /// its metadata. The log stays unverified. The leader epoch is raised, so that a leader with a
    /// shorter local log continues at the end of the remote log.
    Adopt {
        id: PartitionId,
        replaces: u64,
        log: RemoteLog,
    },
    /// Raises log start offsets for the leaders of these epochs. Refused if any epoch has ended.
    Trim(Vec<(PartitionId, LeaderEpoch, Offset)>),
    /// Loads a part of a restore point's metadata, before the cluster is bootstrapped.
    Restore(Restored, Vec<Record>),
    /// Creates a topic whose replicas download its records. Its outcome is that of
    /// [`crate::Command::CreateTopics`].
    RestoreTopic {
        topic: CreateTopic,
        source: RestoreSource,
        /// The highest leader epoch of any record in the restored topic.
        last_epoch: LeaderEpoch,
    },
    /// Reports that a broker has durably downloaded these partitions. It becomes the leader of each
    /// that still has none.
    Downloaded {
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        partitions: Vec<PartitionId>,
    },
}
