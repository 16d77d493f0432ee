//! Explains the findings from the recording: what led to each, and what would prevent it. Pure.
//!
//! # Invariant
//! An explanation never changes a verdict.

mod advice;
mod context;
mod restore;
mod story;
#[cfg(test)]
mod tests;
mod timeline;

use std::collections::BTreeSet;

use ottla_client::TopicPartition;

use self::timeline::Timeline;
use crate::{
    audit::hash,
    diagnosis::log::Logs,
    finding::{Finding, FindingKind, FollowedRecord, Severity},
    history::History,
    judge::Writers,
    outcome::Outcome,
    output::split_words,
    recording::{CheckRun, Injected, Recording},
};

/// A node's fault has affected the clients if one of them made no progress for this long.
const STALL_MS_MIN: u64 = 1_000;

/// Adds advice to the findings, its story (the steps that led to it) to each failure, and the
/// report's timeline to the outcome.
pub(crate) fn explain(recording: &Recording, outcome: &mut Outcome) {
    let writers = Writers {
        history: &recording.history,
        logs: &recording.logs,
    };
    let has_stalled = |index: &usize| {
        let mut clients = outcome.clients.iter();
        clients.any(|client| client.stalls_ms[*index] >= Some(STALL_MS_MIN))
    };
    let stalling = (0..recording.faults.len()).filter(has_stalled).collect();
    let timeline = Timeline::new(writers, &recording.faults, stalling);
    for finding in &mut outcome.findings {
        let check = recording.check.as_ref();
        let check = check.filter(|_| finding.kind == FindingKind::CheckFailed);
        let partition = check.and_then(|check| find_mentioned(check, finding));
        if finding.severity > Severity::Note {
            story::tell(&timeline, finding, partition.as_ref());
            let is_stuck = matches!(finding.kind, FindingKind::Stuck | FindingKind::Behind);
            let diagnosis = recording.stuck_groups.first().filter(|_| is_stuck).cloned();
            let advice = finding.advice.take().or(diagnosis);
            finding.advice = advice.or(advice::advise(&timeline, finding));
        }
        if finding.severity < Severity::Failure {
            finding.story.clear();
        }
    }
    let focus_ms = outcome.main_finding().map(|finding| finding.at_ms);
    outcome.events = timeline.sample(focus_ms, outcome.duration_ms);
}

/// Adds the story and the advice to a finding that is not certain yet, while the run goes on.
pub(crate) fn explain_suspicion(history: &History, faults: &[Injected], finding: &mut Finding) {
    let logs = &Logs::new();
    let timeline = Timeline::new(Writers { history, logs }, faults, BTreeSet::new());
    story::tell(&timeline, finding, None);
    finding.advice = advice::advise(&timeline, finding);
}

/// Looks for an input's id, and else for its key, among the words that a failed check has printed.
/// Adds a record whose id it finds to `finding`, and returns the partition of a key. Plain numbers
/// are ignored, because they are more often counts than ids.
fn find_mentioned(check: &CheckRun, finding: &mut Finding) -> Option<TopicPartition> {
    let words = check.output.iter().flat_map(|line| split_words(line));
    let words =
        Vec::from_iter(words.filter(|word| !word.is_empty() && word.parse::<i64>().is_err()));
    let inputs = &check.inputs;
    let named = words
        .iter()
        .filter_map(|word| inputs.only(hash(word.as_bytes())));
    finding.affected = named.clone().map(|record| record.place.clone()).collect();
    if let Some(record) = named.min_by_key(|record| record.timestamp) {
        finding.description += &format!(" It names the record {record}.");
        finding.records.push(FollowedRecord {
            name: record.name.clone(),
            input: record.place.clone(),
            outputs: Vec::new(),
            next_output: None,
        });
        return None;
    }
    let (key, record) = words.iter().find_map(|word| {
        let key = Some(hash(word.as_bytes()));
        let mut records = inputs.records().iter();
        Some((word, records.find(|record| record.key == key)?))
    })?;
    let partition = &record.place.partition;
    finding.description += &format!(" It names the key `{key}` of {partition}.");
    Some(partition.clone())
}
