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
    /// The clock of the broker that received the request.
    pub deleted_at: WallClockMs,
    /// Whether the cluster's clock had confirmed that broker's (guarantee `no-early-expiry`).
    pub is_confirmed: bool,
    /// See [`DeleteDelay::has_passed`].
    pub delay_ms: u64,
    /// A hash of the principal that deleted the topic, whose share of the retained topics it is.
    pub requester: u64,
}

impl DeleteDelay {
    /// Returns whether `limit_ms`, the delay or less, has passed for a broker that has known of the
    /// deletion for `known_ms`. After a restart, the cluster's `earliest` time decides once the
    /// broker has run for a quarter of the limit or 30 minutes, which leaves time for an undelete.
    pub fn has_passed(&self, limit_ms: u64, known_ms: u64, earliest: WallClockMs) -> bool {
        let wait_ms = limit_ms.saturating_add(CLOCK_TOLERANCE_MS);
        known_ms >= limit_ms
            || (self.is_confirmed
                && known_ms >= restart_grace_ms(limit_ms)
                && earliest.0 >= self.deleted_at.0.saturating_add_unsigned(wait_ms))
    }
}

/// One deletion of a topic, which may be undeleted and deleted again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    pub index: u64,
    pub topic_id: TopicId,
}

/// The logs of a retained topic that one broker has checked and found unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IntactLogs {
    pub broker_id: BrokerId,
    /// The broker epoch of the check. The result is ignored in any other epoch.
    pub broker_epoch: BrokerEpoch,
    /// The partitions whose log is intact.
    pub partitions: BTreeSet<PartitionIndex>,
}

/// The marker of a transaction that ended while its partition was deleted. After an undelete, the
/// leader appends it if that transaction is still open in the log.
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
