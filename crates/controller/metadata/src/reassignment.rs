//! The rules for reassigning one partition (KIP-455).
//!
//! During a reassignment, `replicas` lists the target replicas followed by those being removed.
//!
//! # Invariants
//! * `adding_replicas` and `removing_replicas` are disjoint proper subsets of `replicas`, so both
//!   cancelling and completing leave a replica.
//! * A removed replica leaves the ISR, ELR and last known ELR in the same change.
//! * A reassignment completes once all added replicas and at least `min.insync.replicas` target
//!   replicas are in sync, and one of them can lead.
//! * A change that would remove every replica with all committed records is rejected, unless
//!   unclean elections are enabled.

use ottla_types::BrokerId;

use crate::elections::{
    Electable, bump_epochs, clear_elr_at_min_isr, elect, lead, sort_by_assignment,
};
use crate::settings::TopicRules;
use crate::{CommandError, Image, PartitionRecord, PlannedMove};

impl PartitionRecord {
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// Returns the replicas that remain once any reassignment in progress completes.
    pub fn target_replicas(&self) -> Vec<BrokerId> {
        without(&self.replicas, &self.removing_replicas)
    }

    /// Returns the replicas that remain if the reassignment is cancelled.
    pub fn original_replicas(&self) -> Vec<BrokerId> {
        without(&self.replicas, &self.adding_replicas)
    }

    /// Returns whether the partition needs a new leader: it has none, or a reassignment is removing
    /// it.
    pub fn wants_leader(&self) -> bool {
        let leader = self.leader.as_ref();
        leader.is_none_or(|leader| self.removing_replicas.contains(leader))
    }

    /// Returns the number of replicas once every change that was asked for is complete.
    pub fn final_replication_factor(&self) -> usize {
        let target = self
            .replicas
            .len()
            .saturating_sub(self.removing_replicas.len());
        self.wanted_replicas.map_or(target, usize::from)
    }

