//! What happens to one replica or is reported by it, and the election that follows.

use ottla_types::{BrokerId, FlushMode};

use super::context::Context;
use super::elect::{
    elect, elect_with, hand_over, lead_alone, move_leader_to_fitter, replace_stuck_leader,
};
use super::leadership::ReportedLog;
use super::membership::{Departure, leave, replace_isr};
use super::reassignment::complete;
use super::replicas::{Replica, ReplicaState};
use super::restart::{FoundLog, Restart, on_restart};
use super::{PartitionRecord, absent, comparison, offline};
use crate::{BrokerRecord, ComparedLog, ReplicaCondition};

/// An event that concerns one broker's replica.
pub(crate) enum ReplicaEvent<'a> {
    /// The replica's broker was fenced, or is shutting down.
    Stopped,
    /// The replica's broker has registered again.
    Restarted(&'a Restart<'a>, FoundLog<'a>),
    /// The replica's broker is ready, and was unfenced.
    Unfenced(&'a BrokerRecord),
    /// All log directories of the replica's broker have failed (guarantee
    /// `disk-failure-isolation`).
    StorageFailed(FlushMode),
    /// The replica's broker has several disks, and reports on the disk of this replica
    /// (docs/internals/storage.md#several-disks).
    DiskReported {
        broker: &'a BrokerRecord,
        condition: ReplicaCondition,
        mode: FlushMode,
    },
    /// The broker's election penalty has changed, because of disk space, a demotion or maintenance
    /// (guarantees `full-disk-tolerance`, `slow-nodes-demoted`).
    FitnessChanged,
    /// The running broker found the replica's log damaged (guarantee `corruption-detected`).
    Damaged,
    /// The replica is a follower, and found that the leader lacks committed records (guarantee
    /// `safe-truncation`).
    FoundLeaderStale,
    /// The replica reports its log end for an election (guarantee `leader-completeness`).
    LogEnd(ReportedLog),
    /// The replica reports the leader's log bounds: as a follower to start a log comparison, or as
    /// the last leader to decide it (guarantee `safe-truncation`).
    Compared(ComparedLog),
    /// The replica is the leader, and proposes an ISR that the caller has validated (KIP-497).
    ProposedIsr {
        isr: &'a [BrokerId],
        is_recovered: bool,
    },
}

/// Applies an event of one replica, and elects a leader if needed. Returns `None` if the event does
/// not apply.
pub(super) fn on_event(
    record: &mut PartitionRecord,
    broker_id: BrokerId,
    event: ReplicaEvent<'_>,
    cx: Context<'_>,
) -> Option<()> {
    match event {
        ReplicaEvent::Stopped => {
            leave(record, broker_id, Departure::Stopped, cx);
            elect(record, cx);
        }
        ReplicaEvent::Restarted(restart, log) => {
            on_restart(record, restart, log, cx);
            elect(record, cx);
        }
        ReplicaEvent::Unfenced(broker) => {
            absent::reinstate(record, broker);
            elect(record, cx);
            replace_stuck_leader(record, cx);
            complete(record, cx);
        }
        ReplicaEvent::StorageFailed(mode) => {
            leave(record, broker_id, Departure::DiskFailed(mode), cx);
            elect(record, cx);
        }
        ReplicaEvent::DiskReported {
            broker,
            condition,
            mode,
        } => {
            offline::on_report(record, broker, condition, mode, cx)?;
            elect(record, cx);
            complete(record, cx);
            move_leader_to_fitter(record, cx.electable);
        }
        ReplicaEvent::FitnessChanged => {
            move_leader_to_fitter(record, cx.electable);
            replace_stuck_leader(record, cx);
        }
        ReplicaEvent::Damaged => on_damage(record, broker_id, cx)?,
        ReplicaEvent::FoundLeaderStale => on_stale_leader(record, broker_id, cx)?,
        ReplicaEvent::LogEnd(log) => {
            record.leadership.forget_report(broker_id);
            record.leadership.update_vacancy(|vacancy| {
                vacancy.reported_logs.push(log);
                vacancy.reported_logs.sort_by_key(|known| known.broker_id);
            });
            elect(record, cx);
        }
        ReplicaEvent::Compared(leader_log) => on_comparison(record, broker_id, leader_log, cx)?,
        ReplicaEvent::ProposedIsr { isr, is_recovered } => {
            record.recovering &= !is_recovered;
            replace_isr(record, isr, cx.rules.min_isr_of(record));
            // The leader is evidently alive, so the fallback election candidates are no longer
            // needed.
            record.replicas.set_last_known(&[]);
            complete(record, cx);
            move_leader_to_fitter(record, cx.electable);
        }
    }
    Some(())
}

/// Removes a damaged replica from the ISR and ELR, if another replica with all committed records
/// leads. Returns `None` if nothing can safely change.
fn on_damage(record: &mut PartitionRecord, damaged: BrokerId, cx: Context<'_>) -> Option<()> {
    if record.leader().is_none() || !record.replicas().contains(&damaged) {
        return None;
    }
    let electable = cx.electable.for_partition(record);
    let mut without = record.clone();
    without.replicas.update(damaged, Replica::mark_behind);
    without.leadership.depose(damaged);
    elect_with(&mut without, cx, false);
    // Require a live leader: one that just died may have held the only other copy.
    let leader = electable.first_of(&[without.leader()?])?;
    // While another replica is catching up, only move the leadership. Keeping the damaged replica
    // in the ISR is safer than dropping below the min ISR or relying on one copy.
    let isr = record.isr();
    let returns =
        |id: &BrokerId| *id != damaged && !isr.contains(id) && electable.brokers.contains(id);
    let is_needed = isr.contains(&damaged) && without.isr().len() < cx.rules.min_isr_of(record);
    if is_needed && isr.contains(&leader) && record.replicas().iter().any(returns) {
        if record.leader() == Some(leader) {
            return None;
        }
        hand_over(record, &[leader], cx.electable)?;
    } else {
        *record = without;
    }
    Some(())
}

/// Removes a leader that lacks committed records. Returns `None` if the partition has no leader, or
/// `reporter` is not one of its followers.
fn on_stale_leader(
    record: &mut PartitionRecord,
    reporter: BrokerId,
    cx: Context<'_>,
) -> Option<()> {
    if record.leader()? == reporter || !record.replicas().contains(&reporter) {
        return None;
    }
    record.leadership.vacate();
    record
        .leadership
        .update_vacancy(|vacancy| vacancy.leader_was_stale = true);
    // Replicas in sync with the stale leader lack the same records.
    record.replicas.update_known(|replica| {
        if replica.state == ReplicaState::InSync && replica.broker_id != reporter {
            replica.mark_behind();
        }
    });
    record.replicas.set_last_known(&[]);
    elect_with(record, cx, false);
    if record.leader().is_none() && cx.rules.unclean_leader_election {
        // The topic prefers availability, and the reporter is the best replica known.
        record.replicas.set_last_known(&[reporter]);
        elect_with(record, cx, true);
    }
    Some(())
}

/// Starts or decides a log comparison. Returns `None` if the report does neither.
fn on_comparison(
    record: &mut PartitionRecord,
    reporter: BrokerId,
    leader_log: ComparedLog,
    cx: Context<'_>,
) -> Option<()> {
    let electable = cx.electable.for_partition(record);
    let Some(log_comparison) = record.log_comparison().cloned() else {
        comparison::begin(record, reporter, leader_log, cx.rules.level);
        return comparison::is_pending(record, &electable).then_some(());
    };
    if reporter != log_comparison.leader {
        return None;
    }
    if comparison::is_pending(record, &electable) && leader_log == log_comparison.leader_log {
        lead_alone(
            record,
            log_comparison.candidate,
            cx.rules.min_isr_of(record),
        );
    } else {
        comparison::end(record);
        elect(record, cx);
    }
    Some(())
}
