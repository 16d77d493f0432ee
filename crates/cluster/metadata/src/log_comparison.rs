//! What replicas and controllers exchange to compare logs after an outage (guarantee
//! `safe-truncation`, ADR 52).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId};

/// The first outage since which a replica has not been in the ISR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MissedOutage {
    /// The first leader epoch after it.
    pub ended_in: LeaderEpoch,
    /// The replicas that have been in the ISR since, with a log of their own from before it.
    pub witnesses: BTreeSet<BrokerId>,
}

/// The bounds of a leader's log. While it leads, they change with every append and deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ComparedLog {
    pub log_start_offset: Offset,
    pub log_end_offset: Offset,
}

/// From a follower: its log contains `leader_log` and has more. From the leader that it has
/// challenged: this is its final log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Comparison {
    pub id: PartitionId,
    /// The partition's leader epoch in the sender's metadata.
    pub leader_epoch: LeaderEpoch,
    pub leader_log: ComparedLog,
}

/// A follower's claim to the leadership, which waits for the last leader's [`Comparison`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogComparison {
    #[serde(rename = "challenger")]
    pub candidate: BrokerId,
    pub leader: BrokerId,
    /// The leader's log as the challenger saw it.
    pub leader_log: ComparedLog,
}
