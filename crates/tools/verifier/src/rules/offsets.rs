//! `inconsistent-offset`: each offset holds one value. `duplicate-record`: each value has one
//! offset. `acked-at-other-offset`: a value is read at its acknowledged offset.

use crate::{
    finding::{Finding, Findings, RuleId, Severity},
    history::{History, NO_OFFSET},
    log::{Log, ValueGroup},
};

pub(super) fn check(log: &Log<'_>, findings: &mut Findings) {
    inconsistent(log, findings);
    for group in log.values() {
        duplicate(log, group, findings);
        check_acked_offset(log, group, findings);
    }
}

fn inconsistent(log: &Log<'_>, findings: &mut Findings) {
    let history = log.history;
    for entries in log.entries.chunk_by(|a, b| a.offset == b.offset) {
        let mut values = entries.chunk_by(|a, b| a.value == b.value);
        let Some(first) = values.next().and_then(<[_]>::first) else {
            continue;
        };
        let others: Vec<_> = values.filter_map(<[_]>::first).collect();
        let Some(other) = others.first() else {
            continue;
        };
        findings.anomaly(RuleId::InconsistentOffset, log.label(), || Finding {
            summary: format!(
                "offset {} holds {} and {}",
                first.offset,
                history.value_name(first.value),
                history.value_name(other.value)
            ),
            witness: vec![history.entry_witness(first), history.entry_witness(other)],
        });
    }
}

/// Checks for a value that appears at several offsets. A duplicate from a non-idempotent producer
/// is reported, but is not an anomaly.
fn duplicate(log: &Log<'_>, group: ValueGroup<'_>, findings: &mut Findings) {
    let history = log.history;
    let (Some(first), Some(last)) = (group.entries.first(), group.entries.last()) else {
        return;
    };
    let first = log.entry(*first);
    let last = log.entry(*last);
    if first.offset == last.offset {
        return;
    }
    let severity = match group.writer {
        Some(send) if !is_idempotent(history, send) => Severity::Report,
        Some(_) | None => Severity::Anomaly,
    };
    findings.add(severity, RuleId::DuplicateRecord, log.label(), || Finding {
        summary: format!(
            "{} appears at offsets {} and {}",
            history.value_name(group.value),
            first.offset,
            last.offset
        ),
        witness: vec![history.entry_witness(first), history.entry_witness(last)],
    });
}

fn check_acked_offset(log: &Log<'_>, group: ValueGroup<'_>, findings: &mut Findings) {
    let history = log.history;
    let Some(send) = group.writer else { return };
    let reported = &history.sends[send as usize];
    if reported.offset == NO_OFFSET || !history.is_ok(reported.operation) {
        return;
    }
    let mut reads = group.entries.iter().map(|entry| log.entry(*entry));
    let mut reads = reads
        .by_ref()
        .filter(|entry| log.read(entry).is_some())
        .peekable();
    let Some(first) = reads.peek().copied() else {
        return;
    };
    if reads.any(|entry| entry.offset == reported.offset) {
        return;
    }
    findings.anomaly(RuleId::AckedAtOtherOffset, log.label(), || Finding {
        summary: format!(
            "{} was acknowledged at offset {} and is read at offset {}",
            history.value_name(group.value),
            reported.offset,
            first.offset
        ),
        witness: vec![history.send_witness(send), history.entry_witness(first)],
    });
}

pub(super) fn is_idempotent(history: &History, send: u32) -> bool {
    let operation = history.sends[send as usize].operation;
    history.operation(operation).idempotent
}
