//! `missing-from-final-read`: the final read contains every record that was acknowledged or read
//! earlier. `offset-gap`: the final read has no offset gap at its start or end.
//!
//! Without a completed final read, unread records are reported but are not anomalies.

use crate::{
    finding::{Finding, Findings, RuleId, Severity},
    history::{FinalRead, NO_OFFSET, Read},
    log::{Entry, Log, ValueGroup},
};

pub(super) fn check(log: &Log<'_>, findings: &mut Findings) {
    let settings = log.history.topics.settings(log.partition);
    let Some(last) = last_final_read(log) else {
        if !settings.compacted {
            unread(log, findings);
        }
        return;
    };
    if !settings.compacted {
        let deleted_below = if settings.trimmed { last.start } else { 0 };
        for group in log.values() {
            check_present(log, &last, deleted_below, group, findings);
        }
    }
    if !settings.compacted && !settings.transactional {
        ends(log, &last, findings);
    }
}

/// Returns the log start offset seen by the partition's last final read, if there was one.
pub(super) fn start(log: &Log<'_>) -> Option<u64> {
    last_final_read(log).map(|last| last.start)
}

pub(super) fn last_final_read(log: &Log<'_>) -> Option<FinalRead> {
    let of_partition = |read: &&FinalRead| read.partition == log.partition;
    log.history
        .final_reads
        .iter()
        .filter(of_partition)
        .max_by_key(|read| read.operation)
        .copied()
}

/// Returns whether a record was polled as part of the given final read.
pub(super) fn is_part(log: &Log<'_>, last: &FinalRead, read: &Read) -> bool {
    let whole = log.history.operation(last.operation);
    let poll = log.history.operation(read.operation);
    poll.process == whole.process
        && poll.invoked_line > whole.invoked_line
        && poll.completed_line < whole.completed_line
}

fn check_present(
    log: &Log<'_>,
    last: &FinalRead,
    deleted_below: u64,
    group: ValueGroup<'_>,
    findings: &mut Findings,
) {
    let history = log.history;
    let began = history.operation(last.operation).invoked_at;
    let entries = || group.entries.iter().map(|entry| log.entry(*entry));
    let is_final = |entry: &&Entry| log.read(entry).is_some_and(|read| is_part(log, last, read));
    if entries().any(|entry| is_final(&entry)) {
        return;
    }
    let offset = entries().next_back().map(|entry| entry.offset);
    if deleted_below > 0 && offset.is_none_or(|offset| offset < deleted_below) {
        return;
    }
    let before = |operation: u32| history.operation(operation).completed_at < began;
    let acked = group.writer.filter(|send| {
        let operation = history.sends[*send as usize].operation;
        history.is_ok(operation) && before(operation)
    });
    let seen = entries()
        .filter_map(|entry| log.read(entry))
        .find(|read| before(read.operation));
    let (reported, witness) = match (acked, seen) {
        (Some(send), _) => ("acknowledged", history.send_witness(send)),
        (None, Some(read)) => ("read", history.read_witness(read)),
        (None, None) => return,
    };
    findings.anomaly(RuleId::MissingFromFinalRead, log.label(), || Finding {
        summary: format!(
            "{} was {reported}, and the final read up to offset {} lacks it",
            history.value_name(group.value),
            last.end
        ),
        witness: vec![witness, final_read_witness(log, last)],
    });
}

fn unread(log: &Log<'_>, findings: &mut Findings) {
    let history = log.history;
    for group in log.values() {
        let Some(send) = group.writer else { continue };
        let read = group
            .entries
            .iter()
            .any(|entry| log.read(log.entry(*entry)).is_some());
        if read || !history.is_ok(history.sends[send as usize].operation) {
            continue;
        }
        findings.add(
            Severity::Report,
            RuleId::MissingFromFinalRead,
            log.label(),
            || Finding {
                summary: format!(
                    "{} was acknowledged and never read; no final read reached the end",
                    history.value_name(group.value)
                ),
                witness: vec![history.send_witness(send)],
            },
        );
    }
}

/// Checks for missing offsets before the first record and after the last record of the final read.
fn ends(log: &Log<'_>, last: &FinalRead, findings: &mut Findings) {
    let history = log.history;
    let mut reads = log.entries.iter().filter_map(|entry| log.read(entry));
    let first = reads.find(|read| is_part(log, last, read));
    let newest = log.entries.iter().rev().filter_map(|entry| log.read(entry));
    let newest = newest.into_iter().find(|read| is_part(log, last, read));
    let holes = match (first, newest) {
        (Some(first), Some(newest)) => vec![
            (last.start, first.offset, Some(first)),
            (newest.offset.saturating_add(1), last.end, Some(newest)),
        ],
        _ => vec![(last.start, last.end, None)],
    };
    for (from, to, beside) in holes {
        if from >= to || known(log, from, to) == to - from {
            continue;
        }
        findings.anomaly(RuleId::OffsetGap, log.label(), || Finding {
            summary: format!("the final read found nothing from offset {from} up to {to}"),
            witness: beside
                .map(|read| history.read_witness(read))
                .into_iter()
                .chain([final_read_witness(log, last)])
                .collect(),
        });
    }
}

/// Counts the observed offsets in `from..to`.
fn known(log: &Log<'_>, from: u64, to: u64) -> u64 {
    let before = |end: u64| log.offsets.partition_point(|offset| *offset < end) as u64;
    before(to) - before(from)
}

pub(super) fn final_read_witness(log: &Log<'_>, last: &FinalRead) -> crate::finding::Witness {
    debug_assert!(last.end != NO_OFFSET, "bounds are numbers of the file");
    let description = format!("has read from offset {} up to {}", last.start, last.end);
    log.history.witness(last.operation, &description)
}
