//! Selects a finding's story: the few steps of the history that led to it.

use std::{collections::BTreeSet, ops::RangeInclusive};

use super::timeline::{Routine, Timeline, transaction};
use crate::{
    clock::RunMs,
    finding::{Finding, FindingKind, FollowedRecord, Step},
    history::EventKind,
};

/// The maximum length of a story, so that a finding fits on one screen.
const STEPS_MAX: usize = 12;
/// A story shows at most this many deliveries of a record, and this many writes of its outputs.
const REPEATS_MAX: usize = 2;
/// A fault can affect requests that were sent up to this long before it began.
const LEAD_MS: u64 = 500;
/// If a run had more faults than this, a finding of the final checks gets no story, because it is
/// unknown which fault caused it.
const SUSPECTS_MAX: usize = 2;
/// The kinds of steps that are added to a story as context, the most informative first.
const CONTEXT: [EventKind; 9] = [
    EventKind::Fault,
    EventKind::TransactionAbort,
    EventKind::Exit,
    EventKind::Position,
    EventKind::Error,
    EventKind::Leave,
    EventKind::Assignment,
    EventKind::Sigterm,
    EventKind::Removal,
];

/// Sets the story of a finding, and moves its time from when it was noticed to when it happened.
pub(super) fn tell(timeline: &Timeline<'_>, finding: &mut Finding) {
    let mut steps = match &finding.records[..] {
        [record] => follow(timeline, record, "the record"),
        [older, newer] => {
            // Insert the newer record's steps between the older record's fetches and writes. The
            // later sort is stable, so this order decides among steps in the same millisecond.
            let mut steps = follow(timeline, older, "the older record");
            let writes = steps.partition_point(|step| step.kind != EventKind::Write);
            steps.splice(writes..writes, follow(timeline, newer, "the newer record"));
            steps.retain(|step| step.kind != EventKind::OffsetCommit);
            steps
        }
        _ => Vec::new(),
    };
    let period = if steps.is_empty() {
        around_fault(timeline, finding, &mut steps)
    } else {
        around_record(timeline, finding, &steps)
    };
    if let Some(period) = period {
        add_context(timeline, finding, &period, &mut steps);
    }
    steps.sort_by_key(|step| step.at_ms);
    steps.dedup_by(|later, earlier| later.at_ms == earlier.at_ms && later.text == earlier.text);
    finding.story = steps;
}

/// Returns the steps of one input record: its deliveries, the first commit past it after each
/// delivery, and the writes of its outputs.
fn follow(timeline: &Timeline<'_>, record: &FollowedRecord, name: &str) -> Vec<Step> {
    let history = timeline.history;
    let input = &record.input;
    let mut steps = Vec::new();
    for delivery in history.deliveries_of(input).take(REPEATS_MAX) {
        let again = if steps.is_empty() { "" } else { " again" };
        let text = format!("fetches {name}{again}");
        steps.push(timeline.step(delivery.at_ms, delivery.client, EventKind::Delivery, &text));
        if let Some(commit) = history.commit_past(input, delivery.at_ms) {
            let mut step = timeline.describe(Routine::Commit(&input.partition, commit));
            step.text += &format!(", which is past {name}");
            steps.push(step);
        }
    }
    if steps.is_empty()
        && let Some(traffic) = history.partitions.get(&input.partition)
    {
        let before = traffic
            .deliveries
            .iter()
            .rfind(|got| got.offsets.end <= input.offset);
        let after = traffic
            .deliveries
            .iter()
            .find(|got| got.offsets.start > input.offset);
        let neighbours = before.into_iter().chain(after);
        steps.extend(
            neighbours.map(|got| timeline.describe(Routine::Delivery(&input.partition, got))),
        );
    }
    for output in record.outputs.iter().take(REPEATS_MAX) {
        if let Some(sent) = history.write_of(output) {
            let text = format!(
                "writes {name} to {output}{}",
                transaction(sent.is_transactional)
            );
            steps.push(timeline.step(sent.sent_ms, sent.client, EventKind::Write, &text));
        }
    }
    steps
}

/// Returns the period that a record's steps cover. If the record may be lost, the period extends to
/// the end of the next fault, which may have hit while the record was in a buffer.
fn around_record(
    timeline: &Timeline<'_>,
    finding: &mut Finding,
    steps: &[Step],
) -> Option<RangeInclusive<RunMs>> {
    let first = steps.iter().min_by_key(|step| step.at_ms)?;
    let mut last_ms = steps.iter().map(|step| step.at_ms).max()?;
    let handling = steps
        .iter()
        .filter(|step| step.kind != EventKind::OffsetCommit);
    finding.at_ms = handling.map(|step| step.at_ms).max()?;
    let next_fault = timeline
        .faults
        .iter()
        .find(|fault| fault.recovered_ms.unwrap_or(fault.end_ms) >= first.at_ms);
    if matches!(
        finding.kind,
        FindingKind::Missing | FindingKind::CheckFailed
    ) {
        last_ms = last_ms.max(next_fault.map_or(RunMs::MAX, |fault| fault.end_ms));
    }
    Some(next_fault.map_or(first.at_ms, |fault| fault.start_ms.min(first.at_ms))..=last_ms)
}

/// Returns the period from the preceding fault until the finding, and adds the application's last
/// fetches, writes and commits to `steps`.
fn around_fault(
    timeline: &Timeline<'_>,
    finding: &mut Finding,
    steps: &mut Vec<Step>,
) -> Option<RangeInclusive<RunMs>> {
    let noticed_ms = finding.at_ms;
    match finding.kind {
        FindingKind::Stuck | FindingKind::Behind => {
            for mut step in timeline.last_routine_steps(noticed_ms) {
                finding.at_ms = finding.at_ms.min(step.at_ms);
                step.text += ", and none after that";
                steps.push(step);
            }
        }
        FindingKind::CheckFailed
        | FindingKind::Missing
        | FindingKind::Repeated
        | FindingKind::Changed => {
            if timeline.faults.len() > SUSPECTS_MAX {
                return None;
            }
            finding.at_ms = timeline
                .faults
                .first()
                .map_or(noticed_ms, |fault| fault.start_ms);
            steps.extend(timeline.last_routine_steps(finding.at_ms));
        }
        _ => {}
    }
    let fault = timeline
        .faults
        .iter()
        .rfind(|fault| fault.start_ms <= finding.at_ms + LEAD_MS);
    let start_ms = fault.map_or(0, |fault| fault.start_ms.saturating_sub(LEAD_MS));
    Some(start_ms..=noticed_ms + LEAD_MS)
}

/// Adds notable steps from the period to the story. Of several steps whose texts differ only in
/// numbers, only the first is added.
fn add_context(
    timeline: &Timeline<'_>,
    finding: &Finding,
    period: &RangeInclusive<RunMs>,
    steps: &mut Vec<Step>,
) {
    let partition = finding
        .records
        .first()
        .map(|record| format!(" {}", record.input.partition));
    let is_relevant = |step: &Step| match (step.kind, &partition) {
        (EventKind::Position, Some(partition)) => step.text.ends_with(partition),
        (EventKind::Assignment, Some(_)) => false,
        _ => true,
    };
    let mut shapes = BTreeSet::new();
    for kind in CONTEXT {
        let candidates = timeline.notable.iter().filter(|step| {
            step.kind == kind
                && period.contains(&step.at_ms)
                && is_relevant(step)
                && shapes.insert((&step.lane, step.text.replace(char::is_numeric, "")))
        });
        let free = STEPS_MAX.saturating_sub(steps.len()).min(STEPS_MAX / 4);
        steps.extend(candidates.take(free).cloned());
    }
}
