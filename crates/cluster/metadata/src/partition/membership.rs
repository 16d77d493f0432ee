//! How replicas join and leave the ISR, the ELR and the last known ELR.

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerId, FlushMode, Level};

use super::PartitionRecord;
use super::context::Context;
use super::replicas::{Replica, ReplicaState};
use crate::decision::Decision;

/// Why a replica stops serving, which decides whether it can still be elected cleanly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// The broker stopped, and the replica's log is intact.
    Stopped,
    /// The replica may have lost data (guarantee `leader-completeness`).
    Unclean,
    /// The replica is known to have lost durable records (guarantee `stale-disks-detected`).
    Damaged(FlushMode),
    /// The replica's log directory has failed (guarantee `disk-failure-isolation`).
    DiskFailed(FlushMode),
    /// The replica has no log, perhaps because the log was never created (guarantee
    /// `acked-records-survive`).
    Missing { compares_logs: bool },
    /// The replica has no log, and the broker's disks show that it never had a record
    /// (docs/internals/replication.md#crash-or-loss).
    Unwritten,
    /// The replica's disk was replaced by an empty disk or an older copy (guarantee
    /// `stale-disks-detected`).
    Replaced,
}

impl Departure {
    /// Returns the departure that applies at a feature level. From level 4 on, only evidence of a loss
    /// costs a replica its eligibility (docs/internals/replication.md#unknown-logs).
    fn at(self, level: Level) -> Departure {
        match self {
            // With fsync, every acknowledged record was on the disk before it failed. The replica is
            // not elected until its broker has recovered the log, and has reported any damage.
            Departure::DiskFailed(FlushMode::Fsync)
                if Decision::TrustSyncedLogOnFailedDisk.applies_at(level) =>
            {
                Departure::Stopped
            }
            Departure::Unwritten if Decision::TrustUnwrittenLog.applies_at(level) => {
                Departure::Stopped
            }
            other => other,
        }
    }
}

/// Ends a replica's leadership, and updates its replica state according to what its log may have
/// lost.
pub(super) fn leave(
    record: &mut PartitionRecord,
    broker_id: BrokerId,
    departure: Departure,
    cx: Context<'_>,
) {
    record.leadership.depose(broker_id);
    if leaves_no_live_member(record, broker_id, cx) {
        // The leader has no live session, so it is probably down too and will be fenced later. End
        // its leadership now: otherwise it could commit without this replica, which would then not
        // be electable if the leader never came back.
        record.leadership.vacate();
    }
    let is_only_copy = record.complete_replicas().iter().all(|id| *id == broker_id);
    if let Departure::DiskFailed(_) = departure {
        record.leadership.forget_report(broker_id);
    }
    match departure.at(cx.rules.level) {
        // The last ISR member stays, because it is known to have all committed records.
        Departure::Stopped => {
            let mut isr = record.isr().to_vec();
            if isr.len() > 1 && isr.contains(&broker_id) {
                isr.retain(|member| *member != broker_id);
                replace_isr(record, &isr, cx.rules.min_isr_of(record));
                add_to_last_known_elr(record, broker_id, cx);
            }
        }
        Departure::Unclean => distrust(record, broker_id, cx),
        Departure::Damaged(mode) => {
            distrust(record, broker_id, cx);
            if is_only_copy && record.last_known_elr().contains(&broker_id) {
                // Even a replica that fell out of sync may have more records than the damaged one,
                // so all replicas become candidates. Without fsync the longest log is elected
                // automatically; with fsync an operator must request the election.
                match mode {
                    FlushMode::PageCache => record.replicas.set_all_last_known(),
                    FlushMode::Fsync => record.replicas.set_last_known(&[]),
                }
                record
                    .replicas
                    .set_state(broker_id, ReplicaState::Rereplicating);
            }
        }
        Departure::DiskFailed(mode) => {
            // Below feature level 4, the only complete replica of a topic with fsync keeps its state.
            if !(is_only_copy && mode == FlushMode::Fsync) {
                distrust(record, broker_id, cx);
            }
        }
        // The only complete replica has no log, and the partition must come online without an
        // operator. If logs can be compared, all replicas report their logs, as after a stale
        // leader (guarantee `leader-completeness`). Otherwise the replica stays in the ISR or ELR.
        Departure::Missing { compares_logs } if is_only_copy => {
            if compares_logs && record.is_complete_on(broker_id) {
                record
                    .replicas
                    .set_state(broker_id, ReplicaState::Rereplicating);
                record.replicas.set_last_known(&[]);
                record
                    .leadership
                    .update_vacancy(|vacancy| vacancy.leader_was_stale = true);
            }
        }
        // Below feature level 4, an unwritten log needs a second witness: the first replica that reports
        // one is treated as having lost data, and the second stays electable
        // (docs/internals/replication.md#crash-or-loss).
        Departure::Unwritten if is_only_copy || record.was_found_unwritten() => {
            leave(record, broker_id, Departure::Stopped, cx);
        }
        Departure::Unwritten => {
            let is_witness = record.is_complete_on(broker_id);
            record
                .leadership
                .update_vacancy(|vacancy| vacancy.was_found_unwritten = is_witness);
            leave(record, broker_id, Departure::Replaced, cx);
        }
        // The replica also leaves the last known ELR, because any other replica may have more data.
        Departure::Missing { .. } | Departure::Replaced => {
            record.replicas.update(broker_id, |replica| {
                replica.state = ReplicaState::Rereplicating;
                replica.is_last_known = false;
            });
        }
    }
}

