//! Handles replicas that a running broker found damaged (P-28). Leadership moves away, and the
//! replica copies the data from the new leader.
//!
//! # Invariants
//! * A damaged replica stays in the ISR until another replica with all committed records leads.
//! * Every change bumps the leader epoch, which invalidates the replica's earlier acknowledgements
//!   . Once it sees that epoch it may truncate, and it must catch up to rejoin the ISR.

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId, PartitionId};

use super::Draft;
use crate::elections::{Electable, elect, electable, lead};
use crate::{Outcome, PartitionRecord, Record};

impl Draft<'_> {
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
            let (Some(before), Some(topic)) =
                (self.image.partition(id), self.image.topic_name(id.topic_id))
            else {
                continue;
            };
            let min_isr = self.image.topic_rules(topic).min_isr_of(before);
            if let Some(mut state) = without(before, broker_id, &electable, min_isr) {
                state.leader_epoch = before.leader_epoch.next();
                state.partition_epoch = before.partition_epoch.next();
                self.emit(Record::Partition { id, state });
            }
        }
        Outcome::Done
    }
}

/// Returns the partition state after a damage report, or `None` if nothing can safely change.
fn without(
    before: &PartitionRecord,
    damaged: BrokerId,
    electable: &Electable,
    min_isr: usize,
) -> Option<PartitionRecord> {
    if before.leader.is_none() || !before.replicas.contains(&damaged) {
        return None;
    }
    let electable = &*electable.for_partition(before);
    let mut after = before.clone();
    after.isr.retain(|member| *member != damaged);
    after.elr.retain(|member| *member != damaged);
    if after.leader == Some(damaged) {
        after.leader = None;
        elect(&mut after, electable, min_isr, false);
    }
    // Require a live leader: one that just died may have held the only other copy.
    let leader = electable.first_of(&[after.leader?])?;
    // While another replica is catching up, only move the leadership. Keeping the damaged replica
    // in the ISR is safer than dropping below the min ISR or relying on one copy.
    let returns = |id: &BrokerId| {
        *id != damaged && !before.isr.contains(id) && electable.first_of(&[*id]).is_some()
    };
    let needed = before.isr.contains(&damaged) && after.isr.len() < min_isr;
    if needed && before.isr.contains(&leader) && before.replicas.iter().any(returns) {
        let mut handed_over = before.clone();
        lead(&mut handed_over, leader);
        return (handed_over.leader != before.leader).then_some(handed_over);
    }
    Some(after)
}
