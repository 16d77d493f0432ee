//! The metrics of kafka_exporter, and consumer lag in seconds.
//!
//! Dashboards sum these metrics over all instances, so each series is on one broker's page only: a
//! group on its coordinator, a partition on its leader, and the rest on the broker that runs
//! cluster-wide jobs.

use std::{fmt, sync::Arc};

use ottla_broker::cluster_job_broker;
use ottla_metadata::{BrokerRecord, Image, PartitionRecord};
use ottla_monitor::Offsets;
use ottla_stats::{Lag, PartitionLag};
use ottla_types::{BrokerId, Offset, PartitionId};

use super::{
    encode::gauge_family,
    series::{Labels, Limited, families},
    topics::is_under_replicated,
};

/// The data of kafka_exporter's metrics for one page.
#[derive(Debug, Default)]
pub(crate) struct Exporter {
    pub(crate) image: Arc<Image>,
    pub(crate) offsets: Offsets,
    /// The broker whose share is encoded, or `None` for the whole cluster.
    pub(crate) broker: Option<BrokerId>,
}

struct Partition<'a> {
    record: &'a PartitionRecord,
    watermarks: Option<&'a (Offset, Offset)>,
}

/// A group's sums over the partitions of one topic.
struct TopicSums {
    /// The sum of the committed offsets; `None` if the group has committed none in this topic.
    committed: Option<f64>,
    /// The total lag; `None` if the lag of any partition is unknown.
    lag: Option<Lag>,
    /// The highest lag in seconds. Alerts use it, so an idle partition that never gets a commit must
    /// not make it unknown.
    seconds: Option<f64>,
}

impl Exporter {
    pub(super) fn encode(&self, out: &mut Limited) -> fmt::Result {
        if self.includes(None) {
            self.cluster(out)?;
        }
        self.partitions(out)?;
        self.groups(out)
    }

    /// Returns whether this page includes the series that belong to the broker `owner`, or with
    /// `None` the cluster-wide series.
    fn includes(&self, owner: Option<BrokerId>) -> bool {
        let first = || cluster_job_broker(&self.image);
        self.broker.is_none() || self.broker == owner.or_else(first)
    }

    fn cluster(&self, out: &mut Limited) -> fmt::Result {
        let brokers: Vec<_> = self
            .image
            .live_brokers()
            .map(|broker| (broker.broker_id.to_string(), client_address(broker)))
            .collect();
        gauge_family(
            out.encoder,
            "kafka_brokers",
            "Live brokers.",
            [([], brokers.len())],
        )?;
        gauge_family(
            out.encoder,
            "kafka_broker_info",
            "Always 1, labelled with a live broker's id and advertised address.",
            brokers
                .iter()
                .map(|(id, address)| ([("id", id.as_str()), ("address", address.as_str())], 1_u64)),
        )?;
        let topics = self.image.topics.values();
        families! { out, topic in topics.map(|topic| (Labels::topic(&topic.name), topic));
            "kafka_topic_partitions" = topic.partitions.len() as f64, "Partitions of a topic.";
        }
    }

    fn partitions(&self, out: &mut Limited) -> fmt::Result {
        let partitions = self.image.topics.values().flat_map(|topic| {
            let included = topic
                .partitions
                .iter()
                .filter(|(_, record)| self.includes(record.leader()));
            included.map(|(&partition, record)| {
                let id = PartitionId {
                    topic_id: topic.topic_id,
                    partition,
                };
                let watermarks = self.offsets.watermarks.get(&id);
                (
                    Labels::topic(&topic.name).partition(partition.0),
                    Partition { record, watermarks },
                )
            })
        });
        families! { out, row in partitions;
            "kafka_topic_partition_oldest_offset"
                = row.watermarks.map(|(start, _)| start.get() as f64),
                "Log start offset of a partition.";
            "kafka_topic_partition_current_offset"
                = row.watermarks.map(|(_, end)| end.get() as f64),
                "High watermark of a partition.";
            "kafka_topic_partition_leader" = f64::from(row.record.leader().map_or(-1, BrokerId::get)),
                "Id of a partition's leader, or -1 if it is offline.";
            "kafka_topic_partition_replicas" = row.record.replicas().len() as f64,
                "Replicas of a partition.";
            "kafka_topic_partition_in_sync_replica" = row.record.isr().len() as f64,
                "In-sync replicas of a partition.";
            "kafka_topic_partition_leader_is_preferred"
                = f64::from(row.record.leader().as_ref() == row.record.replicas().first()),
                "1 if a partition is led by its preferred replica.";
            "kafka_topic_partition_under_replicated_partition"
                = f64::from(is_under_replicated(row.record)),
                "1 if an assigned replica is not in the ISR.";
        }
    }

