//! Simulated transactions: exactly-once copy jobs, `read_committed` consumers and their invariants.
//!
//! Some of the seeds with consumer groups run these on a topic of their own. The coordinators,
//! the marker routing and the partitions' checks are production code.

mod checks;
mod consumer;
mod handlers;
mod ledger;
mod partition;
mod producer;
pub(crate) mod share;

use std::collections::BTreeMap;

use ottla_coordinator_runtime::transactions::{TRANSACTIONS_TOPIC, TransactionsConfig, TxnRules};
use ottla_types::PartitionId;

use crate::{net::Place, params::Micros, rng::Rng, world::World};

use self::ledger::Ledger;

/// The topic to which the transactions write.
const OUTPUT_TOPIC: &str = "x";

/// The transaction settings of one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransactionParams {
    /// Number of copy jobs. Each has its own transactional id and group.
    jobs: usize,
    state_partitions: i32,
    output_partitions: i32,
    timeout_ms: u64,
    id_expiration_ms: u64,
    checkpoint_ms: u64,
    /// Longest pause between two transactions of a producer.
    pause_ms: u64,
    /// Aborts per thousand transactions.
    aborts: u64,
    /// Probability, per thousand steps, that a producer crashes, stalls or gets a rival.
    fault_chance: u64,
    /// Requests per thousand that arrive after their sender has retried them.
    late_requests: u64,
    /// Whether a share group consumes the output.
    pub(crate) has_share_group: bool,
}

impl TransactionParams {
    /// Derives the settings with a separate random number generator, so other runs are unaffected.
    pub(crate) fn of(seed: u64) -> Option<TransactionParams> {
        let mut rng = Rng::new(seed ^ 0x74_786e_001b);
        rng.chance(400).then(|| TransactionParams {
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
            has_share_group: rng.chance(500),
        })
    }

    pub(crate) fn config(&self) -> TransactionsConfig {
        TransactionsConfig {
            rules: TxnRules {
                id_expiration_ms: self.id_expiration_ms,
                ..TxnRules::default()
            },
            expiry_interval_ms: 500,
            checkpoint_interval_ms: self.checkpoint_ms,
            checkpoint_records_min: 10,
            ..TransactionsConfig::default()
        }
    }
}

/// Client-side and checker state for transactions.
#[derive(Default)]
pub(crate) struct Transactions {
    pub(crate) output: Vec<PartitionId>,
    /// The partitions of `__transaction_state`.
    pub(crate) state: Vec<PartitionId>,
    ledger: Ledger,
    queue: share::Queue,
    /// The offset up to which each partition's committed batches are in the ledger.
    folded: BTreeMap<PartitionId, i64>,
    /// Number of producer processes that have not exited.
    running: usize,
    /// The time since which only open transactions have kept the run from ending.
    draining_since: Option<Micros>,
}

impl World {
    /// Creates the topics and starts the clients. The offsets topic must already exist.
    pub(crate) fn start_transactions(&mut self) {
        let Some(params) = self.params.transactions else {
            return;
        };
        self.transactions.state =
            self.create_fixed_topic(TRANSACTIONS_TOPIC, 2, params.state_partitions);
        self.transactions.output =
            self.create_fixed_topic(OUTPUT_TOPIC, 3, params.output_partitions);
        let all = self.controllers.image().partitions().map(|(id, _)| (id, 0));
        self.transactions.folded = all
            .filter(|(id, _)| !self.partitions.contains(id))
            .collect();
        if params.has_share_group {
            self.start_share_group();
        }
        for job in 0..params.jobs {
            self.start_job(params, format!("job{job}"));
        }
        for id in self.transactions.output.clone() {
            let rng = Rng::new(self.rng.draw());
            self.spawn(Place::Clients, move |sim| consumer::run(sim, id, rng));
        }
    }
}
