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

use super::context::Context;
use super::elect::{elect, hand_over};
use super::membership::{self, clear_elr_at_min_isr};
use super::{PartitionRecord, Placement};

/// A change of a partition's assignment.
#[derive(Clone, Copy)]
pub(crate) enum MoveEvent<'a> {
    /// A client starts a reassignment to `target`, or cancels the reassignment in progress if
    /// `target` is `None`.
    Requested {
        target: Option<&'a [BrokerId]>,
        /// Returns whether this replication factor is below what an internal topic could have. The
        /// controller then stops adding replicas automatically (guarantee
        /// `no-unrequested-deletion`).
        pins: &'a dyn Fn(usize) -> bool,
    },
    /// The balancer starts a reassignment to these replicas, or cancels the reassignment in
    /// progress with `None`.
    Planned(Option<&'a [BrokerId]>),
    /// The controller raises the replication factor of an internal topic's partition, to this
    /// replica list (guarantee `no-unrequested-deletion`).
    Grown(&'a [BrokerId]),
}

/// A change to whether the balancer manages a partition, or to the partition's intended replication
/// factor.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PlacementEvent {
    /// The balancer may move the replicas from now on.
    Adopted,
    FactorSet {
        factor: u16,
        is_pinned: bool,
    },
    Unpinned,
}

impl PartitionRecord {
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// Returns the replicas that remain once any reassignment in progress completes.
    pub fn target_replicas(&self) -> Vec<BrokerId> {
        without(self.replicas(), &self.removing_replicas)
    }

    /// Returns the replicas that remain if the reassignment is cancelled.
    pub fn original_replicas(&self) -> Vec<BrokerId> {
        without(self.replicas(), &self.adding_replicas)
    }

    /// Returns the replicas that a reassignment adds, and that are not in sync yet.
    pub fn pending_replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.adding_replicas
            .iter()
            .copied()
            .filter(|id| !self.isr().contains(id))
    }

    /// Returns whether a reassignment needs this demoted replica in the ISR. Otherwise the leader
    /// would keep the replica out in favour of replicas that are being removed, and the
    /// reassignment would never complete, or end with a single copy (guarantee
    /// `slow-nodes-demoted`). If the balancer is adding the demoted replica, it picks another
    /// broker instead.
    pub fn reassignment_needs(&self, id: BrokerId, is_demoted: impl Fn(BrokerId) -> bool) -> bool {
        if !self.is_reassigning() || self.removing_replicas.contains(&id) {
            return false;
        }
        let mut trusted = self.target_replicas();
        trusted.retain(|id| !is_demoted(*id));
        trusted.len() < 2
            || self
                .pending_replicas()
                .all(|id| is_demoted(id) && !self.balancing())
    }

    /// Returns whether the partition needs a new leader: it has none, or a reassignment is removing
    /// it.
    pub fn wants_leader(&self) -> bool {
        let leader = self.leader();
        leader.is_none_or(|leader| self.removing_replicas.contains(&leader))
    }

    /// Returns the number of replicas once every change that was asked for is complete.
    pub fn final_replication_factor(&self) -> usize {
        let target = self
            .replicas()
            .len()
            .saturating_sub(self.removing_replicas.len());
        self.wanted_replicas().map_or(target, usize::from)
    }

    /// Returns the replication factor that caps `min.insync.replicas`. During a reassignment it is
    /// the smaller of the original and the target factor.
    pub fn replication_factor(&self) -> usize {
        let adding = self.adding_replicas.len();
        let removing = self.removing_replicas.len();
        self.replicas().len().saturating_sub(adding.max(removing))
    }
}

/// Starts, replaces or cancels a reassignment. Returns `None` if the move is refused.
pub(super) fn on_move(
    record: &mut PartitionRecord,
    event: MoveEvent<'_>,
    cx: Context<'_>,
) -> Option<()> {
    match event {
        MoveEvent::Requested { target, pins } => {
            match target {
                Some(target) => {
                    begin(record, target, cx);
                    record.placement = Placement::default();
                }
                None => cancel(record, cx)?,
            }
            record.placement.is_pinned = pins(record.final_replication_factor());
            complete(record, cx);
        }
        MoveEvent::Planned(target) => balance(record, target, cx)?,
        MoveEvent::Grown(target) => begin(record, target, cx),
    }
    Some(())
}

pub(super) fn on_placement(record: &mut PartitionRecord, event: PlacementEvent) {
    match event {
        PlacementEvent::Adopted => record.placement.is_managed = true,
        PlacementEvent::FactorSet { factor, is_pinned } => {
            record.placement.wanted_replicas = Some(factor);
            record.placement.is_pinned = is_pinned;
            record.placement.awaits_brokers = false;
            forget_finished_move(record);
        }
        PlacementEvent::Unpinned => record.placement.is_pinned = false,
    }
}

/// Starts a reassignment to `target`, replacing any in progress. Replicas that only the old
/// reassignment was adding are dropped immediately, unless the ISR needs them.
fn begin(record: &mut PartitionRecord, target: &[BrokerId], cx: Context<'_>) {
    let mut former = record.original_replicas();
    let stray = without(&record.adding_replicas, target);
    let in_sync = without(&record.isr().to_vec(), &stray);
    let can_drop = in_sync.len() >= cx.rules.min_isr(former.len().min(target.len()))
        && (record
            .leader()
            .is_none_or(|leader| !stray.contains(&leader))
            || cx.electable.first_of(&in_sync).is_some());
    if !can_drop {
        former.extend(stray.iter().copied().filter(|id| record.counts_on(*id)));
    }
    let removing = without(&former, target);
    let kept = [target, removing.as_slice()].concat();
    record.adding_replicas = without(target, &former);
    record.removing_replicas = removing;
    restrict(record, kept);
    clear_elr_at_min_isr(record, cx.rules.min_isr_of(record));
    elect(record, cx);
}

