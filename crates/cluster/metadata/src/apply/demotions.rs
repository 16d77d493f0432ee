//! Stores which brokers and disks the slow-node detector has demoted, and moves leaderships away
//! from them (docs/internals/replication.md#slow-nodes).
//!
//! # Invariant
//! A demotion removes no replica from an ISR. The partition leaders do that, if enough ISR members
//! remain (guarantee `slow-nodes-demoted`).

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId};

use super::MetadataDelta;
use crate::elections::electable;
use crate::partition::{Event, ReplicaEvent};
use crate::{BrokerRecord, Demotion, Outcome, Record};

impl MetadataDelta<'_> {
    pub(super) fn set_demotions(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        demotions: &[Demotion],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let broker = match self.current(broker_id, broker_epoch) {
            Ok(broker) => broker,
            Err(error) => return Outcome::Refused(error),
        };
        if broker.demotions == demotions {
            return Outcome::Done;
        }
        self.emit(Record::Broker(BrokerRecord {
            demotions: demotions.to_vec(),
            ..broker.clone()
        }));
        let changed = self.changed_partitions(
            &electable(self.image, live),
            |record| record.is_complete_on(broker_id),
            |_, _, record, cx| {
                record.after(Event::Replica(broker_id, ReplicaEvent::FitnessChanged, cx))
            },
        );
        self.emit_partitions(changed);
        Outcome::Done
    }
}
