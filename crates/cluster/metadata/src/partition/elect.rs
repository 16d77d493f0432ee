//! The only code that picks a leader.
//!
//! # Invariants
//! * A new leader is in the ISR.
//! * An election is clean unless it sets `last_unclean_epoch`, which allows followers to truncate
//!   committed records (guarantee `safe-truncation`).

mod lengths;

use ottla_mutants::{Mutant, active};
use ottla_types::BrokerId;

use self::lengths::{complete_logs, longest_first, longest_logs};
use super::PartitionRecord;
use super::comparison;
use super::context::{Context, Electable};
use super::leadership::Leadership;
use super::membership::{Departure, clear_elr_at_min_isr, leave, replace_isr};
use super::replicas::{Replica, ReplicaState};
use crate::decision::Decision;

/// An election that a client or the controller asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// Elects the preferred replica (KIP-460).
    Preferred,
    /// Elects any replica of a partition without a leader.
    Unclean,
}

pub(super) fn on_request(record: &mut PartitionRecord, election: Election, cx: Context<'_>) {
    match election {
        Election::Preferred => {
            // A leaderless partition first gets the best available leader, preferred or not.
            elect(record, cx);
            if let Some(preferred) = record.preferred_successor(cx.electable) {
                lead(record, preferred);
            }
        }
        Election::Unclean => {
            elect_with(record, cx, true);
            if record.leader().is_none() {
                give_up_disk(record, cx);
            }
        }
    }
}

impl PartitionRecord {
    /// Returns the preferred replica if it can take over: it is in sync and in service, and its
    /// election penalty (demoted, full, in maintenance) is no higher than the leader's.
    pub(crate) fn preferred_successor(&self, electable: &Electable) -> Option<BrokerId> {
        let electable = electable.for_partition(self);
        self.replicas().first().copied().filter(|id| {
            self.leader() != Some(*id)
                && self.isr().contains(id)
                && electable.brokers.contains(id)
                && electable.penalty(*id)
                    <= self.leader().map_or(0, |leader| electable.penalty(leader))
        })
    }

    /// Returns whether a preferred election would succeed.
    pub(crate) fn can_elect_preferred(&self, cx: Context<'_>) -> bool {
        let mut elected = self.clone();
        on_request(&mut elected, Election::Preferred, cx);
        elected.leader() == self.replicas().first().copied()
    }
}

/// Elects a leader for a leaderless partition, uncleanly if its topic allows that.
pub(super) fn elect(record: &mut PartitionRecord, cx: Context<'_>) {
    let unclean = cx.rules.unclean_leader_election && !awaits_report(record, cx);
    elect_with(record, cx, unclean);
}

/// Returns whether a running replica has yet to report its log after a quorum recovery.
fn awaits_report(record: &PartitionRecord, cx: Context<'_>) -> bool {
    let is_due = |id: &BrokerId| {
        cx.electable.brokers.contains(id)
            && !record.is_offline_on(*id)
            && !record
                .reported_logs()
                .iter()
                .any(|log| log.broker_id == *id)
    };
    Decision::AwaitReportsAfterRecovery.applies_at(cx.rules.level)
        && record.awaits_all_logs()
        && record.replicas().iter().any(is_due)
}

/// Elects a leader for a leaderless partition, if any replica qualifies.
///
/// Takes the first of these groups that has an electable replica:
/// 1. the ISR;
/// 2. the ELR;
/// 3. the logs that contain all others, if the last leader was found to lack committed records;
/// 4. the longest logs in the last known ELR;
/// 5. if `unclean` is set, all replicas, with the longest log first.
///
/// Within the first four groups, a broker that is demoted, full or in maintenance comes last, and
/// ties go by assignment order.
pub(super) fn elect_with(record: &mut PartitionRecord, cx: Context<'_>, unclean: bool) {
    if record.leadership.vacancy().is_none() {
        return;
    }
    let electable = &*cx.electable.for_partition(record);
    if comparison::is_pending(record, electable) {
        return;
    }
    let min_isr = cx.rules.min_isr_of(record);
    if active(Mutant::AnyReplicaElected)
        && let Some(leader) = electable.first_of(record.replicas())
    {
        lead_alone(record, leader, min_isr);
    } else if let Some(leader) = electable.first_of(&record.isr().to_vec()) {
        lead(record, leader);
        clear_elr_at_min_isr(record, min_isr);
    } else if let Some(leader) = electable.first_of(&record.elr().to_vec()) {
        lead_alone(record, leader, min_isr);
    } else if let Some(leader) = electable.first_of(&complete_logs(record)) {
        // This log contains all others, so no replica has to truncate. The election is therefore
        // clean, and followers keep protecting their committed records (guarantee
        // `safe-truncation`).
        lead_alone(record, leader, min_isr);
        record.possible_loss = true;
    } else if let Some(leader) = electable.first_of(&longest_logs(record)) {
        if record.awaits_all_logs() {
            // After a quorum recovery, mark the election as clean, so that no follower truncates
            // committed records to match this leader (guarantee `safe-truncation`).
            lead_alone(record, leader, min_isr);
        } else {
            lead_uncleanly(record, leader);
            record.possible_loss = true;
        }
    } else if unclean && !awaits_member(record, electable) {
        // Prefer the longest log even on a full disk: electing a shorter one would truncate it.
        let mut candidates = longest_first(record).into_iter();
        let best = candidates.find(|id| electable.brokers.contains(id));
        if let Some(leader) = best.or_else(|| electable.first_of(record.replicas())) {
            lead_uncleanly(record, leader);
        }
    }
}

