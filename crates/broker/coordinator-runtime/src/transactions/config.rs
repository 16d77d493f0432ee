//! Settings of the transaction coordinator and its internal topic.

use ottla_coordinator::transaction::TxnRules;

use crate::config::{RuntimeConfig, TopicSpec};

pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// How long a state record or a marker waits for replication before it is written again.
pub(super) const WRITE_TIMEOUT_MS: u64 = 5_000;

/// Configuration of the transaction coordinator; the defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionsConfig {
    pub rules: TxnRules,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval_ms: u64,
    /// `transaction.state.log.num.partitions`.
    pub partitions: i32,
    /// `transaction.state.log.replication.factor`; `None` is min(3, registered brokers).
    pub replication_factor: Option<i16>,
    /// `transaction.state.log.min.isr`.
    pub min_isr: i32,
    /// `transaction.state.log.segment.bytes`.
    pub segment_bytes: u64,
    /// If no replication factor is set, the creation of the topic waits up to 30 s for this many
    /// brokers to register.
    pub brokers_expected: usize,
    /// The memory limit for transaction state on this broker (`ottla.state.bytes.max`).
    pub state_bytes_max: usize,
    pub checkpoint_interval_ms: u64,
    /// A partition is checkpointed only if it has applied at least this many records since its last
    /// checkpoint.
    pub checkpoint_records_min: i64,
}

impl Default for TransactionsConfig {
    fn default() -> TransactionsConfig {
        TransactionsConfig {
            rules: TxnRules::default(),
            expiry_interval_ms: 3_600_000,
            partitions: 50,
            replication_factor: None,
            min_isr: 2,
            segment_bytes: 104_857_600,
            brokers_expected: 1,
            state_bytes_max: 1 << 30,
            checkpoint_interval_ms: 30_000,
            checkpoint_records_min: 1_000,
        }
    }
}

impl TransactionsConfig {
    pub(super) fn runtime(&self) -> RuntimeConfig {
        RuntimeConfig {
            topic: TopicSpec {
                name: TRANSACTIONS_TOPIC.to_owned(),
                partitions: self.partitions,
                replication_factor: self.replication_factor,
                brokers_expected: self.brokers_expected,
                segment_bytes: self.segment_bytes,
                configs: vec![
                    ("compression.type", "uncompressed".to_owned()),
                    ("min.insync.replicas", self.min_isr.to_string()),
                    ("unclean.leader.election.enable", "false".to_owned()),
                ],
            },
            batch_bytes_max: self.rules.batch_bytes_max,
            write_timeout_ms: WRITE_TIMEOUT_MS,
            expiry_interval_ms: self.expiry_interval_ms,
            resources: ["transactional_id_bytes", "open_transaction_bytes"],
            state_bytes_max: self.state_bytes_max,
            checkpoint_interval_ms: self.checkpoint_interval_ms,
            checkpoint_records_min: self.checkpoint_records_min,
        }
    }
}
