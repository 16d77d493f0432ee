//! Warns of bugs in the application that its requests suggest but cannot prove.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{problem::Problem, report::Report};
use crate::{
    clock::{RunMs, seconds},
    history::{ClientIndex, History},
};

/// A pause in a client's writes is suspicious if it is at least this long, and ten times the median
/// time between two batches.
const GAP_MS_MIN: u64 = 2_500;
/// If more than one in this many records repeats an earlier record, the application is assumed to
/// send equal records on purpose.
const RECORDS_PER_RESEND_MIN: u64 = 3;

pub(super) fn judge(history: &History, reports: &mut [Report<'_>]) {
    for report in reports.iter_mut() {
        let peer = report.peer;
        let unfinished = peer
            .committing_since
            .zip(peer.active)
            .map(|(since, (_, last))| since..last);
        // The waits of a share consumer for records are not measured. Its quick acknowledgements alone
        // would be shown as a longest stall of zero.
        let waits = peer.commit_waits.iter().cloned().chain(unfinished);
        for wait in waits.filter(|_| peer.share_groups.is_empty()) {
            report.stall(wait, None, false);
        }
        if let Some((at_ms, place)) = &peer.resends.first
            && peer.resends.count * RECORDS_PER_RESEND_MIN <= peer.resends.examined
            && !has_read_again(history, peer.pid)
        {
            report.add(Problem::Resent, peer.resends.count, *at_ms, &|| {
                place.clone()
            });
        }
    }
    find_plain_commits(history, reports);
    find_write_gaps(history, reports);
}

/// Returns whether records were redelivered to the process. If so, it is right to write the same
/// output twice.
fn has_read_again(history: &History, pid: Option<u32>) -> bool {
    history.partitions.values().any(|traffic| {
        let own = traffic
            .deliveries
            .iter()
            .filter(|got| history.clients[got.client].pid == pid);
        own.clone()
            .zip(own.skip(1))
            .any(|(earlier, later)| later.offsets.start < earlier.offsets.end)
    })
}

/// Returns whether the client was blocked during the gap: a record that it created before the gap
/// was acknowledged only in the gap's second half, or later.
fn was_waiting(history: &History, client: ClientIndex, gap: &Range<RunMs>) -> bool {
    let mut attempts = history
        .partitions
        .values()
        .flat_map(|traffic| &traffic.attempts);
    attempts.any(|sent| {
        sent.client == client
            && sent.is_acknowledged()
            && sent.created_ms <= gap.start
            && sent.ended_ms >= gap.start.midpoint(gap.end)
    })
}

fn find_plain_commits(history: &History, reports: &mut [Report<'_>]) {
    let transactional = history
        .clients
        .iter()
        .filter(|peer| !peer.transactional_ids.is_empty());
    let mut pids = BTreeSet::from_iter(transactional.map(|peer| peer.pid));
    // If a process also commits offsets inside its transactions, its non-transactional commits are
    // assumed to belong to other work.
    let commits = history
        .partitions
        .values()
        .flat_map(|traffic| traffic.groups.values())
        .flat_map(|group| &group.commits);
    for commit in commits.filter(|commit| commit.is_transactional) {
        pids.remove(&history.clients[commit.client].pid);
    }
    for (name, group) in history
        .partitions
        .values()
        .flat_map(|traffic| &traffic.groups)
    {
        for commit in &group.commits {
            if !commit.is_transactional && pids.contains(&history.clients[commit.client].pid) {
                reports[commit.client].add(
                    Problem::OffsetsOutsideTransaction,
                    1,
                    commit.sent_ms,
                    &|| format!("group {name}"),
                );
            }
        }
    }
}

/// Finds long pauses in a producer's record timestamps during faults. Processes that also consume
/// are skipped, because they pause whenever their input stalls.
fn find_write_gaps(history: &History, reports: &mut [Report<'_>]) {
    let mut created = BTreeMap::<ClientIndex, Vec<Range<RunMs>>>::new();
    for sent in history
        .partitions
        .values()
        .flat_map(|traffic| &traffic.attempts)
    {
        if sent.is_acknowledged() && sent.created_ms > 0 {
            created
                .entry(sent.client)
                .or_default()
                .push(sent.created_ms..sent.last_created_ms);
        }
    }
    for (client, batches) in created {
        if history
            .clients_of(history.clients[client].pid)
            .any(|peer| peer.fetched.is_some())
        {
            continue;
        }
        let report = &mut reports[client];
        for gap in gaps(batches) {
            if report
                .faults
                .iter()
                .any(|fault| gap.start <= fault.end_ms && fault.start_ms <= gap.end)
            {
                let was_waiting = was_waiting(history, client, &gap);
                report.add(Problem::WriteGap { was_waiting }, 1, gap.start, &|| {
                    format!("{} to {}", seconds(gap.start), seconds(gap.end))
                });
            }
        }
    }
}

fn gaps(mut batches: Vec<Range<RunMs>>) -> Vec<Range<RunMs>> {
    batches.sort_unstable_by_key(|batch| batch.start);
    let mut covered = batches.first().map_or(0, |batch| batch.start);
    let mut gaps = Vec::new();
    for batch in batches {
        gaps.push(covered..batch.start.max(covered));
        covered = covered.max(batch.end);
    }
    let length = |gap: &Range<RunMs>| gap.end - gap.start;
    gaps.sort_unstable_by_key(length);
    let usual = gaps.get(gaps.len() / 2).map_or(0, length);
    gaps.retain(|gap| length(gap) >= GAP_MS_MIN.max(usual.saturating_mul(10)));
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_gap_is_a_pause_between_batches_that_is_much_longer_than_usual() {
        assert_eq!(
            gaps(vec![1..9, 10..20, 21..30, 9_000..9_001]).pop(),
            Some(30..9_000)
        );
        assert!(gaps(vec![1..9, 10..8_900, 21..30, 9_000..9_001]).is_empty());
        assert!(gaps(vec![1..2, 5_000..5_001, 10_000..10_001]).is_empty());
    }
}
