//! `read_committed` consumers, which filter fetched batches the way Kafka's Java consumer does.

use std::collections::BTreeSet;

use ottla_broker::{FetchPartition, FetchedRecords, Isolation, driven::ReplicaSnapshot};
use ottla_invariants::Violation;
use ottla_records::{batches, end_transaction};
use ottla_storage::AbortedTransaction;
use ottla_types::{Offset, PartitionId};

use crate::{ledger::partition::PartitionHistory, params::MS, rng::Rng, tasks::Sim, world::World};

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
                self.check_aborted_index(node, &replica);
                let (id, mut position) = (replica.id, replica.log_start_offset.get());
                position = self.first_offset(id, position);
                if !replica.leads || !self.transactions.output.contains(&id) {
                    continue;
                }
                // The cache returns the error of each earlier download once.
                while let Some(next) = (0..4).find_map(|_| self.read_committed(node, id, position))
                {
                    position = next;
                }
                if position < self.committed.end(id) {
                    self.violated("P-54", format!("{id}: a consumer is stuck at {position}"));
                }
            }
        }
    }

    /// Checks what a consumer would get from this replica's whole log if the replica led (T-7).
    pub(super) fn check_aborted_index(
        &mut self,
        node: usize,
        replica: &ReplicaSnapshot,
    ) -> Option<()> {
        let (reader, mut from, end) = (
            replica.reader.as_ref()?,
            replica.log_start_offset,
            replica.last_stable_offset,
        );
        let history = self
            .transactions
            .history(replica.id, replica.high_watermark.get())?;
        while from < end {
            let (bytes, _) = reader.read(from, end, 1 << 20, true).ok()?;
            let next = batches(&bytes)
                .map_while(Result::ok)
                .last()?
                .0
                .next_offset();
            let aborted = reader
                .aborted_transactions(reader.aborted_version(), from..next)
                .ok()?;
            if let Err(Violation { id, what }) = check_visibility(history, &aborted, &bytes) {
                self.violated(id, format!("broker {} {}: {what}", node + 1, replica.id));
                break;
            }
            from = next;
        }
        Some(())
    }

    /// Fetches and checks batches. Returns the consumer's next position, if it advanced.
    fn read_committed(&mut self, node: usize, id: PartitionId, from: i64) -> Option<i64> {
        let seen = self.seen.get(&(node, id))?;
        let from = from.max(self.first_offset(id, seen.log_start));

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
        self.fetched_facts(node, id, from, bytes, &mut read).ok()?;
        read.last()
            .map(|batch| batch.next)
            .filter(|next| *next > from)
    }
}

/// Checks that a consumer delivers exactly the committed batches of a fetch response.
fn check_visibility(
    history: &PartitionHistory,
    aborted: &[AbortedTransaction],
    bytes: &[u8],
) -> Result<(), Violation> {
    let mut upcoming = aborted.to_vec();
    let mut aborting = BTreeSet::new();
    for (header, batch) in batches(bytes).map_while(Result::ok) {
        let started =
            upcoming.extract_if(.., |aborted| aborted.first_offset < header.next_offset());
        aborting.extend(started.map(|aborted| aborted.producer_id.get()));
        let (rule, problem) = if header.attributes.is_control() {
            if let Ok(Some(marker)) = end_transaction(batch) {
                aborting.retain(|producer| marker.commit || *producer != header.producer_id);
                continue;
            }
            ("L-1", "is a control batch without a marker")
        } else if header.record_count == 0 || header.producer_id < 0 {
            continue;
        } else {
            let is_skipped =
                header.attributes.is_transactional() && aborting.contains(&header.producer_id);
            match (history.is_committed.get(&header.base_offset), is_skipped) {
                (None, _) => ("T-8", "belongs to an open transaction"),
                (Some(false), false) => ("T-7", "was aborted but is delivered"),
                (Some(true), true) => ("T-7", "was committed but is skipped"),
                (Some(_), _) => continue,
            }
        };
        let message = format!("the batch at {} {problem}; {aborted:?}", header.base_offset);
        return Err(Violation::new(rule, message));
    }
    Ok(())
}
