//! Handles replicas that a running broker found damaged (guarantee `corruption-detected`).
//! Leadership moves away, and the replica copies the data from the new leader.
//!
//! # Invariants
//! * A damaged replica stays in the ISR until another replica with all committed records leads.
//! * Every change bumps the leader epoch, which invalidates the replica's earlier acknowledgements
//!   (guarantee `safe-reassignment`). In the new epoch the damaged replica may truncate its log,
//!   and must catch up to rejoin the ISR.

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId, PartitionId};

use super::MetadataDelta;
use crate::Outcome;
use crate::elections::electable;
use crate::partition::ReplicaEvent;

impl MetadataDelta<'_> {
    /// Removes damaged replicas from the ISR and ELR where that is safe. Other partitions stay
    /// unchanged, and the broker reports them again.
    pub(super) fn report_damage(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        partitions: &[PartitionId],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        if let Err(error) = self.current(broker_id, broker_epoch) {
            return Outcome::Refused(error);
        }
        let electable = electable(self.image, live);
        for &id in partitions {
            self.on_replica(id, broker_id, ReplicaEvent::Damaged, &electable);
        }
        Outcome::Done
    }
}
