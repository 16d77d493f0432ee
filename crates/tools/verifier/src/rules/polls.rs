//! `skip-within-poll`, `rewind-within-poll`, `skip-between-polls`, `rewind-between-polls`: a
//! consumer neither skips nor repeats records, within a poll or between polls. `offset-gap`:
//! consecutive reads have no offset gap.
//!
//! A subscribed consumer may not observe every rebalance, so a skip or rewind between its polls is
//! reported, but is not an anomaly. A failed poll may have moved the consumer's position, so the
//! next poll is not compared with earlier polls.

use std::collections::HashMap;

use crate::{
    finding::{Finding, Findings, RuleId, Severity},
    history::{ControlKind, History, Poll, Read, Step},
};

use super::ObservedOffsets;

/// One consumer's subscription mode and read positions.
#[derive(Default)]
struct Consumer<'h> {
    is_subscribed: bool,
    last: HashMap<u32, &'h Read>,
}

pub(super) fn check(history: &History, known: &ObservedOffsets, findings: &mut Findings) {
    let mut consumers: HashMap<u32, Consumer<'_>> = HashMap::new();
    for step in &history.steps {
        match *step {
            Step::Control(control) => {
                let control = &history.controls[control as usize];
                let consumer = consumers.entry(control.process).or_default();
                match &control.kind {
                    ControlKind::Seek(partitions) => {
                        for partition in partitions {
                            consumer.last.remove(partition);
                        }
                    }
                    ControlKind::Subscribe { .. } => {
                        consumer.last.clear();
                        consumer.is_subscribed = true;
                    }
                    ControlKind::Assign(_) | ControlKind::Crash => {
                        consumer.last.clear();
                        consumer.is_subscribed = false;
                    }
                }
            }
            Step::Poll(poll) => {
                let poll = &history.polls[poll as usize];
                let process = history.operation(poll.operation).process;
                let consumer = consumers.entry(process).or_default();
                check_poll(history, known, consumer, poll, findings);
            }
        }
    }
}

fn check_poll<'h>(
    history: &'h History,
    known: &ObservedOffsets,
    consumer: &mut Consumer<'h>,
    poll: &Poll,
    findings: &mut Findings,
) {
    if !history.is_ok(poll.operation) {
        consumer.last.clear();
        return;
    }
    for partition in &poll.rebalanced {
        consumer.last.remove(partition);
    }
    for read in history.poll_reads(poll) {
        let rebalanced = poll.rebalanced.contains(&read.partition);
        let Some(before) = consumer.last.insert(read.partition, read) else {
            continue;
        };
        if before.offset.checked_add(1) == Some(read.offset) || rebalanced {
            continue;
        }
        let within = before.operation == read.operation;
        let pair = Pair {
            history,
            before,
            read,
        };
        pair.check(known, within, consumer.is_subscribed && !within, findings);
    }
}

/// Two consecutive reads of a partition whose offsets are not consecutive.
struct Pair<'h> {
    history: &'h History,
    before: &'h Read,
    read: &'h Read,
}

impl Pair<'_> {
    fn check(
        self,
        known: &ObservedOffsets,
        within: bool,
        report_only: bool,
        findings: &mut Findings,
    ) {
        let before = self.before.offset;
        let read = self.read.offset;
        let (skip, back) = if within {
            (RuleId::SkipWithinPoll, RuleId::RewindWithinPoll)
        } else {
            (RuleId::SkipBetweenPolls, RuleId::RewindBetweenPolls)
        };
        let severity = if report_only {
            Severity::Report
        } else {
            Severity::Anomaly
        };
        let partition = self.read.partition;
        if read <= before {
            self.add(
                back,
                severity,
                findings,
                format!("offset {read} was read after {before}"),
            );
            return;
        }
        let known = known.between(partition, before, read);
        if known > 0 {
            let summary =
                format!("offset {read} was read after {before}, {known} known offsets skipped");
            self.add(skip, severity, findings, summary);
        }
        let settings = self.history.topics.settings(partition);
        let holes = read - before - 1 - known;
        if holes > 0 && !settings.transactional && !settings.compacted {
            let summary = format!("{holes} offsets are missing between {before} and {read}");
            self.add(RuleId::OffsetGap, severity, findings, summary);
        }
    }

    fn add(&self, rule: RuleId, severity: Severity, findings: &mut Findings, summary: String) {
        let label = self.history.topics.label(self.read.partition);
        findings.add(severity, rule, label, || Finding {
            summary,
            witness: vec![
                self.history.read_witness(self.before),
                self.history.read_witness(self.read),
            ],
        });
    }
}
