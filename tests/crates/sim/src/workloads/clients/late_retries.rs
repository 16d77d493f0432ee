//! Delivers late duplicates of acknowledged batches, as can happen on a connection that its
//! producer has abandoned. No leader may store them again (guarantee `idempotent-writes`).

use ottla_types::PartitionId;

use crate::{
    event::ClientMessage,
    mix::Feature,
    net::Place,
    params::{MS, Micros},
    world::World,
};

/// The number of recent producers that retry at a new leader.
const PRODUCERS_MAX: usize = 50;

impl World {
    /// Sometimes retries a batch that was just acknowledged, up to seconds later.
    pub(super) fn keep_for_retry(&mut self, id: PartitionId, sequence: i32, batch: Vec<u8>) {
        if !self.params.mix.has(Feature::LateRetries) {
            return;
        }
        if sequence == 0 {
            self.clients
                .first_batches
                .entry(id)
                .or_default()
                .push(batch.clone());
        }
        if self.rng.chance(100) {
            let longest = (100 * MS) << self.rng.below(8);
            let delay = self.rng.below(longest);
            self.retry_after(delay, id, batch);
        }
    }

    /// Retries the first batch of recent producers. A leader that lacks their state would mistake
    /// it for a new batch.
    pub(crate) fn retry_first_batches(&mut self, id: PartitionId) {
        let all = self.clients.first_batches.get(&id).into_iter().flatten();
        for batch in Vec::from_iter(all.rev().take(PRODUCERS_MAX).cloned()) {
            let delay = self.rng.below(500 * MS);
            self.retry_after(delay, id, batch);
        }
    }

    fn retry_after(&mut self, delay: Micros, id: PartitionId, batch: Vec<u8>) {
        let last_loss = self.checks.losses.epochs.get(&id).copied();
        self.after(Place::Clients, delay, move |world| {
            // Skip a batch that the partition has since lost, because storing it again would be
            // correct.
            if !world.clients.stopping
                && world.checks.losses.epochs.get(&id).copied() == last_loss
                && let Some(node) = world.leader_of(id)
            {
                // No producer waits for this token, so the response is ignored.
                let token = world.new_id();
                world.send_client(ClientMessage::Produce {
                    node,
                    client: 0,
                    connection: token,
                    token,
                    batch,
                    id,
                    all: true,
                });
            }
        });
    }
}
