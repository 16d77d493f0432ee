//! Metrics of the schema registry. The request counters have the names of Confluent's MBeans.

use std::fmt;

use ottla_registry::RegistryMetrics;
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::metrics;

pub(super) fn encode(encoder: &mut DescriptorEncoder, stats: &RegistryMetrics) -> fmt::Result {
    metrics! { encoder;
        counter "kafka_schema_registry_api_success_count_total" = stats.successes,
            "Schema registry requests that succeeded.";
        counter "kafka_schema_registry_api_failure_count_total" = stats.failures,
            "Authenticated schema registry requests that failed.";
        counter "ottla_schema_registry_write_conflicts_total" = stats.conflicts,
            "Writes that were decided again because another node wrote first.";
        gauge "ottla_schema_registry_subjects" = stats.subjects,
            "Subjects, including soft-deleted ones, as of this node's last registry request.";
        gauge "ottla_schema_registry_versions" = stats.versions,
            "Versions of all subjects, as of this node's last registry request.";
        gauge "ottla_schema_registry_skipped_records" = stats.skipped_records,
            "Records of the registry's topic that are malformed or give an id to a second schema.";
        gauge "ottla_schema_registry_foreign_writer" = i64::from(stats.foreign_writer),
            "1 while writes are refused because another registry wrote the topic's last record.";
    }
}
