//! Simulated transactions: exactly-once copy jobs, `read_committed` consumers and their invariants.
//!
//! Some of the seeds with consumer groups run these on a topic of their own. The coordinators,
//! the marker routing and the partitions' checks are production code.

mod consumer;
mod producer;
mod share;

use ottla_coordinator_runtime::transactions::TRANSACTIONS_TOPIC;

use crate::{net::Place, rng::Rng, state::transactions::OUTPUT_TOPIC, world::World};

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
        if self.params.has_share_group() {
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
