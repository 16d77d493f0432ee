//! The parameters of the transactional workload.

use ottla_coordinator_runtime::transactions::{TransactionsConfig, TxnRules};

use crate::rng::Rng;

/// The transaction settings of one run.
#[derive(Clone, Copy, Debug)]
pub struct TransactionParams {
    /// Number of copy jobs. Each has its own transactional id and group.
    pub jobs: usize,
    pub state_partitions: i32,
    pub output_partitions: i32,
    pub timeout_ms: u64,
    pub id_expiration_ms: u64,
    pub checkpoint_ms: u64,
    /// Longest pause between two transactions of a producer.
    pub pause_ms: u64,
    /// Aborts per thousand transactions.
    pub aborts: u64,
    /// Probability, per thousand steps, that a producer crashes, stalls or gets a rival.
    pub fault_chance: u64,
    /// Requests per thousand that arrive after their sender has retried them.
    pub late_requests: u64,
}

impl TransactionParams {
    pub(super) fn draw(rng: &mut Rng) -> TransactionParams {
        TransactionParams {
            jobs: rng.index(2) + 2,
            state_partitions: [1, 2][rng.index(2)],
            output_partitions: [1, 2, 3][rng.index(3)],
            timeout_ms: rng.between(500, 4_000),
            id_expiration_ms: [1_000, 604_800_000, 604_800_000][rng.index(3)],
            checkpoint_ms: rng.between(200, 5_000),
            pause_ms: rng.between(100, 500),
            aborts: rng.between(100, 500),
            fault_chance: rng.between(5, 50),
            late_requests: rng.between(10, 150),
        }
    }

    pub(crate) fn config(&self) -> TransactionsConfig {
        TransactionsConfig {
            rules: TxnRules {
                id_expiration_ms: self.id_expiration_ms,
                abort_interval_ms: 200,
                ..TxnRules::default()
            },
            expiry_interval_ms: 500,
            checkpoint_interval_ms: self.checkpoint_ms,
            checkpoint_records_min: 10,
            ..TransactionsConfig::default()
        }
    }
}
