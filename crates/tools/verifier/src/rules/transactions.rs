//! Transaction isolation and atomicity: `read-own-write` and `read-before-commit` (reads before the
//! commit), `interleaved-transaction` (interleaved writes), `write-cycle` and `read-cycle` (Adya's
//! dependency cycles G0 and G1c) and `torn-transaction` (torn transactions).
//!
//! Kafka lets the writes of concurrent transactions interleave. So `interleaved-transaction`, and
//! any cycle that needs a write-write dependency, is reported but is not an anomaly (guarantee
//! `atomic-transactions`).

mod graph;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use self::graph::{Edge, cycles};
use super::{
    ObservedOffsets,
    final_read::{is_part, last_final_read},
};
use crate::{
    finding::{Finding, Findings, RuleId, Severity, Witness},
    history::{History, Read},
    log::{Entry, Log},
};

/// The maximum number of dependencies shown for one cycle.
const SHOWN_EDGES_MAX: usize = 8;

/// Observations from all partitions, by transaction index.
#[derive(Default)]
struct Observed {
    /// The write-write dependencies, each with a send of the earlier transaction and a log entry of
    /// the later transaction as evidence.
    write_write: BTreeMap<Edge, (u32, Entry)>,
    /// Write-read dependencies, each with the send and the read.
    write_read: BTreeMap<Edge, (u32, Entry)>,
    /// For each transaction of which a consumer has read something, one such record.
    visible: HashMap<u32, Entry>,
    /// For each transaction of which the final read lacks something, one such send.
    missing: BTreeMap<u32, u32>,
}

pub(super) fn check(history: &History, _: &ObservedOffsets, findings: &mut Findings) {
    let mut observed = Observed::default();
    for partition in 0..history.topics.partitions() {
        let mut sends = history.writers(partition).iter();
        if sends.any(|send| writer_of(history, *send).is_some()) {
            let log = Log::new(history, partition);
            observed.add_reads(&log, findings);
            observed.add_write_order(&log, findings);
        }
    }
    observed.check_torn(history, findings);
    observed.check_cycles(history, findings);
}

impl Observed {
    fn add_reads(&mut self, log: &Log<'_>, findings: &mut Findings) {
        let history = log.history;
        let settings = log.history.topics.settings(log.partition);
        let last = last_final_read(log).filter(|_| !settings.compacted && !settings.trimmed);
        for group in log.values() {
            let Some(send) = group.writer else { continue };
            let Some(writer) = writer_of(history, send) else {
                continue;
            };
            let mut is_missing = last.is_some();
            for entry in group.entries.iter().map(|entry| log.entry(*entry)) {
                let Some(read) = log.read(entry) else {
                    continue;
                };
                is_missing &= !last.is_some_and(|last| is_part(log, &last, read));
                self.visible.entry(writer).or_insert(*entry);
                check_read_time(log, writer, read, findings);
                match history.transaction_of.get(&read.operation) {
                    Some(reader) if *reader == writer => {
                        findings.anomaly(RuleId::ReadOwnWrite, log.label(), || Finding {
                            summary: format!(
                                "{} was read by the transaction that sent it",
                                history.value_name(read.value)
                            ),
                            witness: vec![history.send_witness(send), history.read_witness(read)],
                        });
                    }
                    Some(reader) => {
                        self.write_read.insert((writer, *reader), (send, *entry));
                    }
                    None => {}
                }
            }
            if is_missing {
                self.missing.entry(writer).or_insert(send);
            }
        }
    }

    fn add_write_order(&mut self, log: &Log<'_>, findings: &mut Findings) {
        let history = log.history;
        let placed = log.values().filter_map(|group| {
            let send = group.writer?;
            let entry = *group.entries.first()?;
            Some((log.entry(entry), send, writer_of(history, send)?))
        });
        let mut placed: Vec<_> = placed.collect();
        placed.sort_by_key(|(entry, ..)| entry.offset);
        let mut latest = HashMap::new();
        let mut previous = None;
        for (entry, send, writer) in placed {
            if let Some((other, other_send)) = previous.replace((writer, send))
                && other != writer
            {
                self.write_write
                    .insert((other, writer), (other_send, *entry));
            }
            if let Some(before) = latest.insert(writer, entry)
                && super::count_between(&log.offsets, before.offset, entry.offset) > 0
            {
                findings.add(
                    Severity::Report,
                    RuleId::InterleavedTransaction,
                    log.label(),
                    || Finding {
                        summary: format!(
                            "other records lie between offsets {} and {} of one transaction",
                            before.offset, entry.offset
                        ),
                        witness: vec![history.entry_witness(before), history.entry_witness(entry)],
                    },
                );
            }
        }
    }

