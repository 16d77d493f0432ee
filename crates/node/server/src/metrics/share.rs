//! Metrics of the share partitions that this broker leads.

use std::fmt;

use ottla_coordinator_runtime::share::ShareMetrics;
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::{counter_family, metrics};

pub(super) fn encode(encoder: &mut DescriptorEncoder, stats: &ShareMetrics) -> fmt::Result {
    let types = ["Gap", "Accept", "Release", "Reject", "Renew"].map(|name| [("acktype", name)]);
    counter_family(
        encoder,
        "kafka_server_sharegroupmetrics_recordacknowledgements_total",
        "Records acknowledged by share consumers, by type.",
        types.into_iter().zip(stats.counters.acknowledged),
    )?;
    metrics! { encoder;
        gauge "kafka_server_sharesessioncache_sharesessionscount" = stats.sessions,
            "Open share sessions.";
        gauge "kafka_server_sharesessioncache_sharepartitionscount" = stats.session_partitions,
            "Partitions in all share sessions.";
        counter "ottla_share_delivered_records_total" = stats.counters.delivered,
            "Records delivered to share consumers, including redeliveries.";
        counter "ottla_share_redelivered_records_total" = stats.counters.redelivered,
            "Records delivered again after a release or a lock timeout.";
        gauge "ottla_share_locked_records" = stats.locked,
            "Records that share consumers have acquired and not acknowledged.";
        counter "ottla_share_dead_letters_total" = stats.counters.dead_letters,
            "Records copied to dead-letter topics.";
        gauge "ottla_share_dead_letters_pending" = stats.dead_letters_pending,
            "Records that wait to be copied to a dead-letter topic.";
    }
}