/// Cancels a reassignment and restores the original replicas. Returns `None` if there is none, or
/// if only the replicas being added are available and known to have all committed records.
fn cancel(record: &mut PartitionRecord, cx: Context<'_>) -> Option<()> {
    let originals = record.original_replicas();
    let had_leader = record.leader().is_some();
    let unclean = would_lose(record, &originals);
    if !record.is_reassigning() || (unclean && !cx.rules.unclean_leader_election) {
        return None;
    }
    finish(record, originals);
    clear_elr_at_min_isr(record, cx.rules.min_isr_of(record));
    elect(record, cx);
    // Do not remove the current leader if no original replica is available to succeed it.
    let needs_leader = unclean || had_leader;
    (record.leader().is_some() || !needs_leader).then_some(())
}

/// Completes the reassignment if the target replicas are in sync; otherwise does nothing.
pub(super) fn complete(record: &mut PartitionRecord, cx: Context<'_>) {
    let Some(leader) = record.leader().filter(|_| record.is_reassigning()) else {
        return;
    };
    let target = record.target_replicas();
    let in_sync = without(&record.isr().to_vec(), &record.removing_replicas);
    let added = |id: &BrokerId| in_sync.contains(id);
    let mut least = cx.rules.min_isr(target.len());
    if record.balancing() {
        // A move of the balancer must not shrink the ISR below the size that it had before the last
        // new replica joined (guarantee `safe-reassignment`).
        least = least.max(record.isr().len().saturating_sub(1).min(target.len()));
    }
    if in_sync.len() < least || !record.adding_replicas.iter().all(added) {
        return;
    }
    if target.contains(&leader) || hand_over(record, &in_sync, cx.electable).is_some() {
        finish(record, target);
        clear_elr_at_min_isr(record, least);
    }
}

/// Ends a reassignment with these replicas.
fn finish(record: &mut PartitionRecord, replicas: Vec<BrokerId>) {
    record.adding_replicas.clear();
    record.removing_replicas.clear();
    restrict(record, replicas);
    forget_finished_move(record);
}

/// Clears the balancer's flag, and a target replication factor that has been reached, once no
/// reassignment is in progress.
pub(super) fn forget_finished_move(record: &mut PartitionRecord) {
    if !record.is_reassigning() {
        let factor = record.replicas().len();
        record.placement.is_balancing = false;
        record
            .placement
            .wanted_replicas
            .take_if(|wanted| usize::from(*wanted) == factor);
    }
}

/// Starts a move of the balancer, or cancels a reassignment if `target` is `None`. A move never
/// changes the intended replication factor.
///
/// Returns `None` (guarantee `safe-reassignment`) if:
/// * the partition has no leader,
/// * fewer replicas would be in sync afterwards, unless the replication factor is being lowered, or
/// * the target has too few replicas and would drop an existing copy.
fn balance(
    record: &mut PartitionRecord,
    target: Option<&[BrokerId]>,
    cx: Context<'_>,
) -> Option<()> {
    record.leader()?;
    let isr = record.isr().to_vec();
    let originals = record.original_replicas();
    let kept = target.unwrap_or(&originals);
    // Added replicas count, because the reassignment completes only once they are in sync.
    let in_sync = |id: &&BrokerId| isr.contains(id) || !originals.contains(id);
    let is_unfilled = |id: &BrokerId| !originals.contains(id) && !isr.contains(id);
    let factor = record.final_replication_factor();
    if kept.iter().filter(in_sync).count() < isr.len().min(factor.max(kept.len())) {
        return None;
    }
    let Some(target) = target else {
        return cancel(record, cx);
    };
    let is_short = target.len() < factor;
    if is_short && !without(record.replicas(), target).iter().all(is_unfilled) {
        return None;
    }
    // A replica that caught up in an earlier move stays until its replacement is in sync.
    record
        .adding_replicas
        .retain(|id| target.contains(id) || !isr.contains(id));
    begin(record, target, cx);
    record.placement.is_balancing = true;
    // Store the intended replication factor if the replica list no longer shows it: the target has
    // too few brokers, or a cancellation would keep an extra replica that has caught up. A factor
    // change by an operator's reassignment is not stored, because a cancellation must undo that
    // change.
    let has_surplus = originals.len() == factor && record.original_replicas().len() > factor;
    if is_short || has_surplus {
        record.placement.wanted_replicas = factor.try_into().ok();
    }
    complete(record, cx);
    forget_finished_move(record);
    Some(())
}

/// Returns whether keeping only the replicas in `kept` could lose committed records.
fn would_lose(record: &PartitionRecord, kept: &[BrokerId]) -> bool {
    let members = record.complete_replicas();
    if members.is_empty() {
        // Any candidate may have the longest log, so all must be kept.
        return record.candidates().iter().any(|id| !kept.contains(id));
    }
    !members.iter().any(|id| kept.contains(id))
}

/// Sets the replica list. The removed replicas delete their logs, so their disks no longer matter.
fn restrict(record: &mut PartitionRecord, replicas: Vec<BrokerId>) {
    record.replicas.update_known(|replica| {
        replica
            .disk_fault
            .take_if(|_| !replicas.contains(&replica.broker_id));
    });
    membership::restrict(record, replicas);
}

fn without(all: &[BrokerId], these: &[BrokerId]) -> Vec<BrokerId> {
    let others = all.iter().copied();
    others.filter(|id| !these.contains(id)).collect()
}
