//! The replication state of partitions, as the metadata image records it. Where the image cannot be
//! trusted, the state is unknown (guarantee `accurate-health`).

use ottla_client::BrokerId;
pub(super) use ottla_client::PartitionStatus as Status;
use ottla_metadata::{PartitionRecord, TopicImage};

use crate::context::Context;

pub(super) fn status(cx: &Context, topic: &str, partition: &PartitionRecord) -> Status {
    if cx.staleness().is_some() || partition.isr().iter().any(|id| cx.doubts(*id)) {
        return Status::Unknown;
    }
    let replicas = partition.replicas().len();
    let in_sync = partition.isr().len();
    let adding = partition.adding_replicas().iter();
    let adding = adding.filter(|id| !partition.isr().contains(id)).count();
    // Look up `min.insync.replicas` only if the ISR is not full, because pages call this function
    // for every partition.
    let min_isr = if in_sync < replicas {
        cx.image()
            .min_insync_replicas(topic, partition.replication_factor())
    } else {
        0
    };
    Status::of(
        partition.leader().is_some(),
        replicas,
        in_sync,
        adding,
        min_isr,
    )
}

/// Returns the status of the topic's worst partition.
pub(super) fn topic_status(cx: &Context, topic: &TopicImage) -> Status {
    let all = topic.partitions.values();
    let all = all.map(|partition| status(cx, &topic.name, partition));
    all.min().unwrap_or(Status::InSync)
}

/// Returns the prefix for a sum over the topic's partitions: "≥ " if some leader is missing or
/// unreachable, so that the sum may be too low.
pub(super) fn sum_mark(cx: &Context, topic: &TopicImage) -> &'static str {
    let mut leaders = topic
        .partitions
        .values()
        .map(|partition| partition.leader());
    if leaders.any(|leader| leader.is_none_or(|id| cx.doubts(id))) {
        "≥ "
    } else {
        ""
    }
}

/// Returns the CSS class that colors a status.
pub(super) fn tone(status: &Status) -> &'static str {
    match status {
        Status::Offline | Status::BelowMinIsr => "bad",
        Status::Unknown | Status::UnderReplicated => "warn",
        Status::Reassigning | Status::InSync => "ok",
    }
}

/// Returns a broker's role in a partition, which is also its CSS class.
pub(super) fn role(cx: &Context, partition: &PartitionRecord, broker: &BrokerId) -> &'static str {
    if !partition.replicas().contains(broker) {
        "absent"
    } else if cx.doubts(*broker) {
        "unknown"
    } else if cx.image().is_replica_offline(*broker) || partition.is_offline_on(*broker) {
        "offline"
    } else if partition.leader() == Some(*broker) {
        "leader"
    } else if partition.isr().contains(broker) {
        "in-sync"
    } else {
        "lagging"
    }
}