    fn check_torn(&self, history: &History, findings: &mut Findings) {
        for (transaction, send) in &self.missing {
            let Some(visible) = self.visible.get(transaction) else {
                continue;
            };
            let missing = &history.sends[*send as usize];
            let transaction = &history.transactions[*transaction as usize];
            let begin = || Witness {
                line: transaction.line,
                says: format!(
                    "{} begins a transaction",
                    history.processes.get(transaction.process)
                ),
            };
            findings.anomaly(
                RuleId::TornTransaction,
                history.topics.label(missing.partition),
                || Finding {
                    summary: format!(
                        "{} was read, and the final read lacks {} of the same transaction",
                        history.value_name(visible.value),
                        history.value_name(missing.value)
                    ),
                    witness: vec![
                        begin(),
                        history.entry_witness(visible),
                        history.send_witness(*send),
                    ],
                },
            );
        }
    }

    fn check_cycles(&self, history: &History, findings: &mut Findings) {
        let mut all = self.write_write.clone();
        all.extend(&self.write_read);
        let mut report =
            |severity, rule, kind: &str, cycle: &[Edge], edges: &BTreeMap<Edge, (u32, Entry)>| {
                let members: BTreeSet<u32> = cycle.iter().map(|(from, _)| *from).collect();
                let shown = cycle.iter().take(SHOWN_EDGES_MAX).map(|edge| &edges[edge]);
                let shown = shown.flat_map(|(send, entry)| {
                    [history.send_witness(*send), history.entry_witness(entry)]
                });
                findings.add(severity, rule, "transactions", || Finding {
                    summary: format!(
                        "{} transactions form a cycle of {kind} dependencies",
                        members.len()
                    ),
                    witness: shown.collect(),
                });
            };
        for cycle in cycles(&self.write_write) {
            report(
                Severity::Report,
                RuleId::WriteCycle,
                "write-write",
                &cycle,
                &self.write_write,
            );
        }
        let mut reported = BTreeSet::new();
        for cycle in cycles(&self.write_read) {
            report(
                Severity::Anomaly,
                RuleId::ReadCycle,
                "write-read",
                &cycle,
                &self.write_read,
            );
            reported.extend(cycle);
        }
        for cycle in cycles(&all) {
            let is_new_read = |edge| self.write_read.contains_key(edge) && !reported.contains(edge);
            if cycle.iter().any(is_new_read) {
                report(
                    Severity::Report,
                    RuleId::ReadCycle,
                    "write-read and write-write",
                    &cycle,
                    &all,
                );
            }
        }
    }
}

/// Checks `read-before-commit`. A read from a transaction that never requested a commit violates
/// `aborted-or-phantom-read` instead.
fn check_read_time(log: &Log<'_>, writer: u32, read: &Read, findings: &mut Findings) {
    let history = log.history;
    let Some(commit) = history.transactions[writer as usize].commit else {
        return;
    };
    if history.operation(read.operation).completed_at >= history.operation(commit).invoked_at {
        return;
    }
    findings.anomaly(RuleId::ReadBeforeCommit, log.label(), || Finding {
        summary: format!(
            "{} was read before its commit was requested",
            history.value_name(read.value)
        ),
        witness: vec![
            history.read_witness(read),
            Witness {
                line: history.operation(commit).invoked_line,
                says: format!("{} begins to commit", history.process_of(commit)),
            },
        ],
    });
}

/// Returns the transaction that a sent record belongs to.
fn writer_of(history: &History, send: u32) -> Option<u32> {
    let operation = history.sends[send as usize].operation;
    history.transaction_of.get(&operation).copied()
}
