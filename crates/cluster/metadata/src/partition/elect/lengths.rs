//! Ranks the replicas of a leaderless partition by their reported log ends (guarantee
//! `leader-completeness`).

use std::cmp::Reverse;

use ottla_types::{BrokerId, Offset};

use crate::{LogEnd, PartitionRecord, ReportedLog};

/// Returns the election candidates, longest log first. A replica that has not reported ranks above
/// those known to be empty.
pub(super) fn longest_first(record: &PartitionRecord) -> Vec<BrokerId> {
    let mut candidates = record.candidates();
    candidates.sort_by_key(|broker| {
        let mut reports = record.reported_logs().iter();
        let log = reports.find(|log| log.broker_id == *broker);
        Reverse(log.map_or((None, Offset::saturating(i64::MAX)), |log| {
            // Ignore epochs after a stale leader: one record from its newer epoch must not outrank
            // a longer log.
            match record.leader_was_stale() {
                true => (None, log.log_end_offset),
                false => counted_end(record, log),
            }
        }))
    });
    candidates
}

/// Returns the replicas with the longest log, by last epoch and then end offset. Among equally long
/// logs, only those with the highest log start offset are returned, so that a DeleteRecords is not
/// undone (guarantee `monotonic-offsets`). The result is empty until the ISR and ELR are empty and
/// every last known ELR member has reported.
pub(super) fn longest_logs(record: &PartitionRecord) -> Vec<BrokerId> {
    if !record.complete_replicas().is_empty() {
        return Vec::new();
    }
    let length = |broker: &BrokerId| {
        let mut reports = record.reported_logs().iter();
        let log = reports.find(|log| log.broker_id == *broker)?;
        Some((counted_end(record, log), log.log_start_offset))
    };
    let lengths: Option<Vec<_>> = record.last_known_elr().iter().map(length).collect();
    let longest = lengths.and_then(|lengths| lengths.into_iter().max());
    let last_known = record.last_known_elr().iter().copied();
    last_known
        .filter(|broker| longest.is_some() && length(broker) == longest)
        .collect()
}

/// Returns the log end by which a replica is ranked. An uncommitted tail does not count if another
/// replica has committed records of an older epoch at the same offsets.
///
/// A leader commits records of earlier epochs without writing a record in its own epoch. Those
/// records can therefore replace the tail of an epoch in between, as in figure 8 of the Raft paper.
fn counted_end(record: &PartitionRecord, log: &ReportedLog) -> LogEnd {
    let known = record
        .reported_logs()
        .iter()
        .filter_map(|log| log.commits.as_ref());
    let Some((Some(committed_in), committed_end)) = known.map(|known| known.protected).max() else {
        return log.end();
    };
    let mut tail = log.commits.iter().flat_map(|own| &own.uncommitted_epochs);
    let replaced = tail
        .find(|(epoch, start)| epoch.follows_by_elections(committed_in) && **start < committed_end);
    replaced.map_or(log.end(), |(_, start)| (Some(committed_in), *start))
}

/// Returns the replicas whose log contains the log of every other replica, after a stale leader
/// left the ISR and ELR empty (guarantee `leader-completeness`). The result is empty until all
/// replicas have reported, while a directory with all committed records may come back, and if the
/// logs have diverged.
pub(super) fn complete_logs(record: &PartitionRecord) -> Vec<BrokerId> {
    let logs = record.reported_logs();
    let has_reported = |broker: &BrokerId| logs.iter().any(|log| log.broker_id == *broker);
    let is_decidable = record.leader_was_stale()
        && record.complete_replicas().is_empty()
        && record.absent_logs().is_empty()
        && record.replicas().iter().all(has_reported);
    if !is_decidable {
        return Vec::new();
    }
    let contains_all = |log: &&ReportedLog| {
        let mut ends = logs.iter().map(ReportedLog::end);
        ends.all(|end| end == log.end() || log.contains.contains(&end))
    };
    let complete = logs.iter().filter(contains_all);
    complete.map(|log| log.broker_id).collect()
}
