//! Deleted topics whose logs the brokers still keep, so that they can be undeleted (guarantee
//! `complete-undelete`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use ottla_types::{
    BrokerEpoch, BrokerId, CLOCK_TOLERANCE_MS, LeaderEpoch, PartitionIndex, ProducerEpoch,
    ProducerId, TopicId, WallClockMs, restart_grace_ms,
};

/// When a topic was deleted, and how long its logs are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteDelay {
    /// The time of the deletion, by the wall clock of the broker that received the request.
    pub deleted_at: WallClockMs,
    /// Whether the cluster's median clock had confirmed the clock behind `deleted_at` (guarantee
    /// `no-early-expiry`).
    pub is_confirmed: bool,
    /// For how long the topic can be undeleted; see [`DeleteDelay::has_passed`].
    pub delay_ms: u64,
    /// A hash of the principal that deleted the topic. The topic counts towards that principal's
    /// share of soft-deleted topics.
    pub requester: u64,
}

impl DeleteDelay {
    /// Returns whether `limit_ms` (at most the delay) has passed since the deletion, for a broker
    /// that has known of the deletion for `known_ms`. A restart resets `known_ms`, so the cluster's
    /// `earliest` time also counts. It does only once the broker has run for a quarter of the limit
    /// or 30 minutes, which leaves time for an undelete.
    pub fn has_passed(&self, limit_ms: u64, known_ms: u64, earliest: WallClockMs) -> bool {
        let wait_ms = limit_ms.saturating_add(CLOCK_TOLERANCE_MS);
        known_ms >= limit_ms
            || (self.is_confirmed
                && known_ms >= restart_grace_ms(limit_ms)
                && earliest.0 >= self.deleted_at.0.saturating_add_unsigned(wait_ms))
    }
}

/// Identifies one deletion of a topic by its metadata log index, because a topic may be undeleted
/// and deleted again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    pub index: u64,
    pub topic_id: TopicId,
}

/// The logs of a soft-deleted topic that one broker has checked and found unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IntactLogs {
    pub broker_id: BrokerId,
    /// The broker epoch of the check. The result is ignored in any other epoch.
    pub broker_epoch: BrokerEpoch,
    /// The partitions whose log is intact.
    pub partitions: BTreeSet<PartitionIndex>,
}

/// The marker of a transaction that ended while its partition was soft-deleted. After an undelete,
/// the leader appends the marker if that transaction is still open in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MissedMarker {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub commit: bool,
    /// The epoch of the coordinator that sent the marker (guarantee `transaction-fencing`).
    pub coordinator_epoch: LeaderEpoch,
    /// The partition's last leader epoch before the deletion. The marker does not apply to a
    /// transaction that began in a later one.
    pub leader_epoch: LeaderEpoch,
}
