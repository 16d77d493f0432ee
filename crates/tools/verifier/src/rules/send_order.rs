//! `reordered-within-send`, `reordered-sends`: a producer's records appear in the log in send
//! order, within one send and across sends.
//!
//! A non-idempotent producer's retries may be reordered. That is reported, but is not an anomaly.

use std::collections::HashMap;

use crate::{
    finding::{Finding, Findings, RuleId, Severity},
    log::Log,
};

use super::offsets::is_idempotent;

pub(super) fn check(log: &Log<'_>, findings: &mut Findings) {
    let history = log.history;
    let mut sent: Vec<(u32, u64)> = log
        .values()
        .filter_map(|group| Some((group.writer?, log.entry(*group.entries.first()?).offset)))
        .collect();
    sent.sort_unstable(); // Send indexes follow invocation order.
    let mut latest: HashMap<u32, (u32, u64)> = HashMap::new();
    for (send, offset) in sent {
        let operation = history.sends[send as usize].operation;
        let process = history.operation(operation).process;
        let Some((earlier, before)) = latest.insert(process, (send, offset)) else {
            continue;
        };
        if offset >= before {
            continue;
        }
        let rule = if history.sends[earlier as usize].operation == operation {
            RuleId::ReorderedWithinSend
        } else {
            RuleId::ReorderedSends
        };
        let kept_in_order = is_idempotent(history, earlier) && is_idempotent(history, send);
        let severity = if kept_in_order {
            Severity::Anomaly
        } else {
            Severity::Report
        };
        findings.add(severity, rule, log.label(), || Finding {
            summary: format!(
                "{} was sent after {} but precedes it, at offset {offset} and not after {before}",
                history.value_name(history.sends[send as usize].value),
                history.value_name(history.sends[earlier as usize].value),
            ),
            witness: vec![
                history.invocation_witness(earlier),
                history.invocation_witness(send),
                offset_witness(log, earlier, before),
                offset_witness(log, send, offset),
            ],
        });
    }
}

/// Returns the history line that shows a sent record at the given offset.
fn offset_witness(log: &Log<'_>, send: u32, offset: u64) -> crate::finding::Witness {
    let value = log.history.sends[send as usize].value;
    let first = log
        .entries
        .partition_point(|entry| (entry.offset, entry.value) < (offset, value));
    match log.entries.get(first) {
        Some(entry) => log.history.entry_witness(entry),
        None => log.history.send_witness(send),
    }
}
