//! Checks that a run had enough operations and faults for the absence of anomalies to be
//! meaningful.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::{
    finding::Findings,
    format::{Op, Phase},
    history::{History, NEVER, NO_PARTITION, Outcome},
};

/// The minimum percentage of operations that must succeed.
const OK_PERCENT: u64 = 60;
/// The minimum number of operations that must be in flight during a fault.
const IN_FAULTS: u64 = 100;

/// Coverage statistics of a test run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Evidence {
    /// The total number of client operations.
    pub operations: u64,
    /// The number of operations that succeeded.
    pub ok: u64,
    /// The number of operations that were in flight during a fault.
    pub in_faults: u64,
    /// The number of records sent.
    pub sends: u64,
    /// The number of records read, counting repeated reads.
    pub reads: u64,
    /// The names of the faults that a probe confirmed to be in effect.
    pub faults_seen: BTreeSet<String>,
}

/// Computes the coverage statistics and records each reason why the run is inconclusive.
pub(crate) fn check_coverage(history: &History, findings: &mut Findings) -> Evidence {
    let evidence = count(history);
    let unproven = &mut findings.unproven;
    for fault in &history.header.faults {
        if !evidence.faults_seen.contains(fault) {
            unproven.push(format!(
                "fault {fault:?} was planned and never seen in force"
            ));
        }
    }
    if evidence.operations == 0 {
        unproven.push(String::from("the history has no operations"));
    } else if evidence.ok * 100 < evidence.operations * OK_PERCENT {
        unproven.push(format!(
            "{} of {} operations are ok, less than {OK_PERCENT} %",
            evidence.ok, evidence.operations
        ));
    }
    if !history.header.faults.is_empty() && evidence.in_faults < IN_FAULTS {
        unproven.push(format!(
            "{} operations were in flight during faults, fewer than {IN_FAULTS}",
            evidence.in_faults
        ));
    }
    for event in &history.header.wanted {
        if !history.events.contains_key(event) {
            unproven.push(format!("event {event} was wanted and did not happen"));
        }
    }
    let missing = without_final_read(history);
    if let Some(first) = missing.first() {
        unproven.push(format!(
            "{} partitions were written and never read to their end afterwards, {} first",
            missing.len(),
            history.topics.label(*first)
        ));
    }
    evidence
}

fn count(history: &History) -> Evidence {
    let windows = windows(history);
    let mut evidence = Evidence {
        sends: history.sends.len() as u64,
        reads: history.reads.len() as u64,
        ..Evidence::default()
    };
    for operation in &history.operations {
        evidence.operations += 1;
        evidence.ok += u64::from(operation.outcome == Outcome::Ok);
        // Find the first fault interval that ends after the operation started.
        let window = windows.partition_point(|(_, stop)| *stop <= operation.invoked_at);
        let meets = windows
            .get(window)
            .is_some_and(|(start, _)| *start < operation.completed_at);
        evidence.in_faults += u64::from(meets);
    }
    for mark in &history.faults {
        if mark.phase != Phase::Stop && mark.in_force == Some(true) {
            let name = history.texts.get(mark.fault);
            evidence.faults_seen.insert(name.to_owned());
        }
    }
    evidence
}

/// Returns the sorted, disjoint time intervals during which any fault was active.
fn windows(history: &History) -> Vec<(u64, u64)> {
    let mut marks: Vec<_> = history.faults.iter().collect();
    marks.sort_by_key(|mark| mark.time);
    let mut open = BTreeSet::new();
    let mut windows = Vec::new();
    let mut since = 0;
    for mark in marks {
        let was_open = !open.is_empty();
        match mark.phase {
            Phase::Start => {
                open.insert((mark.fault, mark.target));
            }
            Phase::Stop => {
                open.remove(&(mark.fault, mark.target));
            }
            Phase::Probe => {}
        }
        if !was_open && !open.is_empty() {
            since = mark.time;
        } else if was_open && open.is_empty() {
            windows.push((since, mark.time));
        }
    }
    if !open.is_empty() {
        windows.push((since, NEVER));
    }
    windows
}

/// Returns the partitions that have acknowledged records but no final read.
fn without_final_read(history: &History) -> Vec<u32> {
    let mut written: BTreeSet<u32> = BTreeSet::new();
    for send in &history.sends {
        let operation = history.operation(send.operation);
        if send.partition != NO_PARTITION
            && operation.op == Op::Send
            && operation.outcome == Outcome::Ok
        {
            written.insert(send.partition);
        }
    }
    for read in &history.final_reads {
        written.remove(&read.partition);
    }
    written.into_iter().collect()
}
