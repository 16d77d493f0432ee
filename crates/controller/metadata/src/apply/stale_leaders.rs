//! Removes a leader that a follower found to lack committed records.
//!
//! # Invariants
//! * The successor comes from the ISR or ELR. A replica that cannot follow the stale leader is
//!   still a member only if nothing was committed without it, so its election loses nothing.
//! * Without such a member, all replicas report their logs. One that contains all others is elected
//!   . If they have diverged, both sides may hold acknowledged records: an operator decides.

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId};

use super::Draft;
use crate::elections::{elect, electable};
use crate::{Outcome, Record};

impl Draft<'_> {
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
            let (Some(before), Some(topic)) =
                (self.image.partition(id), self.image.topic_name(id.topic_id))
            else {
                continue;
            };
            let follows = before.replicas.contains(&reporter)
                && before.leader.is_some_and(|leader| leader != reporter);
            if !follows || before.leader_epoch != leader_epoch {
                continue;
            }
            let rules = self.image.topic_rules(topic);
            let mut state = before.clone();
            state.leader = None;
            state.leader_was_stale = true;
            // Replicas in sync with the stale leader lack the same records.
            state.isr.retain(|member| *member == reporter);
            state.last_known_elr.clear();
            elect(&mut state, &electable, rules.min_isr_of(before), false);
            if state.leader.is_none() && rules.unclean_leader_election {
                // The topic prefers availability, and the reporter is the best replica known.
                state.last_known_elr.push(reporter);
                elect(&mut state, &electable, rules.min_isr_of(before), true);
            }
            state.leader_epoch = before.leader_epoch.next();
            state.partition_epoch = before.partition_epoch.next();
            self.emit(Record::Partition { id, state });
        }
        Outcome::Done
    }
}
