//! The final read: a new consumer reads each log from start to end.

use ottla_broker::{FetchPartition, FetchedRecords};
use ottla_invariants::BatchFacts;
use ottla_types::{Offset, PartitionId};

use crate::world::World;

impl World {
    /// Reads every partition from its leader. The cluster is idle by now, so no retries are needed.
    pub(crate) fn final_read(&mut self) {
        let mut logs = Vec::new();
        for id in self.partitions.clone() {
            let leader = self.leader_of(id);
            if let Some((node, seen)) =
                leader.and_then(|node| Some((node, self.seen.get(&(node, id))?)))
            {
                let start = seen.log_start;
                logs.push((id, start, self.read_all(node, id, start)));
            }
        }
        self.clients.journal.final_read(self.now, &logs);
    }

    fn read_all(&mut self, node: usize, id: PartitionId, start: i64) -> Vec<BatchFacts> {
        let mut batches: Vec<BatchFacts> = Vec::new();
        loop {
            let known = batches.len();
            let partition = FetchPartition {
                id,
                offset: Offset::saturating(batches.last().map_or(start, |batch| batch.next)),
                max_bytes: 1 << 20,
                current_leader_epoch: None,
                last_fetched_epoch: None,
            };
            if let Some(broker) = &self.nodes[node].broker
                && let Ok(found) = broker.fetch(&partition)
                && let FetchedRecords::Memory(bytes) = &found.records
                && self
                    .fetched_facts(node, id, partition.offset.get(), bytes, &mut batches)
                    .is_err()
            {
                batches.truncate(known);
            }
            // Stop when a fetch makes no progress. The history verifier reports any missing
            // records.
            if batches.len() == known {
                return batches;
            }
        }
    }
}
