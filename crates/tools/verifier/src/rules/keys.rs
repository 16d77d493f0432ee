//! Rules for compacted topics. `latest-value-lost`: the final read has the latest value of every
//! key. `deleted-key-came-back`: the final read has no live value for a deleted key.

use std::collections::BTreeMap;

use super::final_read::{final_read_witness, is_part, last_final_read};
use crate::{
    finding::{Finding, Findings, RuleId},
    history::{Outcome, Send},
    log::{Entry, Log},
};

/// The observed records of one key in a compacted partition.
#[derive(Default)]
struct Key<'l> {
    /// The key's records whose offsets are known from an acknowledgement or read, sorted by offset.
    placed: Vec<(&'l Entry, &'l Send)>,
    /// Whether a record with this key may be in the log at an unknown offset, possibly superseding
    /// all others.
    has_unplaced: bool,
}

fn keys<'l>(log: &'l Log<'_>) -> BTreeMap<u32, Key<'l>> {
    let mut keys: BTreeMap<u32, Key<'l>> = BTreeMap::new();
    for group in log.values() {
        let Some(send) = group.writer.map(|send| &log.history.sends[send as usize]) else {
            continue;
        };
        let Some(key) = send.key.map(|key| keys.entry(key).or_default()) else {
            continue;
        };
        key.placed
            .extend(group.entries.iter().map(|entry| (log.entry(*entry), send)));
        key.has_unplaced |= group.entries.is_empty()
            && log.history.operation(send.operation).outcome != Outcome::Fail;
    }
    for key in keys.values_mut() {
        key.placed.sort_by_key(|(entry, _)| entry.offset);
    }
    keys
}

/// Returns the sorted offsets that compaction cannot have removed.
pub(super) fn surviving_offsets(log: &Log<'_>) -> Vec<u64> {
    let latest = keys(log)
        .into_values()
        .filter(|key| !key.has_unplaced)
        .filter_map(|mut key| key.placed.pop());
    let mut offsets: Vec<u64> = latest
        .filter(|(_, send)| !send.is_tombstone)
        .map(|(entry, _)| entry.offset)
        .collect();
    offsets.sort_unstable();
    offsets.dedup();
    offsets
}

pub(super) fn check(log: &Log<'_>, findings: &mut Findings) {
    let history = log.history;
    let settings = log.history.topics.settings(log.partition);
    let Some(last) = last_final_read(log).filter(|_| settings.compacted) else {
        return;
    };
    let began = history.operation(last.operation).invoked_at;
    for (name, key) in keys(log) {
        let Some((newest, _)) = key.placed.last() else {
            continue;
        };
        // The final read need not contain a record that was first observed after that read started.
        let known_before = key.placed.iter().find(|(entry, send)| {
            let operation = log
                .read(entry)
                .map_or(send.operation, |read| read.operation);
            entry.offset == newest.offset && history.operation(operation).completed_at < began
        });
        let Some((latest, send)) = known_before else {
            continue;
        };
        let read = key.placed.iter().rfind(|(entry, _)| {
            log.read(entry)
                .is_some_and(|read| is_part(log, &last, read))
        });
        let name = history.texts.get(name);
        let offset = latest.offset;
        if send.is_tombstone {
            if let Some((old, _)) = read.filter(|(_, send)| !send.is_tombstone) {
                findings.anomaly(RuleId::DeletedKeyCameBack, log.label(), || Finding {
                    summary: format!(
                        "key {name:?} was deleted at offset {offset}, and the final read leaves \
                         it at {}",
                        history.value_name(old.value)
                    ),
                    witness: vec![history.entry_witness(latest), history.entry_witness(old)],
                });
            }
            continue;
        }
        let may_be_gone = key.has_unplaced || (settings.trimmed && offset < last.start);
        if !may_be_gone && read.is_none_or(|(entry, _)| entry.offset < offset) {
            findings.anomaly(RuleId::LatestValueLost, log.label(), || Finding {
                summary: format!(
                    "{} is the latest value of key {name:?}, and the final read lacks it",
                    history.value_name(latest.value)
                ),
                witness: vec![
                    history.entry_witness(latest),
                    final_read_witness(log, &last),
                ],
            });
        }
    }
}
