//! The broker's gauges, beside its counters from `ottla-stats`.
//!
//! Gauges are computed on demand from the partition views and the metadata image. The `server`
//! crate assigns the exported metric names.

pub use ottla_stats::{BrokerMetrics, Counter, CounterValues, TopicCounters, TopicMetrics};

/// The values of a broker's counters and gauges, collected for one scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetricsSnapshot {
    /// The state of the wall clock relative to the cluster's (guarantee `no-early-expiry`).
    pub time: ottla_types::ClusterTime,
    pub counters: CounterValues,
    pub controller_client: ottla_controller_client::ControllerClientStats,
    /// See [`crate::BrokerHandle::retention_hold`].
    pub holds_retention: bool,
    /// Partitions led by this broker whose ISR is smaller than the replica set.
    pub under_replicated_partitions: usize,
    /// Partitions led by this broker that are being reassigned.
    pub reassigning_partitions: usize,
    /// Partitions led by this broker whose ISR is below `min.insync.replicas`.
    pub under_min_isr_partitions: usize,
    /// Partitions led by this broker whose ISR size equals `min.insync.replicas`.
    pub at_min_isr_partitions: usize,
    /// Local replicas whose log has failed.
    pub offline_replicas: usize,
    /// Local replicas with known, unrepaired corruption.
    pub damaged_replicas: usize,
    pub leader_count: usize,
    pub partition_count: usize,
    /// Partitions of the cluster without a leader, in this broker's image.
    pub offline_partitions: usize,
    /// The largest distance from last stable offset to high watermark among the led partitions.
    pub last_stable_offset_lag: u64,
    /// Fetches that wait for data.
    pub fetch_purgatory_size: usize,
    /// Bytes of produce requests queued in shard mailboxes.
    pub admission_bytes: usize,
    /// The last metadata log index that this broker has applied.
    pub metadata_index: u64,
    /// Number of metadata log entries by which this broker trails the controller's last reported
    /// index.
    pub metadata_lag: u64,
    pub fenced: bool,
    pub offline_log_directories: usize,
    /// Local partition directories that the metadata does not account for (guarantee
    /// `no-unrequested-deletion`).
    pub stray_partitions: usize,
    /// Strays with truncated records that may have been acknowledged (guarantee `safe-truncation`).
    pub possible_losses: usize,
    /// Size of the local logs of deleted topics that can be undeleted (guarantee
    /// `complete-undelete`).
    pub soft_deleted_bytes: u64,
    pub journal: ottla_storage::JournalStats,
    pub log_bytes: u64,
    pub cleaner: CleanerGauges,
}

/// How far log compaction is behind on this broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanerGauges {
    /// Compacted replicas that are corrupt, or whose last compaction pass failed.
    pub uncleanable_partitions: usize,
    /// The highest dirty ratio, in percent.
    pub max_dirty_percent: u64,
    /// The longest time by which a log exceeds `max.compaction.lag.ms`.
    pub max_compaction_delay_ms: u64,
}

impl CleanerGauges {
    pub(crate) fn merge(self, other: CleanerGauges) -> CleanerGauges {
        CleanerGauges {
            uncleanable_partitions: self.uncleanable_partitions + other.uncleanable_partitions,
            max_dirty_percent: self.max_dirty_percent.max(other.max_dirty_percent),
            max_compaction_delay_ms: self
                .max_compaction_delay_ms
                .max(other.max_compaction_delay_ms),
        }
    }
}
