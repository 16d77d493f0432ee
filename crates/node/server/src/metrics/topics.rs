//! Kafka's metrics of the topics and replicas on one broker.

use std::{collections::BTreeMap, fmt, sync::Arc};

use ottla_broker::{BrokerHandle, ReplicaGauges, TopicCounters};
use ottla_metadata::{Image, PartitionRecord};
use ottla_monitor::Monitor;
use ottla_stats::Rates;

use super::series::{Labels, Limited, families};

/// The topics and replicas on one broker, sorted so that a limit always keeps the same series.
#[derive(Debug, Default)]
pub(crate) struct LocalTopics {
    counters: BTreeMap<Arc<str>, TopicCounters>,
    average_rates: BTreeMap<Arc<str>, Rates>,
    replicas: Vec<ReplicaGauges>,
}

impl LocalTopics {
    pub(crate) fn read(broker: &BrokerHandle, monitor: &Monitor) -> LocalTopics {
        let mut replicas = broker.all_replica_gauges();
        replicas
            .sort_unstable_by(|a, b| (&a.topic, a.id.partition).cmp(&(&b.topic, b.id.partition)));
        // While a topic is recreated, its old and new replicas would have the same labels.
        replicas.dedup_by(|a, b| a.id.partition == b.id.partition && a.topic == b.topic);
        // Background work, such as a scrub, can keep the counters of a deleted topic alive.
        let mut counters = broker.topic_counters();
        counters.retain(|name, _| replicas.binary_search_by(|log| log.topic.cmp(name)).is_ok());
        LocalTopics {
            counters,
            average_rates: monitor.average_rates(),
            replicas,
        }
    }

    pub(super) fn encode(&self, out: &mut Limited, image: &Image) -> fmt::Result {
        self.traffic(out)?;
        self.average_traffic(out)?;
        self.logs(out)?;
        let leaders = self
            .replicas
            .iter()
            .filter(|replica| replica.is_leader)
            .filter_map(|replica| {
                let record = image.partition(replica.id)?;
                Some((
                    labels(replica),
                    Leader {
                        record,
                        min_isr: replica.min_isr,
                    },
                ))
            });
        families! { out, leader in leaders;
            "kafka_cluster_partition_replicascount" = leader.record.replicas().len() as f64,
                "Replicas of a partition led by this broker.";
            "kafka_cluster_partition_underreplicated"
                = f64::from(is_under_replicated(leader.record)),
                "1 if an assigned replica is not in the ISR.";
            "kafka_cluster_partition_underminisr"
                = f64::from(leader.record.isr().len() < leader.min_isr),
                "1 if the ISR is smaller than min.insync.replicas.";
            "kafka_cluster_partition_atminisr"
                = f64::from(leader.record.isr().len() == leader.min_isr),
                "1 if the ISR size equals min.insync.replicas.";
        }
    }

    /// Encodes the only metric from which Kafka UI 1.5.0 takes the throughput of brokers and topics.
    fn average_traffic(&self, out: &mut Limited) -> fmt::Result {
        let mut total = Rates::default();
        self.average_rates
            .values()
            .for_each(|rates| total += *rates);
        let topics = self
            .average_rates
            .iter()
            .filter(|(name, _)| self.counters.contains_key(*name));
        let topics = topics.map(|(name, rates)| (Labels::topic(name), *rates));
        let series = [(Labels::default(), total)]
            .into_iter()
            .chain(topics)
            .flat_map(|(labels, rates)| {
                [
                    (labels.name("BytesInPerSec"), rates.bytes_in),
                    (labels.name("BytesOutPerSec"), rates.bytes_out),
                ]
            });
        families! { out, rate in series;
            "kafka_server_brokertopicmetrics_fifteenminuterate" = *rate,
                "Bytes per second from producers or to consumers, averaged over 15 minutes. Without a topic, the broker's total.";
        }
    }

    fn traffic(&self, out: &mut Limited) -> fmt::Result {
        let topics = self
            .counters
            .iter()
            .map(|(name, counters)| (Labels::topic(name), counters));
        families! { out, topic in topics;
            "kafka_server_brokertopicmetrics_messagesin_total" = topic.messages_in as f64,
                "Records appended from producers.";
            "kafka_server_brokertopicmetrics_bytesin_total" = topic.bytes_in as f64,
                "Bytes appended from producers.";
            "kafka_server_brokertopicmetrics_bytesout_total" = topic.bytes_out as f64,
                "Record bytes returned to consumers.";
            "kafka_server_brokertopicmetrics_totalproducerequests_total"
                = (topic.batches_in + topic.failed_produces) as f64,
                "Produced batches that were appended or that a local replica rejected.";
            "kafka_server_brokertopicmetrics_failedproducerequests_total"
                = topic.failed_produces as f64,
                "Produced batches that a local replica rejected.";
            "kafka_server_brokertopicmetrics_totalfetchrequests_total" = topic.fetches as f64,
                "Partitions in fetch requests.";
            "kafka_server_brokertopicmetrics_failedfetchrequests_total"
                = topic.failed_fetches as f64,
                "Partition-level errors in fetch responses.";
        }
    }

    fn logs(&self, out: &mut Limited) -> fmt::Result {
        let topics = self.replicas.chunk_by(|a, b| a.topic == b.topic);
        families! { out, logs in topics.map(|logs| (Labels::topic(&logs[0].topic), logs));
            "ottla_topic_size_bytes" = logs.iter().map(|log| log.size_bytes as f64).sum::<f64>(),
                "Size of a topic's replicas on this broker.";
        }?;
        families! { out, log in self.replicas.iter().map(|log| (labels(log), log));
            "kafka_log_log_size" = log.size_bytes as f64, "Size of a replica's log in bytes.";
            "kafka_log_log_logstartoffset" = log.log_start_offset.get() as f64,
                "First offset of a replica's log.";
            "kafka_log_log_logendoffset" = log.log_end_offset.get() as f64,
                "Offset of the next record of a replica's log.";
        }
    }
}

struct Leader<'a> {
    record: &'a PartitionRecord,
    min_isr: usize,
}

/// Returns whether the ISR lacks a replica. Replicas that a reassignment is adding do not count.
pub(super) fn is_under_replicated(record: &PartitionRecord) -> bool {
    record.isr().len() + record.adding_replicas().len() < record.replicas().len()
}

fn labels(replica: &ReplicaGauges) -> Labels<'_> {
    Labels::topic(&replica.topic).partition(replica.id.partition.0)
}
