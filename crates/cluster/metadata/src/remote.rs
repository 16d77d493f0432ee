//! What the metadata knows of the bucket: each partition's remote log
//! (docs/internals/copies.md#remote-logs), and restores (docs/internals/copies.md#restore-points).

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
    /// The version of the remote log. It increases with every `RemoteCommand::Commit`, but not when
    /// only `start` moves.
    pub version: u64,
    /// The epoch of the leader that committed this version.
    pub leader_epoch: LeaderEpoch,
    /// The object that lists the segments; `None` while there is no segment.
    pub manifest: Option<ObjectId>,
    pub size_bytes: u64,
    pub segments: u64,
    /// A key whose latest record is below this offset has no older record in the bucket.
    pub clean: Offset,
    /// Compaction may have removed a record because a newer record with the same key exists below
    /// this offset.
    pub touched: Offset,
    /// Whether tiering may have deleted local copies of records. A restore or an unclean election
    /// also leaves records only in the bucket, but `remote.log.delete.on.disable` does not apply to
    /// those records.
    pub is_tiered: bool,
    /// Whether the bucket may have a later version, which a quorum recovery has lost (guarantee
    /// `safe-quorum-recovery`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_outdated: bool,
}

/// Names an object in the bucket: a part of a remote log, or a log tail that a restore point
/// uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectId {
    /// The version of the remote log, or the number of the restore point, for which the object was
    /// uploaded.
    pub version: u64,
    pub unique: Uuid,
}

/// Identifies a restore point in the bucket by its number and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PointId {
    pub number: u64,
    pub time: WallClockMs,
    /// Whether the restore point contains every partition as of `time`.
    pub is_complete: bool,
}

/// Takes the place of the claim to the bucket in a clone, which only reads its original's bucket. No
/// ownership record has this id.
pub(crate) const BUCKET_OF_ORIGINAL: uuid::Uuid = uuid::Uuid::max();

/// The restore point from which this cluster was restored, and what the restore chose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restored {
    pub point: PointId,
    /// The owner epoch with which the restored cluster takes over the bucket; `None` for a
    /// read-only restore.
    #[serde(rename = "era")]
    pub owner_epoch: Option<u64>,
    /// All lower producer ids were issued by the cluster that wrote the restore point (guarantee
    /// `consistent-restore`).
    pub first_producer_id: ProducerId,
}

/// The restore point and topic from which a restored partition downloads its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreSource {
    pub point: PointId,
    /// The topic's id in the restore point.
    pub topic_id: TopicId,
    /// Whether the metadata may be outdated, so that the restore may have completed and the
    /// partition may have accepted writes. The longest log is then elected, instead of the first
    /// replica that finishes its download.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_ended: bool,
}
