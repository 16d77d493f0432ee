//! Deleted topics whose logs the brokers still keep, so that they can be undeleted (P-39).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use ottla_types::{
    BrokerEpoch, BrokerId, CLOCK_TOLERANCE_MS, LeaderEpoch, PartitionId, PartitionIndex,
    ProducerEpoch, ProducerId, TopicId, WallClockMs, restart_grace_ms,
};

use crate::{Image, PartitionRecord};

/// When a topic was deleted, and how long its logs are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteDelay {
    /// The clock of the broker that received the request.
    pub deleted_at: WallClockMs,
    /// Whether the cluster's clock had confirmed that broker's (P-35).
    #[serde(default)]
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
    #[must_use]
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
pub struct Deletion {
    pub index: u64,
    /// The id of the deleted topic.
    pub topic_id: TopicId,
}

/// A deleted topic that has not been purged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedTopic {
    pub deletion: Deletion,
    /// The topic's name, which a new topic may have taken.
    pub name: String,
    /// How long the logs are kept.
    pub delay: DeleteDelay,
    pub configs: BTreeMap<String, String>,
    /// Each partition's last state. A replica that loses data later leaves its ISR and ELR.
    pub partitions: BTreeMap<PartitionIndex, PartitionRecord>,
    /// See [`crate::CreateTopic::owner`].
    #[serde(default)]
    pub owner: String,
}

/// The logs of a retained topic that one broker has checked and found unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
pub struct MissedMarker {
    /// The producer id of the control batch.
    pub producer_id: ProducerId,
    /// The producer epoch of the control batch.
    pub producer_epoch: ProducerEpoch,
    /// True for a commit, false for an abort.
    pub commit: bool,
    /// The epoch of the coordinator that sent the marker (T-3).
    pub coordinator_epoch: LeaderEpoch,
    /// The partition's last leader epoch before the deletion. The marker does not apply to a
    /// transaction that began in a later one.
    pub leader_epoch: LeaderEpoch,
}

impl Image {
    /// Returns the last state of a partition whose topic is deleted but not purged.
    #[must_use]
    pub fn retained_partition(&self, id: PartitionId) -> Option<&PartitionRecord> {
        self.retained_topics
            .get(&id.topic_id)?
            .partitions
            .get(&id.partition)
    }

    /// Returns the topic of this deletion, unless it was purged or undeleted since.
    #[must_use]
    pub fn retained(&self, deletion: Deletion) -> Option<&RetainedTopic> {
        let topic = self.retained_topics.get(&deletion.topic_id)?;
        (topic.deletion == deletion).then_some(topic)
    }
}

impl PartitionRecord {
    /// Returns whether the replica is in the ISR or ELR, and so has all committed records.
    #[must_use]
    pub fn is_complete_on(&self, broker_id: BrokerId) -> bool {
        self.isr.contains(&broker_id) || self.elr.contains(&broker_id)
    }

    /// Returns whether a retained partition has a marker of this producer since its deletion. Only
    /// the first one can belong to a transaction that is open in the log.
    #[must_use]
    pub fn has_missed_marker(&self, producer_id: ProducerId) -> bool {
        self.missed_markers.iter().any(|marker| {
            marker.producer_id == producer_id && marker.leader_epoch == self.leader_epoch
        })
    }
}