/// Returns whether the replica is in an ISR whose other members all lack a live session.
fn leaves_no_live_member(record: &PartitionRecord, broker_id: BrokerId, cx: Context<'_>) -> bool {
    let stays = |member: &BrokerId| *member != broker_id && cx.electable.brokers.contains(member);
    Decision::DeposeDisconnectedLeader.applies_at(cx.rules.level)
        && record.isr().contains(&broker_id)
        && !record.isr().iter().any(stays)
        && !active(Mutant::AbsentLeaderKeepsIsr)
}

/// Takes a replica out of the ISR and ELR. It may enter the last known ELR, in case the other
/// replicas lost data too.
fn distrust(record: &mut PartitionRecord, broker_id: BrokerId, cx: Context<'_>) {
    if record.is_complete_on(broker_id) {
        record.replicas.update(broker_id, Replica::mark_behind);
        add_to_last_known_elr(record, broker_id, cx);
    }
}

/// Adds a former member to the last known ELR if the partition has no live leader or is below its
/// min ISR. Nothing is committed in that state, so its log may be the longest after a power loss on
/// all replicas (guarantee `leader-completeness`).
fn add_to_last_known_elr(record: &mut PartitionRecord, broker_id: BrokerId, cx: Context<'_>) {
    let is_led = record
        .leader()
        .is_some_and(|leader| cx.electable.brokers.contains(&leader));
    let commits = is_led && record.isr().len() >= cx.rules.min_isr_of(record);
    if !record.is_complete_on(broker_id) && !commits {
        record
            .replicas
            .update(broker_id, |replica| replica.is_last_known = true);
    }
}

/// Replaces the ISR. If it is then below the min ISR, the removed members enter the ELR.
pub(super) fn replace_isr(record: &mut PartitionRecord, isr: &[BrokerId], min_isr: usize) {
    record.replicas.update_known(|replica| {
        if replica.state == ReplicaState::InSync {
            replica.state = ReplicaState::Eligible;
        }
    });
    for &member in isr {
        record.replicas.set_state(member, ReplicaState::InSync);
    }
    clear_elr_at_min_isr(record, min_isr);
}

/// Clears the ELR once there is a leader and the min ISR is met, because records are then committed
/// without the ELR members.
pub(super) fn clear_elr_at_min_isr(record: &mut PartitionRecord, min_isr: usize) {
    if record.leader().is_some() && record.isr().len() >= min_isr {
        record.replicas.update_known(|replica| {
            if replica.state == ReplicaState::Eligible {
                replica.mark_behind();
            }
        });
    }
}

/// Replaces the assignment. The dropped brokers leave the ISR, ELR and last known ELR, and their
/// log reports are discarded.
pub(super) fn restrict(record: &mut PartitionRecord, replicas: Vec<BrokerId>) {
    let stays = |id: &BrokerId| replicas.contains(id);
    record.replicas.update_known(|replica| {
        if !stays(&replica.broker_id) {
            replica.state = ReplicaState::Behind;
            replica.is_last_known = false;
        }
    });
    if record.leader().is_some_and(|leader| !stays(&leader)) {
        record.leadership.vacate();
    }
    record.leadership.update_vacancy(|vacancy| {
        vacancy.recovered_isr.retain(stays);
        vacancy.reported_logs.retain(|log| stays(&log.broker_id));
        vacancy.absent_logs.retain(|log| stays(&log.broker_id));
    });
    record.replicas.assign(replicas);
}
