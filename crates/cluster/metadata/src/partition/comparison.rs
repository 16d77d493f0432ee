//! Compares logs after an outage, before any replica truncates (guarantee `safe-truncation`,
//! docs/internals/replication.md#comparing-logs).
//!
//! A leader that takes over within a live ISR has held its log all along. Any other new leader may
//! have read its log from a disk that lost files or was restored, so a follower with more records
//! may be right. If the follower's log contains the leader's, the follower becomes the candidate of
//! a log comparison. The controller then ends the leadership, so that the log stops growing, and
//! elects the candidate if the leader reports the same log again.
//!
//! # Invariants
//! * A candidate is elected only if it has every record of the last leader's final log.
//! * A log comparison waits only for the last leader's report, and only while both brokers are
//!   electable.

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerId, Level};

use super::PartitionRecord;
use super::context::Electable;
use crate::decision::Decision;
use crate::{ComparedLog, LogComparison, MissedOutage};

/// Returns whether logs are compared after an outage at this feature level.
pub(super) fn is_enabled(level: Level) -> bool {
    Decision::CompareLogsAfterOutage.applies_at(level) && !active(Mutant::TailNotCompared)
}

/// Records in `after` which replicas have missed an outage, and so must compare their log with the
/// leader's. `before` is `None` for a new or undeleted partition.
pub(super) fn track(before: Option<&PartitionRecord>, after: &mut PartitionRecord) {
    let replicas = after.replicas().to_vec();
    let isr = after.isr().to_vec();
    let ends_outage = after.leader().is_some_and(|leader| {
        before.map_or(after.inherited().undeleted, |before| {
            before.leader().is_none() || !before.isr().contains(&leader)
        })
    });
    if ends_outage {
        let outage = MissedOutage {
            ended_in: after.leader_epoch,
            witnesses: isr.iter().copied().collect(),
        };
        for &broker_id in replicas.iter().filter(|id| !isr.contains(id)) {
            after.replicas.update(broker_id, |replica| {
                replica
                    .missed_outage
                    .get_or_insert_with(|| Box::new(outage.clone()));
            });
        }
    }
    // A witness is a replica whose own log from before the outage agrees with the leader's. A
    // replica that copied its log from the leader proves nothing.
    let is_witness = |id: &&BrokerId| {
        before.is_some_and(|before| {
            before.missed_outage(**id).is_some()
                && !before.rereplicating().contains(id)
                && !before.adding_replicas.contains(id)
        })
    };
    after.replicas.update_known(|replica| {
        if isr.contains(&replica.broker_id) || !replicas.contains(&replica.broker_id) {
            replica.missed_outage = None;
        } else if let Some(outage) = &mut replica.missed_outage {
            outage.witnesses.extend(isr.iter().filter(is_witness));
        }
    });
}

/// Starts a log comparison for a follower whose log contains `leader_log`, which ends the
/// leadership. Does nothing unless the follower has missed an outage.
pub(super) fn begin(
    record: &mut PartitionRecord,
    candidate: BrokerId,
    leader_log: ComparedLog,
    level: Level,
) {
    // A leader that was elected for its length is recovering until it has the min ISR. It never gets that
    // if all followers have longer logs, and wait for a comparison.
    let yields_to_longer = !record.recovering
        || (record.possible_loss && Decision::RecoveringLeaderYields.applies_at(level));
    if record.missed_outage(candidate).is_some()
        && yields_to_longer
        && let Some(leader) = record.leader()
    {
        record.leadership.vacate();
        record.leadership.update_vacancy(|vacancy| {
            vacancy.log_comparison = Some(LogComparison {
                candidate,
                leader,
                leader_log,
            });
        });
    }
}

/// Returns whether the election must wait for the last leader's report in a log comparison. Cancels
/// the comparison if that leader or the candidate can no longer be elected.
pub(super) fn is_pending(record: &mut PartitionRecord, electable: &Electable) -> bool {
    let is_pending = record.log_comparison().is_some_and(|log_comparison| {
        record.isr().contains(&log_comparison.leader)
            && record.replicas().contains(&log_comparison.candidate)
            && electable.brokers.contains(&log_comparison.leader)
            && electable.brokers.contains(&log_comparison.candidate)
    });
    if !is_pending {
        end(record);
    }
    is_pending
}

pub(super) fn end(record: &mut PartitionRecord) {
    record
        .leadership
        .update_vacancy(|vacancy| vacancy.log_comparison = None);
}
