//! `lost-write`: an acknowledged record must have been read if any later offset was read.

use crate::{
    finding::{Finding, Findings, RuleId},
    log::{Entry, Log},
};

pub(super) fn check(log: &Log<'_>, findings: &mut Findings) {
    let settings = log.history.topics.settings(log.partition);
    if settings.compacted {
        return; // Compaction may legitimately remove unread records.
    }
    let Some(furthest) = furthest_read(log) else {
        return;
    };
    let deleted_below = if settings.trimmed {
        let Some(start) = super::final_read::start(log) else {
            return; // Without a final read, the range deleted by retention is unknown.
        };
        start
    } else {
        0
    };
    let history = log.history;
    for group in log.values() {
        let Some(send) = group.writer.filter(|send| log.must_exist(*send)) else {
            continue;
        };
        let Some(last) = group.entries.last().map(|entry| log.entry(*entry)) else {
            continue;
        };
        let read = group
            .entries
            .iter()
            .any(|entry| log.is_ok_read(log.entry(*entry)));
        if read || last.offset > furthest.offset || last.offset < deleted_below {
            continue;
        }
        findings.anomaly(RuleId::LostWrite, log.label(), || Finding {
            summary: format!(
                "{} at offset {} was never read, offset {} was",
                history.value_name(group.value),
                last.offset,
                furthest.offset
            ),
            witness: vec![
                history.send_witness(send),
                history.entry_witness(last),
                history.entry_witness(furthest),
            ],
        });
    }
}

/// Returns the highest-offset entry among the values that were read, counting each value at its
/// first offset.
fn furthest_read<'l>(log: &'l Log<'_>) -> Option<&'l Entry> {
    let mut furthest: Option<&Entry> = None;
    for group in log.values() {
        let mut entries = group.entries.iter().map(|entry| log.entry(*entry));
        let Some(first) = entries.clone().next() else {
            continue;
        };
        let Some(read) = entries.find(|entry| log.is_ok_read(entry)) else {
            continue;
        };
        if furthest.is_none_or(|furthest| first.offset > furthest.offset) {
            // For a duplicated value, use its first offset.
            furthest = Some(if read.offset == first.offset {
                read
            } else {
                first
            });
        }
    }
    furthest
}
