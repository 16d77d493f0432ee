//! `read_committed` consumers, which filter fetched batches the way Kafka's Java consumer does.

use ottla_broker::{FetchPartition, FetchedRecords, Isolation};
use ottla_invariants::Violation;
use ottla_types::{Offset, PartitionId};

use crate::{
    checks::transactions::check_visibility, cluster::tasks::Sim, params::MS, rng::Rng, world::World,
};

/// Follows a partition on any broker that serves it, and often seeks back to a random offset.
pub(super) async fn run(sim: Sim, id: PartitionId, mut rng: Rng) {
    let mut position: i64 = 0;
    loop {
        sim.sleep(rng.between(5, 60) * MS).await;
        let from = if rng.chance(400) {
            rng.below(position.unsigned_abs()).cast_signed()
        } else {
            position
        };
        let fetch = move |world: &mut World| {
            let node = world.rng.index(world.nodes.len());
            let is_reachable = world.accepts_clients(node) && !world.nodes[node].paused;
            is_reachable.then(|| world.read_committed(node, id, from))?
        };
        position = position.max(sim.with(fetch).await.unwrap_or(0));
    }
}

impl World {
    /// Reads the output topic to its end, and checks the aborted index of every replica.
    pub(crate) fn final_committed_read(&mut self) {
        for node in 0..self.nodes.len() {
            let replicas = self.nodes[node]
                .broker
                .as_ref()
                .map(|broker| broker.replicas());
            for replica in replicas.unwrap_or_default() {
                self.checker().check_aborted_index(node, &replica);
                let id = replica.id;
                let mut position = replica.log_start_offset.get();
                position = self.checker().first_offset(id, position);
                if !replica.leads || !self.transactions.output.contains(&id) {
                    continue;
                }
                // Retry, because the read cache returns the error of each earlier failed download
                // once.
                while let Some(next) = (0..4).find_map(|_| self.read_committed(node, id, position))
                {
                    position = next;
                }
                if position < self.checks.committed.end(id) {
                    self.violated(
                        "transactions-time-out",
                        format!("{id}: a consumer is stuck at {position}"),
                    );
                }
            }
        }
    }

    /// Fetches and checks batches. Returns the consumer's next position, if it advanced.
    fn read_committed(&mut self, node: usize, id: PartitionId, from: i64) -> Option<i64> {
        let seen = self.checks.seen.get(&(node, id))?;
        let local_start = seen.log_start;
        let from = from.max(self.checker().first_offset(id, local_start));

        let partition = FetchPartition {
            id,
            offset: Offset::saturating(from),
            max_bytes: 200 << self.rng.below(8),
            current_leader_epoch: None,
            last_fetched_epoch: None,
        };
        let broker = self.nodes[node].broker.as_ref()?;
        let fetched = broker
            .fetch_isolated(&partition, Isolation::ReadCommitted)
            .ok()?;
        let FetchedRecords::Memory(bytes) = &fetched.records else {
            return None;
        };
        let history = self
            .transactions
            .history(id, fetched.high_watermark.get())?;
        if let Err(Violation { id: rule, what }) =
            check_visibility(history, &fetched.aborted, bytes)
        {
            self.violated(
                rule,
                format!("broker {} {id}, fetch from {from}: {what}", node + 1),
            );
        }
        if !fetched.aborted.is_empty() {
            self.trace
                .reach("a consumer skipped an aborted transaction");
        }
        let mut read = Vec::new();
        self.checker()
            .fetched_facts(node, id, from, bytes, &mut read)
            .ok()?;
        read.last()
            .map(|batch| batch.next)
            .filter(|next| *next > from)
    }
}