    /// Returns the replication factor that caps `min.insync.replicas`. During a reassignment it is
    /// the smaller of the original and the target factor.
    pub fn replication_factor(&self) -> usize {
        let adding = self.adding_replicas.len();
        let removing = self.removing_replicas.len();
        self.replicas.len().saturating_sub(adding.max(removing))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CancelError {
    NotReassigning,
    /// Only the replicas being added are available and known to have all committed records.
    WouldLoseData,
}

/// Starts a reassignment to `target`, replacing any in progress. Replicas that only the old
/// reassignment was adding are dropped immediately, unless the ISR needs them.
pub(crate) fn begin(
    record: &mut PartitionRecord,
    target: &[BrokerId],
    electable: &Electable,
    rules: &TopicRules,
) {
    let mut former = record.original_replicas();
    let stray: Vec<_> = record
        .adding_replicas
        .iter()
        .copied()
        .filter(|id| !target.contains(id))
        .collect();
    let in_sync = without(&record.isr, &stray);
    let can_drop = in_sync.len() >= rules.min_isr(former.len().min(target.len()))
        && (record.leader.is_none_or(|leader| !stray.contains(&leader))
            || electable.first_of(&in_sync).is_some());
    if !can_drop {
        former.extend(stray.iter().copied().filter(|id| record.counts_on(*id)));
    }
    let removing = without(&former, target);
    let kept = [target, removing.as_slice()].concat();
    record.adding_replicas = without(target, &former);
    record.removing_replicas = removing;
    restrict(record, kept);
    let min_isr = rules.min_isr_of(record);
    clear_elr_at_min_isr(record, min_isr);
    elect(record, electable, min_isr, rules.unclean_leader_election);
}

/// Cancels a reassignment and restores the original replicas.
pub(crate) fn cancel(
    record: &mut PartitionRecord,
    electable: &Electable,
    rules: &TopicRules,
) -> Result<(), CancelError> {
    if !record.is_reassigning() {
        return Err(CancelError::NotReassigning);
    }
    let originals = record.original_replicas();
    let led = record.leader.is_some();
    let unclean = would_lose(record, &originals);
    if unclean && !rules.unclean_leader_election {
        return Err(CancelError::WouldLoseData);
    }
    record.adding_replicas.clear();
    record.removing_replicas.clear();
    restrict(record, originals);
    forget_finished_move(record);
    let min_isr = rules.min_isr_of(record);
    clear_elr_at_min_isr(record, min_isr);
    elect(record, electable, min_isr, rules.unclean_leader_election);
    // Do not remove the current leader if no original replica is available to succeed it.
    if (unclean || led) && record.leader.is_none() {
        return Err(CancelError::WouldLoseData);
    }
    Ok(())
}

/// Completes the reassignment if the target replicas are in sync; otherwise does nothing.
pub(crate) fn complete(record: &mut PartitionRecord, electable: &Electable, rules: &TopicRules) {
    let Some(leader) = record.leader.filter(|_| record.is_reassigning()) else {
        return;
    };
    let target = record.target_replicas();
    let in_sync = without(&record.isr, &record.removing_replicas);
    let added = |id: &BrokerId| in_sync.contains(id);
    let mut least = rules.min_isr(target.len());
    if record.balancing {
        // The ISR may not end up smaller than before its last member joined (P-56).
        least = least.max(record.isr.len().saturating_sub(1).min(target.len()));
    }
    if in_sync.len() < least || !record.adding_replicas.iter().all(added) {
        return;
    }
    let leader = if target.contains(&leader) {
        leader
    } else {
        let Some(successor) = electable.for_partition(record).first_of(&in_sync) else {
            return;
        };
        successor
    };
    record.adding_replicas.clear();
    record.removing_replicas.clear();
    restrict(record, target);
    forget_finished_move(record);
    record.elr.clear();
    if record.leader != Some(leader) {
        lead(record, leader);
    }
}

/// Clears what the balancer keeps only until the replicas are in place.
pub(crate) fn forget_finished_move(record: &mut PartitionRecord) {
    if !record.is_reassigning() {
        let factor = record.replicas.len();
        record.balancing = false;
        record
            .wanted_replicas
            .take_if(|wanted| usize::from(*wanted) == factor);
    }
}

impl Image {
    /// Returns a partition's state after a move of the balancer, or `None` if the move is outdated,
    /// invalid or unsafe.
    pub(crate) fn after_move(
        &self,
        step: &PlannedMove,
        electable: &Electable,
    ) -> Option<PartitionRecord> {
        let before = self.partition(step.id);
        let before = before.filter(|record| record.partition_epoch == step.partition_epoch)?;
        let target = step.replicas.as_deref();
        if target.is_some_and(|target| self.check_target(before, target).is_err()) {
            return None;
        }
        let rules = self.topic_rules(self.topic_name(step.id.topic_id)?);
        bump_epochs(before, balanced(before, target, electable, &rules)?)
    }

    /// Validates a target replica list. Fenced brokers are allowed; the reassignment waits for them.
    pub(crate) fn check_target(
        &self,
        before: &PartitionRecord,
        target: &[BrokerId],
    ) -> Result<(), CommandError> {
        let invalid = CommandError::InvalidReplicaAssignment;
        if target.is_empty() {
            return Err(invalid("the list of replicas is empty".to_owned()));
        }
        for (at, id) in target.iter().enumerate() {
            let broker = self.broker(*id);
            let broker = broker.ok_or_else(|| invalid(format!("broker {id} is not registered")))?;
            if target[..at].contains(id) {
                return Err(invalid(format!("broker {id} is named more than once")));
            }
            if let Some(refusal) =
                (broker.refusal_by_name()).filter(|_| !before.replicas.contains(id))
            {
                return Err(invalid(refusal));
            }
        }
        Ok(())
    }
}

/// Starts a move of the balancer, or without a `target` cancels a reassignment. Returns `None` if
/// there is no leader, or if the replicas that remain would have fewer in-sync ones, other than by a
/// lower replication factor (P-56). A move never changes the factor that the partition is to have,
/// and gives up no copy for a target that is below it.
pub(crate) fn balanced(
    before: &PartitionRecord,
    target: Option<&[BrokerId]>,
    electable: &Electable,
    rules: &TopicRules,
) -> Option<PartitionRecord> {
    before.leader?;
    let (mut after, originals) = (before.clone(), before.original_replicas());
    let kept = target.unwrap_or(&originals);
    // Added replicas count, because the reassignment completes only once they are in sync.
    let in_sync = |id: &&BrokerId| before.isr.contains(id) || !originals.contains(id);
    let is_unfilled = |id: &BrokerId| !originals.contains(id) && !before.isr.contains(id);
    let factor = before.final_replication_factor();
    if kept.iter().filter(in_sync).count() < before.isr.len().min(factor.max(kept.len())) {
        return None;
    }
    match target {
        Some(target) => {
            let is_short = target.len() < factor;
            if is_short && !without(&before.replicas, target).iter().all(is_unfilled) {
                return None;
            }
            // A replica that an earlier move has filled stays until its successor is in sync.
            (after.adding_replicas).retain(|id| target.contains(id) || !before.isr.contains(id));
            begin(&mut after, target, electable, rules);
            after.balancing = true;
            // The replica list cannot tell the factor if the target is short of brokers, or if a
            // cancellation would keep such a filled replica. An operator's change of the factor
            // is not recorded, because a cancellation must undo it.
            let has_surplus = originals.len() == factor && after.original_replicas().len() > factor;
            if is_short || has_surplus {
                after.wanted_replicas = factor.try_into().ok();
            }
            complete(&mut after, electable, rules);
            forget_finished_move(&mut after);
        }
        None => cancel(&mut after, electable, rules).ok()?,
    }
    Some(after)
}

/// Returns whether keeping only the replicas in `kept` could lose committed records.
fn would_lose(record: &PartitionRecord, kept: &[BrokerId]) -> bool {
    if record.isr.is_empty() && record.elr.is_empty() {
        // Any candidate may have the longest log, so all must be kept.
        return record.candidates().iter().any(|id| !kept.contains(id));
    }
    let mut members = record.isr.iter().chain(&record.elr);
    !members.any(|id| kept.contains(id))
}

/// Sets the replica list and removes all other brokers from the leadership, the ISR and the ELR.
fn restrict(record: &mut PartitionRecord, replicas: Vec<BrokerId>) {
    let stays = |id: &BrokerId| replicas.contains(id);
    record.isr.retain(stays);
    record.elr.retain(stays);
    record.last_known_elr.retain(stays);
    record.recovered_isr.retain(stays);
    record.reported_logs.retain(|log| stays(&log.broker_id));
    record.absent_logs.retain(|log| stays(&log.broker_id));
    record.refilling.retain(stays);
    record.disk_faults.retain(|id, _| stays(id));
    record.leader = record.leader.filter(stays);
    for members in [&mut record.isr, &mut record.elr, &mut record.last_known_elr] {
        sort_by_assignment(&replicas, members);
    }
    record.replicas = replicas;
}

fn without(all: &[BrokerId], these: &[BrokerId]) -> Vec<BrokerId> {
    let others = all.iter().copied();
    others.filter(|id| !these.contains(id)).collect()
}
