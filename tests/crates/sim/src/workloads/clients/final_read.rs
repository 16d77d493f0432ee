//! The final read: a new consumer reads each log from start to end.

use std::sync::atomic::Ordering;

use ottla_broker::{FetchPartition, FetchedRecords};
use ottla_invariants::BatchFacts;
use ottla_types::{Offset, PartitionId};

use crate::world::World;

impl World {
    /// Reads every partition from its leader, and returns its start and its batches.
    pub(crate) fn final_read(&mut self) -> Vec<(PartitionId, i64, Vec<BatchFacts>)> {
        for remote in self.nodes.iter().filter_map(|node| node.remote.as_ref()) {
            remote.client.is_instant.store(true, Ordering::Relaxed);
        }
        let mut logs = Vec::new();
        for id in self.partitions.clone() {
            let leader = self.leader_of(id);
            if let Some((node, seen)) =
                leader.and_then(|node| Some((node, self.checks.seen.get(&(node, id))?)))
            {
                let local_start = seen.log_start;
                let start = self.checker().first_offset(id, local_start);
                logs.push((id, start, self.read_all(node, id, start)));
            }
        }
        self.clients.journal.final_read(self.now, &logs);
        logs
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
                // Retry, because the read cache returns the error of each earlier failed download
                // once.
                && let Some(found) = (0..4).find_map(|_| broker.fetch(&partition).ok())
                && let FetchedRecords::Memory(bytes) = &found.records
                && self.checker().fetched_facts(node, id, partition.offset.get(), bytes, &mut batches)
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
