//! K-3: what must be there is read by whoever reads past it.

use crate::{
    finding::{Finding, Findings, RuleId},
    log::{Entry, Log},
};

pub(super) fn check(log: &Log<'_>, findings: &mut Findings) {
    let settings = log.history.topics.settings(log.partition);
    if settings.compacted {
        return; // A later record of the same key may have taken its place.
    }
    let Some(furthest) = furthest_read(log) else {
        return;
    };
    let gone_below = if settings.trimmed {
        let Some(start) = super::final_read::start(log) else {
            return; // Nobody knows what was deleted before somebody read it.
        };
        start
    } else {
        0
    };
    let history = log.history;
    for group in log.values() {
        let Some(send) = group.writer.filter(|send| log.must(*send)) else {
            continue;
        };
        let Some(last) = group.entries.last().map(|entry| log.entry(*entry)) else {
            continue;
        };
        let read = group
            .entries
            .iter()
            .any(|entry| log.is_ok_read(log.entry(*entry)));
        if read || last.offset > furthest.offset || last.offset < gone_below {
            continue;
        }
        findings.anomaly(RuleId::K3, log.label(), || Finding {
            summary: format!(
                "{} at offset {} was never read, offset {} was",
                history.value_name(group.value),
                last.offset,
                furthest.offset
            ),
            witness: vec![
                history.send_said(send),
                history.entry_said(last),
                history.entry_said(furthest),
            ],
        });
    }
}

/// The read that is furthest in the log, each value counted where it stands first.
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
            // Where the value stands twice, its first offset is what counts.
            furthest = Some(if read.offset == first.offset {
                read
            } else {
                first
            });
        }
    }
    furthest
}
