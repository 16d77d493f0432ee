//! The settings that the runtime needs for any kind of coordinator.

/// The settings of one coordinator service: its internal topic, its limits and its periodic work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeConfig {
    pub topic: TopicSpec,
    /// Maximum size of one record batch in the internal topic, unless a dynamic config sets it.
    pub batch_bytes_max: usize,
    /// How long a write waits for replication before it fails.
    pub write_timeout_ms: u64,
    /// The names of the ledgers of stored and of active state, for [`ottla_coordinator::StateBudget`].
    pub resources: [&'static str; 2],
    /// `ottla.state.bytes.max`.
    pub state_bytes_max: usize,
    pub expiry_interval_ms: u64,
    pub checkpoint_interval_ms: u64,
    /// Minimum number of new records that justifies a checkpoint.
    pub checkpoint_records_min: i64,
}

/// The settings with which a coordinator's internal topic is created if it is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSpec {
    pub name: String,
    pub partitions: i32,
    /// The replication factor; `None` means min(3, registered brokers).
    pub replication_factor: Option<i16>,
    /// Without a replication factor, creation waits up to 30 s for this many brokers to register.
    pub brokers_expected: usize,
    /// The topic's `segment.bytes`.
    pub segment_bytes: u64,
    /// Topic configs other than `cleanup.policy` and `segment.bytes`.
    pub configs: Vec<(&'static str, String)>,
}
