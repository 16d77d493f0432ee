//! What replicas and controllers exchange to compare logs after an outage (guarantee
//! `safe-truncation`, docs/internals/replication.md#comparing-logs).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId};

/// The first period without an in-sync leader that a replica has missed: the replica has not been
/// in the ISR since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MissedOutage {
    /// The first leader epoch after the outage.
    pub ended_in: LeaderEpoch,
    /// The replicas that have been in the ISR since the outage, with their own log from before the
    /// outage.
    pub witnesses: BTreeSet<BrokerId>,
}

/// The start and end offsets of a leader's log. They change with every append and deletion until
/// the leadership ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ComparedLog {
    pub log_start_offset: Offset,
    pub log_end_offset: Offset,
}

/// One report in a log comparison. From a follower, it says that the follower's log contains
/// `leader_log` and is longer. From the former leader, it says that `leader_log` is its final log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Comparison {
    pub id: PartitionId,
    /// The partition's leader epoch in the sender's metadata.
    pub leader_epoch: LeaderEpoch,
    pub leader_log: ComparedLog,
}

/// A follower's request to lead because its log is longer than the leader's. It waits for that
/// leader's [`Comparison`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogComparison {
    #[serde(rename = "challenger")]
    pub candidate: BrokerId,
    pub leader: BrokerId,
    /// The leader's log as the candidate saw it.
    pub leader_log: ComparedLog,
}