/// Returns whether an ISR or ELR member is disconnected but not yet fenced. Its reconnection or
/// fencing will trigger another election.
fn awaits_member(record: &PartitionRecord, electable: &Electable) -> bool {
    let mut members = record.complete_replicas().iter();
    members.any(|member| electable.disconnected.contains(member))
}

/// Elects a replica whose disk is offline, so that the partition starts with an empty or outdated
/// log. Only an operator's request does this: with `unclean.leader.election.enable` alone, the
/// partition waits for the disk (guarantee `stale-disks-detected`).
fn give_up_disk(record: &mut PartitionRecord, cx: Context<'_>) {
    let mut offline = record.replicas().to_vec();
    offline.retain(|id| record.may_give_up_disk_on(*id));
    let Some(replica) = cx.electable.first_of(&offline) else {
        return;
    };
    let mut without = record.clone();
    without.replicas.set_disk_fault(replica, None);
    leave(&mut without, replica, Departure::Unclean, cx);
    elect_with(&mut without, cx, true);
    if without.leader().is_some() {
        *record = without;
    }
}

/// Moves the leadership to an ISR member with a lower penalty, if the leader's disk is full
/// (guarantee `full-disk-tolerance`), or its broker is demoted (guarantee `slow-nodes-demoted`) or
/// in maintenance.
pub(super) fn move_leader_to_fitter(record: &mut PartitionRecord, electable: &Electable) {
    let electable = electable.for_partition(record);
    if let Some(leader) = record.leader()
        && let Some(successor) = electable.first_of(&record.isr().to_vec())
        && electable.penalty(successor) < electable.penalty(leader)
    {
        lead(record, successor);
    }
}

/// Elects an ELR member in place of a leader that makes no progress and has no successor in the
/// ISR, as if that leader had been fenced. The ELR has every committed record (KIP-966).
pub(super) fn replace_stuck_leader(record: &mut PartitionRecord, cx: Context<'_>) {
    if !record
        .leader()
        .is_some_and(|leader| cx.electable.stuck.contains(&leader))
    {
        return;
    }
    move_leader_to_fitter(record, cx.electable);
    let electable = cx.electable.for_partition(record);
    let is_stuck = |id| electable.stuck.contains(&id);
    let candidates = match active(Mutant::StuckLeaderYieldsToAny) {
        true => record.replicas().to_vec(),
        false => record.elr().to_vec(),
    };
    if record.leader().is_some_and(is_stuck)
        && let Some(successor) = electable.first_of(&candidates)
        && !is_stuck(successor)
    {
        lead_alone(record, successor, cx.rules.min_isr_of(record));
    }
}

/// Gives the leadership to the ISR member in `members` with the lowest penalty. Returns `None` if
/// none is electable.
pub(super) fn hand_over(
    record: &mut PartitionRecord,
    members: &[BrokerId],
    electable: &Electable,
) -> Option<BrokerId> {
    let successor = electable.for_partition(record).first_of(members)?;
    lead(record, successor);
    Some(successor)
}

/// Starts a new or undeleted partition with this ISR, if one of its members is electable.
pub(super) fn start(record: &mut PartitionRecord, isr: &[BrokerId], electable: &Electable) {
    if let Some(leader) = electable.first_of(isr) {
        lead(record, leader);
        replace_isr(record, isr, 1);
    }
}

/// Makes a replica the leader and the whole ISR. The caller has evidence that its log has every
/// committed record.
pub(super) fn lead_alone(record: &mut PartitionRecord, leader: BrokerId, min_isr: usize) {
    lead(record, leader);
    replace_isr(record, &[leader], min_isr);
}

/// Elects a leader uncleanly. It becomes the only ISR member, and its log is authoritative.
fn lead_uncleanly(record: &mut PartitionRecord, leader: BrokerId) {
    lead(record, leader);
    record.replicas.update_known(Replica::mark_behind);
    record.replicas.set_state(leader, ReplicaState::InSync);
    record.recovering = true;
    record.last_unclean_epoch = Some(record.leader_epoch.next());
}

fn lead(record: &mut PartitionRecord, leader: BrokerId) {
    record.leadership = Leadership::Led(leader);
    record.replicas.set_last_known(&[]);
    record.possible_loss = false;
}
