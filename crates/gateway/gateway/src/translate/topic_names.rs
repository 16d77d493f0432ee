//! The names of Kafka's internal topics.

pub use ottla_coordinator_runtime::{groups::OFFSETS_TOPIC, transactions::TRANSACTIONS_TOPIC};

/// The reserved name of Kafka's KRaft metadata log. Ottla never creates a topic with this name.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
const INTERNAL: [&str; 3] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "__share_group_state"];

/// Returns whether a topic is internal, and therefore not writable by ordinary clients.
pub fn is_internal(name: &str) -> bool {
    INTERNAL.contains(&name) || name.starts_with(ottla_metadata::MIRROR_TOPIC_PREFIX)
}
