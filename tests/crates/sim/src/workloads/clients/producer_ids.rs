//! Allocates producer ids from controller-assigned blocks and checks that they are unique
//! (guarantee `ids-never-reused`).

use ottla_metadata::{Command, Outcome};

use crate::world::World;

impl World {
    /// Returns a new producer id, occasionally from a block newly allocated to a random broker.
    pub(crate) fn new_producer_id(&mut self) -> i64 {
        let led = self.controllers.active.is_some();
        if self.clients.producer_ids.block.is_empty() || (led && self.rng.chance(100)) {
            self.clients.producer_ids.block = self.producer_id_block();
        }
        let ids = &mut self.clients.producer_ids;
        let id = ids.block.next().unwrap_or(-1);
        if !ids.given.insert(id) {
            self.violated(
                "ids-never-reused",
                format!("producer id {id} was issued twice"),
            );
        }
        id
    }

    fn producer_id_block(&mut self) -> std::ops::Range<i64> {
        let brokers: Vec<_> = self.controllers.image().brokers.values().collect();
        let Some(broker) = self.rng.pick(&brokers) else {
            return 0..0;
        };
        let broker_id = broker.broker_id;
        let broker_epoch = broker.epoch;
        let (_, outcome) = self.commit(Command::AllocateProducerIds {
            broker_id,
            broker_epoch,
        });
        match outcome {
            Outcome::ProducerIds { first, count } => first.get()..first.get() + i64::from(count),
            _ => 0..0,
        }
    }
}
