//! What the metadata knows of the bucket: each partition's remote log (ADR 48), and restores (ADR 49).

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId, WallClockMs};

pub(crate) type RemoteLogs = Arc<BTreeMap<TopicId, Arc<BTreeMap<PartitionIndex, RemoteLog>>>>;

/// The part of a partition that is in the bucket: the offsets `start..end`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteLog {
    /// The partition's log start offset, as clients see it. It never decreases.
    pub start: Offset,
    pub end: Offset,
    /// Rises with every commit, but not when only `start` moves.
    pub version: u64,
    /// The epoch of the leader that committed this version.
    pub leader_epoch: LeaderEpoch,
    /// `None` while there is no segment.
    pub manifest: Option<ObjectId>,
    pub size_bytes: u64,
    pub segments: u64,
    /// A key whose latest record is below this offset has no older record in the bucket.
    pub clean: Offset,
    /// Compaction may have removed records in favor of later ones below this offset.
    pub touched: Offset,
    /// Whether records may have left the brokers by tiering. A restore or an unclean election also
    /// leaves records only in the bucket, but `remote.log.delete.on.disable` does not apply to those.
    pub is_tiered: bool,
    /// Whether the bucket may have a later version, which a quorum recovery has lost (guarantee
    /// `safe-quorum-recovery`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_outdated: bool,
}

/// Names an object of a remote log, or a tail of a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectId {
    /// The version of the remote log, or the number of the point, that was to add it.
    pub version: u64,
    pub unique: Uuid,
}

/// Identifies a restore point in the bucket by its number and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PointId {
    pub number: u64,
    pub time: WallClockMs,
    /// Whether every partition is in it as of `time`.
    pub is_complete: bool,
}

/// How a cluster came from a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restored {
    pub point: PointId,
    /// The owner epoch in which the cluster takes over the bucket; `None` for a read-only restore.
    #[serde(rename = "era")]
    pub owner_epoch: Option<u64>,
    /// All lower producer ids are the old cluster's (guarantee `consistent-restore`).
    pub first_producer_id: ProducerId,
}

/// Where the records of a partition come from that has had no leader yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreSource {
    pub point: PointId,
    /// The topic in the point.
    pub topic_id: TopicId,
    /// Whether the metadata went back in time, so that a replica may have been in service since the
    /// restore. The longest log then leads, instead of the first that is downloaded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_ended: bool,
}
