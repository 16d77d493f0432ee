//! A share group that consumes the transactions' output with `read_committed` (guarantee
//! `share-group-delivery`).
//!
//! Its members accept, release, reject and ignore records, and keep calling deposed leaders. The
//! share partitions, their syncs and the dead-letter copies are production code.

mod host;
mod member;

use std::collections::BTreeMap;

use ottla_broker::Isolation;
use ottla_records::{batches, decode_records};
use ottla_types::{Offset, PartitionId};

use crate::{
    net::Place,
    params::{Micros, SECOND},
    rng::Rng,
    state::transactions::{DEAD_LETTER_TOPIC, RecordId},
    world::World,
};

const GROUP: &str = "queue";
/// How long the group may take to finish all records once everything else has converged.
const DRAIN_LIMIT: Micros = 20 * SECOND;

impl World {
    pub(super) fn start_share_group(&mut self) {
        self.create_fixed_topic(DEAD_LETTER_TOPIC, 932, 1);
        for number in 0..3 {
            let rng = Rng::new(self.rng.draw());
            self.spawn(Place::Clients, move |sim| member::run(sim, number, rng));
        }
    }

    /// Describes a record that is neither accepted nor a dead letter, and reports
    /// `share-group-delivery` at the limit.
    pub(crate) fn unfinished_share_record(&mut self) -> Option<String> {
        self.params
            .transactions
            .filter(|_| self.params.has_share_group())?;
        let (id, offset) = self
            .transactions
            .output
            .iter()
            .find_map(|id| self.first_unfinished(*id))?;
        let message = format!("the share group has not finished offset {offset} of {id}");
        if self.now
            > *self
                .transactions
                .queue
                .draining_since
                .get_or_insert(self.now)
                + DRAIN_LIMIT
        {
            self.violated("share-group-delivery", message.clone());
        }
        Some(message)
    }

    fn first_unfinished(&self, id: PartitionId) -> Option<RecordId> {
        let queue = &self.transactions.queue;
        let history = self.transactions.history(id, 0)?;
        let broker = self.nodes[self.leader_of(id)?].broker.as_ref()?.handle();
        let log = broker.leader_log(id, Isolation::ReadCommitted).ok()?;
        let reader = broker.led_log(id)?.reader;
        let start = log
            .readable
            .start
            .max(Offset::saturating(*queue.log_starts.get(&id)?));
        // An earlier leader may have compacted a record away, unless it is the last of its key.
        let mut from = start;
        let mut retained = BTreeMap::new();
        while let Ok((bytes, next)) = reader.read(from, log.readable.end, 1 << 20, true)
            && !bytes.is_empty()
        {
            let committed = batches(&bytes)
                .flatten()
                .filter(|(header, _)| history.is_committed.get(&header.base_offset) == Some(&true));
            for record in
                committed.flat_map(|(_, batch)| decode_records(batch, 1 << 20).unwrap_or_default())
            {
                let key = (
                    record.key,
                    self.params.compaction.is_none().then_some(record.offset),
                );
                retained.insert(key, record.value.map(|_| (id, record.offset)));
            }
            from = next;
        }
        retained.into_values().flatten().find(|record| {
            record.1 >= start.get()
                && !queue.processed.contains(record)
                && !queue.dead_letters.contains(record)
        })
    }
}
