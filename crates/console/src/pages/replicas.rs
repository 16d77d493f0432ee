//! The replication state of partitions, as the metadata image records it.

use ottla_client::BrokerId;
use ottla_metadata::{Image, PartitionRecord, TopicImage};

/// The availability of a partition, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    Offline,
    BelowMinIsr,
    UnderReplicated,
    Reassigning,
    InSync,
}

impl Status {
    pub(super) fn of(image: &Image, topic: &str, partition: &PartitionRecord) -> Status {
        let in_sync = partition.isr.len();
        if partition.leader.is_none() {
            Status::Offline
        } else if in_sync == partition.replicas.len() {
            Status::InSync
        } else if in_sync < image.min_insync_replicas(topic, partition.replication_factor()) {
            Status::BelowMinIsr
        } else if in_sync + partition.adding_replicas.len() < partition.replicas.len() {
            Status::UnderReplicated
        } else {
            Status::Reassigning
        }
    }

    /// Returns the status of the topic's worst partition.
    pub(super) fn of_topic(image: &Image, topic: &TopicImage) -> Status {
        let all = topic
            .partitions
            .values()
            .map(|partition| Status::of(image, &topic.name, partition));
        all.min().unwrap_or(Status::InSync)
    }

    pub(super) fn label(self) -> &'static str {
        match self {
            Status::Offline => "offline",
            Status::BelowMinIsr => "below min ISR",
            Status::UnderReplicated => "under-replicated",
            Status::Reassigning => "reassigning",
            Status::InSync => "in sync",
        }
    }

    /// Returns the CSS class that colors the status.
    pub(super) fn tone(self) -> &'static str {
        match self {
            Status::Offline | Status::BelowMinIsr => "bad",
            Status::UnderReplicated => "warn",
            Status::Reassigning | Status::InSync => "ok",
        }
    }
}

/// Returns a broker's role in a partition, which is also its CSS class.
pub(super) fn role(image: &Image, partition: &PartitionRecord, broker: &BrokerId) -> &'static str {
    if !partition.replicas.contains(broker) {
        "absent"
    } else if image.is_replica_offline(*broker) {
        "offline"
    } else if partition.leader == Some(*broker) {
        "leader"
    } else if partition.isr.contains(broker) {
        "in-sync"
    } else {
        "lagging"
    }
}
