//! Compares logs after an outage, before any replica truncates (R-29, ADR 52).
//!
//! A leader that takes over within a live ISR has held its log all along. Any other may have read it
//! from a disk that lost files or was restored, so a follower with more records may be right. If its
//! log contains the leader's, it challenges the leader. The controller then ends the leadership, so
//! that the log stops growing, and elects the challenger if the leader reports the same log again.
//!
//! # Invariants
//! * A challenger is elected only if it has every record of the final log of the last leader.
//! * A challenge waits only for that leader's report, and only while both brokers are electable.

use ottla_types::BrokerId;

use crate::{Challenge, ComparedLog, MissedOutage, PartitionRecord};

/// Updates the comparisons for a change of a partition. `before` is `None` for a new or
/// undeleted one.
pub(crate) fn track(before: Option<&PartitionRecord>, after: &mut PartitionRecord) {
    if let Some(leader) = after.leader {
        after.challenge = None;
        let ends_outage = before.map_or(after.undeleted, |before| {
            before.leader.is_none() || !before.isr.contains(&leader)
        });
        for replica in after.replicas.iter().filter(|_| ends_outage) {
            after
                .uncompared
                .entry(*replica)
                .or_insert_with(|| MissedOutage {
                    ended_in: after.leader_epoch,
                    witnesses: after.isr.iter().copied().collect(),
                });
        }
    }
    if let Some(before) = before {
        // A replica that has copied its log from the leader does not confirm that log.
        let is_witness = |id: &&BrokerId| {
            before.uncompared.contains_key(id)
                && !before.refilling.contains(id)
                && !before.adding_replicas.contains(id)
        };
        for outage in after.uncompared.values_mut() {
            outage.witnesses.extend(after.isr.iter().filter(is_witness));
        }
    }
    after
        .uncompared
        .retain(|id, _| after.replicas.contains(id) && !after.isr.contains(id));
}

/// Ends the leadership for a follower whose log contains `leader_log`, if it may challenge.
pub(crate) fn begin(record: &mut PartitionRecord, challenger: BrokerId, leader_log: ComparedLog) {
    if record.uncompared.contains_key(&challenger)
        && !record.recovering
        && let Some(leader) = record.leader.take()
    {
        record.challenge = Some(Box::new(Challenge {
            challenger,
            leader,
            leader_log,
        }));
    }
}

/// Returns whether the election must wait for the challenged leader's report. Drops a challenge
/// that has lost either replica.
pub(crate) fn is_pending(
    record: &mut PartitionRecord,
    is_electable: impl Fn(BrokerId) -> bool,
) -> bool {
    record.challenge = record.challenge.take().filter(|challenge| {
        record.isr.contains(&challenge.leader)
            && record.replicas.contains(&challenge.challenger)
            && is_electable(challenge.leader)
            && is_electable(challenge.challenger)
    });
    record.challenge.is_some()
}