    fn groups(&self, out: &mut Limited) -> fmt::Result {
        let groups = || self.offsets.groups.iter();
        families! { out, group in groups().map(|(id, group)| (Labels::default().group(id), group));
            "kafka_consumergroup_members" = group.members as f64, "Members of a group.";
            "ottla_consumergroup_unknown_lag_partitions" = group.unknown_partitions as f64,
                "Partitions whose lag is unknown: no leader responded, or nothing is committed.";
        }?;
        let diagnosed =
            groups().map(|(id, group)| Labels::default().group(id).diagnosis(&group.diagnosis));
        families! { out, () in diagnosed.map(|labels| (labels, ()));
            "ottla_consumergroup_diagnosis" = 1.0,
                "Always 1, labelled with a group's status and with the cause if it is stuck or has a warning.";
        }?;
        let topics = groups().flat_map(|(id, group)| {
            let unknown = group.partitions.iter().filter(|row| row.lag.is_none());
            let lists_all = unknown.count() == group.unknown_partitions;
            group
                .partitions
                .chunk_by(|a, b| a.topic == b.topic)
                .map(move |rows| {
                    let offsets = rows.iter().filter_map(|row| Some(row.committed? as f64));
                    let topic = self.image.topic(&rows[0].topic);
                    let is_whole = lists_all
                        || topic.is_some_and(|topic| topic.partitions.len() == rows.len());
                    let sums = TopicSums {
                        committed: offsets.reduce(|sum, offset| sum + offset),
                        lag: rows.iter().map(|row| row.lag.filter(|_| is_whole)).sum(),
                        seconds: lag_seconds(rows),
                    };
                    (Labels::topic(&rows[0].topic).group(id), sums)
                })
        });
        families! { out, sums in topics;
            "kafka_consumergroup_current_offset_sum" = sums.committed,
                "Sum of a group's committed offsets in a topic.";
            "kafka_consumergroup_lag_sum" = sums.lag.map(|lag| lag.records as f64),
                "Sum of a group's lag in a topic, in offsets.";
            "ottla_consumergroup_lag_seconds" = sums.seconds,
                "Highest age of a group's first unconsumed batch in the partitions of a topic.";
        }?;
        let partitions = groups().flat_map(|(id, group)| {
            // Export only partitions with a committed offset. Subscribing needs no permission on
            // the topic, so a subscription alone must not use up the series limit.
            let rows = group.partitions.iter();
            rows.filter(|row| row.committed.is_some()).map(|row| {
                (
                    Labels::topic(&row.topic).partition(row.partition).group(id),
                    row,
                )
            })
        });
        families! { out, row in partitions;
            "kafka_consumergroup_current_offset" = row.committed.map(|offset| offset as f64),
                "A group's committed offset in a partition.";
            "kafka_consumergroup_lag" = row.lag.map(|lag| lag.records as f64),
                "Offsets from a group's committed offset to the high watermark.";
            "kafka_consumer_lag_millis" = row.lag.map(|lag| (lag.seconds * 1000.0).round()),
                "Age of a group's first unconsumed batch in a partition.";
        }
    }
}

/// Returns the highest lag in seconds in the partitions of a topic. `None` if it is unknown for a
/// committed offset, or if there is neither such an offset nor a record that is known to wait.
fn lag_seconds(rows: &[PartitionLag]) -> Option<f64> {
    let mut highest = None;
    for row in rows {
        let seconds = match row.committed {
            Some(_) => row.lag?.seconds,
            None if row.uncommitted_seconds > 0.0 => row.uncommitted_seconds,
            None => continue,
        };
        highest = Some(seconds.max(highest.unwrap_or(0.0)));
    }
    highest
}

/// Returns the first advertised address that is not the one for replication, or else that one.
fn client_address(broker: &BrokerRecord) -> String {
    let mut addresses = broker
        .endpoints
        .iter()
        .map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port));
    let address = addresses.find(|address| *address != broker.replication_address);
    address.unwrap_or_else(|| broker.replication_address.clone())
}
