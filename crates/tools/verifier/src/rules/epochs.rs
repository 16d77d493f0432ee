//! `leader-epochs-out-of-order`: leader epochs never decrease with offsets, and each offset has
//! exactly one epoch.

use crate::{
    finding::{Finding, Findings, RuleId},
    history::NO_EPOCH,
    log::{Entry, Log, Source},
};

pub(super) fn check(log: &Log<'_>, findings: &mut Findings) {
    let history = log.history;
    let mut highest: Option<&Entry> = None;
    // Check only reads: a poll reports the epoch of the stored batch, whereas a send reports the
    // epoch of the leader that responded.
    let read = |entry: &&Entry| matches!(entry.source, Source::Read(_));
    for entry in log
        .entries
        .iter()
        .filter(read)
        .filter(|entry| entry.epoch != NO_EPOCH)
    {
        let Some(before) = highest else {
            highest = Some(entry);
            continue;
        };
        let wrong = entry.epoch < before.epoch
            || (entry.offset == before.offset && entry.epoch != before.epoch);
        if wrong {
            findings.anomaly(RuleId::LeaderEpochsOutOfOrder, log.label(), || Finding {
                summary: format!(
                    "offset {} is of epoch {}, offset {} of epoch {}",
                    before.offset, before.epoch, entry.offset, entry.epoch
                ),
                witness: vec![history.entry_witness(before), history.entry_witness(entry)],
            });
        }
        if entry.epoch >= before.epoch {
            highest = Some(entry);
        }
    }
}
