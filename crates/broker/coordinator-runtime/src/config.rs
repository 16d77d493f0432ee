//! The settings that the runtime needs for any kind of coordinator.

/// The settings of one coordinator service: its internal topic, its limits and its periodic work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeConfig {
    pub topic: TopicSpec,
    /// Maximum size of one record batch in the internal topic, unless a dynamic config sets it.
    pub batch_bytes_max: usize,
    /// How long a write waits for replication before it fails.
    pub write_timeout_ms: u64,
    /// The resource names under which [`ottla_coordinator::StateBudget`] reports the memory of
    /// stored state and of active state, in this order.
    pub resources: [&'static str; 2],
    /// The memory limit for the coordinator's state on this broker (`ottla.state.bytes.max`).
    pub state_bytes_max: usize,
    pub expiry_interval_ms: u64,
    pub checkpoint_interval_ms: u64,
    /// A partition is checkpointed only if it has applied at least this many records since its last
    /// checkpoint.
    pub checkpoint_records_min: i64,
}

/// The settings with which a coordinator's internal topic is created if it is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSpec {
    pub name: String,
    pub partitions: i32,
    /// The replication factor; `None` means min(3, registered brokers).
    pub replication_factor: Option<i16>,
    /// If no replication factor is set, the creation of the topic waits up to 30 s for this many
    /// brokers to register.
    pub brokers_expected: usize,
    /// The topic's `segment.bytes`.
    pub segment_bytes: u64,
    /// Topic configs other than `cleanup.policy` and `segment.bytes`.
    pub configs: Vec<(&'static str, String)>,
}
