//! `two-locks`, `finished-record-redelivered`, `record-never-finished`: a share group locks a
//! record for one member at a time, does not deliver a record again after it was finished (accepted
//! or rejected), and eventually finishes every record.

use std::collections::{BTreeMap, BTreeSet};

use super::ObservedOffsets;
use crate::{
    finding::{Finding, Findings, RuleId},
    format::Op,
    history::{History, NO_OFFSET, Outcome},
};

/// The polls that delivered one record to one share group, and the operations that may have
/// finished (accepted or rejected) the record.
#[derive(Default)]
struct Record {
    polls: Vec<u32>,
    finishes: Vec<u32>,
}

pub(super) fn check(history: &History, _: &ObservedOffsets, findings: &mut Findings) {
    let mut records: BTreeMap<(u32, u32, u64), Record> = BTreeMap::new();
    let mut subscriptions = BTreeSet::new();
    for entry in &history.shares {
        subscriptions.insert((history.topics.topic_of(entry.partition), entry.group));
        let record = records
            .entry((entry.group, entry.partition, entry.offset))
            .or_default();
        let operation = history.operation(entry.operation);
        if operation.op == Op::SharePoll {
            record.polls.push(entry.operation);
        } else if operation.outcome != Outcome::Fail {
            record.finishes.push(entry.operation);
        }
    }
    for ((_, partition, offset), record) in &records {
        let finishes = record
            .finishes
            .iter()
            .filter(|finish| history.is_ok(**finish));
        for (rule, poll, finish) in finishes.filter_map(|finish| conflict(history, record, *finish))
        {
            findings.anomaly(rule, history.topics.label(*partition), || Finding {
                summary: format!(
                    "offset {offset} was delivered although it was locked or finished"
                ),
                witness: vec![
                    history.witness(poll, "acquired it"),
                    history.witness(finish, "finished it"),
                ],
            });
        }
    }
    for (index, send) in (0..).zip(&history.sends) {
        if !history.is_ok(send.operation) || send.offset == NO_OFFSET {
            continue;
        }
        let settings = history.topics.settings(send.partition);
        for (_, group) in subscriptions.range((send.topic, 0)..=(send.topic, u32::MAX)) {
            let record = records.get(&(*group, send.partition, send.offset));
            if !settings.compacted
                && !settings.trimmed
                && record.is_none_or(|record| record.finishes.is_empty())
            {
                findings.anomaly(
                    RuleId::RecordNeverFinished,
                    history.topics.label(send.partition),
                    || Finding {
                        summary: format!(
                            "group {} never finished offset {}",
                            history.texts.get(*group),
                            send.offset
                        ),
                        witness: vec![history.send_witness(index)],
                    },
                );
            }
        }
    }
}

/// Returns the rule and the poll that contradict a successful finish, and that finish.
fn conflict(history: &History, record: &Record, index: u32) -> Option<(RuleId, u32, u32)> {
    let finish = history.operation(index);
    let polls = || {
        record
            .polls
            .iter()
            .map(|poll| (*poll, history.operation(*poll)))
    };
    if let Some((poll, _)) = polls().find(|(_, poll)| poll.invoked_at > finish.completed_at) {
        return Some((RuleId::FinishedRecordRedelivered, poll, index));
    }
    // Acknowledging a record that is already finished can succeed without holding its lock, so an
    // overlapping second finish proves nothing about locks.
    if record
        .finishes
        .iter()
        .any(|other| *other != index && history.operation(*other).invoked_at <= finish.completed_at)
    {
        return None;
    }
    let own = polls().filter(|(_, poll)| poll.process == finish.process);
    let locked_at = own.map(|(_, poll)| poll.completed_at).max()?;
    let (poll, _) = polls().find(|(_, poll)| poll.invoked_at > locked_at)?;
    Some((RuleId::TwoLocks, poll, index))
}
