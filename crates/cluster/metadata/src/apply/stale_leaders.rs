//! Removes a leader that a follower found to lack committed records (guarantee `safe-truncation`).
//!
//! # Invariants
//! * The successor comes from the ISR or ELR. A follower that refuses the stale leader is still in
//!   the ISR or ELR only if nothing was committed without it, so electing it loses nothing.
//! * If the ISR and ELR are empty, all replicas report their logs, and a log that contains all
//!   others is elected (guarantee `leader-completeness`). If the logs have diverged, both sides may
//!   hold acknowledged records, and an operator decides.

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId};

use super::MetadataDelta;
use crate::Outcome;
use crate::elections::electable;
use crate::partition::ReplicaEvent;

impl MetadataDelta<'_> {
    /// Ends the reported leaderships. A report about an earlier leader epoch changes nothing.
    pub(super) fn remove_stale_leaders(
        &mut self,
        reporter: BrokerId,
        broker_epoch: BrokerEpoch,
        partitions: &[(PartitionId, LeaderEpoch)],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        if let Err(error) = self.current(reporter, broker_epoch) {
            return Outcome::Refused(error);
        }
        let electable = electable(self.image, live);
        for &(id, leader_epoch) in partitions {
            let record = self.image.partition(id);
            if record.is_some_and(|record| record.leader_epoch() == leader_epoch) {
                self.on_replica(id, reporter, ReplicaEvent::FoundLeaderStale, &electable);
            }
        }
        Outcome::Done
    }
}
