//! Settings of the group coordinator and its internal topic.

use ottla_coordinator::{ConsumerRules, GroupRules};

use crate::config::{RuntimeConfig, TopicSpec};

pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Configuration of the group coordinator; the defaults are Kafka's.
#[derive(Clone, Debug)]
pub struct GroupsConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u64,
    /// `group.max.size`.
    pub group_size_max: usize,
    /// The settings of consumer groups (KIP-848).
    pub consumer: ConsumerRules,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: u64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: u64,
    /// `offsets.commit.timeout.ms`.
    pub offsets_commit_timeout_ms: u64,
    /// `offsets.topic.num.partitions`.
    pub offsets_topic_partitions: i32,
    /// `offsets.topic.replication.factor`; `None` is min(3, registered brokers).
    pub offsets_topic_replication_factor: Option<i16>,
    /// If no replication factor is set, the creation of the offsets topic waits up to 30 s for this
    /// many brokers to register.
    pub brokers_expected: usize,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: u64,
    /// Maximum size of one batch in the internal topic (`message.max.bytes`).
    pub offsets_batch_bytes_max: usize,
    /// The memory limit for groups and offsets on this broker (`ottla.state.bytes.max`).
    pub state_bytes_max: usize,
    pub checkpoint_interval_ms: u64,
    /// A partition is checkpointed only if it has applied at least this many records since its last
    /// checkpoint.
    pub checkpoint_records_min: i64,
    /// The event history, in which rebalances and offset resets are recorded.
    pub events: ottla_events::Events,
}

impl Default for GroupsConfig {
    fn default() -> GroupsConfig {
        let rules = GroupRules::default();
        GroupsConfig {
            session_timeout_min_ms: rules.session_timeout_min_ms,
            session_timeout_max_ms: rules.session_timeout_max_ms,
            initial_rebalance_delay_ms: rules.initial_rebalance_delay_ms,
            group_size_max: rules.group_size_max,
            consumer: rules.consumer,
            offset_metadata_bytes_max: rules.offset_metadata_bytes_max,
            offsets_retention_ms: rules.offsets_retention_ms,
            offsets_retention_check_interval_ms: 600_000,
            offsets_commit_timeout_ms: 5_000,
            offsets_topic_partitions: 50,
            offsets_topic_replication_factor: None,
            brokers_expected: 1,
            offsets_topic_segment_bytes: 104_857_600,
            offsets_batch_bytes_max: rules.group_bytes_max,
            state_bytes_max: 1 << 30,
            checkpoint_interval_ms: 30_000,
            checkpoint_records_min: 1_000,
            events: ottla_events::Events::default(),
        }
    }
}

impl GroupsConfig {
    pub(super) fn runtime(&self) -> RuntimeConfig {
        RuntimeConfig {
            topic: TopicSpec {
                name: OFFSETS_TOPIC.to_owned(),
                partitions: self.offsets_topic_partitions,
                replication_factor: self.offsets_topic_replication_factor,
                brokers_expected: self.brokers_expected,
                segment_bytes: self.offsets_topic_segment_bytes,
                configs: vec![("compression.type", "producer".to_owned())],
            },
            batch_bytes_max: self.offsets_batch_bytes_max,
            write_timeout_ms: self.offsets_commit_timeout_ms,
            expiry_interval_ms: self.offsets_retention_check_interval_ms,
            resources: ["group_bytes", "group_member_bytes"],
            state_bytes_max: self.state_bytes_max,
            checkpoint_interval_ms: self.checkpoint_interval_ms,
            checkpoint_records_min: self.checkpoint_records_min,
        }
    }

    pub(super) fn rules(&self) -> GroupRules {
        GroupRules {
            session_timeout_min_ms: self.session_timeout_min_ms,
            session_timeout_max_ms: self.session_timeout_max_ms,
            initial_rebalance_delay_ms: self.initial_rebalance_delay_ms,
            group_size_max: self.group_size_max,
            consumer: self.consumer,
            group_bytes_max: self.offsets_batch_bytes_max,
            offset_metadata_bytes_max: self.offset_metadata_bytes_max,
            offsets_retention_ms: self.offsets_retention_ms,
        }
    }
}
