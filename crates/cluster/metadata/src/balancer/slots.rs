//! Limits how many replicas each broker copies at a time, and shares that limit among the tenants
//! that own the topics (guarantee `tenant-fairness`).

use std::collections::BTreeMap;

use ottla_ledger::{Ledger, Tenant};
use ottla_types::{BrokerId, PartitionId};

use crate::{BrokerRecord, Image, PartitionRecord};

pub(super) struct Slots<'a> {
    image: &'a Image,
    unused: Ledger,
    /// The copies in progress, by target broker. The key `false` counts all copies and `true` only
    /// the repairs, so that a repair never waits for a load balancing move.
    copies: BTreeMap<(BrokerId, bool), Ledger>,
}

impl<'a> Slots<'a> {
    /// Counts the copies in progress.
    pub(super) fn new(image: &'a Image, moves_max: u64) -> Self {
        let mut slots = Slots {
            image,
            unused: Ledger::new("balancer_moves", moves_max.try_into().unwrap_or(usize::MAX)),
            copies: BTreeMap::new(),
        };
        let leaves = |id: &BrokerId| image.broker(*id).is_some_and(BrokerRecord::is_leaving);
        for (id, record) in image.partitions() {
            for broker in record.balancer_targets() {
                let mut removed = record.removing_replicas().iter();
                let is_repair = record.wanted_replicas().is_some()
                    || removed
                        .any(|broker_id| leaves(broker_id) || !record.isr().contains(broker_id));
                slots.take(id, broker, is_repair);
            }
        }
        slots
    }

    pub(super) fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// Topics without an owner, such as the internal ones, may use every slot.
    pub(super) fn admits(&self, id: PartitionId, broker: BrokerId, is_repair: bool) -> bool {
        let Some(ledger) = self.copies.get(&(broker, is_repair)) else {
            return true;
        };
        match self.owner(id) {
            "" => ledger.usage().used < ledger.usage().capacity,
            owner => ledger.admits(&Tenant::named(owner), 1),
        }
    }

    pub(super) fn take(&mut self, id: PartitionId, broker: BrokerId, is_repair: bool) {
        let owner = Tenant::named(self.owner(id));
        for (kind, amount) in [(false, 1), (true, is_repair.into())] {
            let ledger = self.copies.entry((broker, kind));
            ledger
                .or_insert_with(|| self.unused.clone())
                .charge(&owner, amount);
        }
    }

    fn owner(&self, id: PartitionId) -> &'a str {
        self.image
            .topics
            .get(&id.topic_id)
            .map_or("", |topic| &topic.owner)
    }
}

impl PartitionRecord {
    /// Returns the brokers that are copying this partition for the balancer. Empty if the partition
    /// has no leader, because nothing is copied then.
    pub fn balancer_targets(&self) -> impl Iterator<Item = BrokerId> {
        self.pending_replicas()
            .filter(|_| self.balancing() && self.leader().is_some())
    }
}
