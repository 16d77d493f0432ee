//! Records client operations as a history and checks it with the history verifier (D-5).
//!
//! The format is the one that clients of real clusters write. Topics are named by their id, so a
//! recreated topic counts as a different topic.

use std::{collections::BTreeSet, io};

use ottla_invariants::{BatchFacts, Value, Violation};
use ottla_types::{PartitionId, TopicId};
use ottla_verifier::{
    OperationId, Recorder, Severity,
    format::{self, Header, Kind, Line, Op, Place, Polled, Record, SendRecord, Spec},
    judge, read_history,
};

use crate::params::Micros;

/// Process name, in the history, of the consumer that performs the final read.
const LAST: &str = "last";

/// A recorded operation that has not completed yet.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    operation: OperationId,
    who: String,
    op: Op,
}

/// Recorder of the client history. Disabled in most runs.
#[derive(Default)]
pub(crate) struct Journal {
    recorder: Option<Recorder<Vec<u8>>>,
    topics: BTreeSet<TopicId>,
    /// The first error writing the history, which indicates a simulator bug.
    failed: Option<io::Error>,
}

impl Journal {
    /// Starts recording an empty history.
    pub(crate) fn begin() -> Journal {
        Journal {
            recorder: Some(Recorder::appending(Vec::new())),
            ..Journal::default()
        }
    }

    /// Records that a producer sends a batch of `count` records. Retries belong to the same
    /// operation.
    pub(crate) fn sends(
        &mut self,
        now: Micros,
        id: PartitionId,
        value: Value,
        count: i64,
    ) -> Option<Asked> {
        self.recorder.as_ref()?;
        self.topics.insert(id.topic_id);
        let sends = Some(sent(id, value, count, None));
        let who = format!("producer {}", value.0);
        let line = Line { sends, ..at(now) };
        self.asks(who, Op::Send, line)
    }

    /// Records that an acks=all batch was acknowledged at `offset`.
    pub(crate) fn acked(
        &mut self,
        now: Micros,
        asked: Option<Asked>,
        id: PartitionId,
        value: Value,
        count: i64,
        offset: i64,
    ) {
        if asked.is_none() {
            return;
        }
        let sends = Some(sent(id, value, count, Some(offset)));
        self.answered(asked, Kind::Ok, Line { sends, ..at(now) });
    }

    /// Records that an operation's outcome is unknown or carries no durability guarantee.
    pub(crate) fn unknown(&mut self, now: Micros, asked: Option<Asked>) {
        self.answered(asked, Kind::Info, at(now));
    }

    /// Records that an operation definitely failed.
    pub(crate) fn refused(&mut self, now: Micros, asked: Option<Asked>) {
        self.answered(asked, Kind::Fail, at(now));
    }

    /// Records a consumer's new assignment and start offsets.
    pub(crate) fn reads_from(&mut self, now: Micros, who: &str, places: &[(PartitionId, i64)]) {
        let Some(recorder) = &mut self.recorder else {
            return;
        };
        let places = places.iter().map(|(id, offset)| place(*id, Some(*offset)));
        let line = Line {
            process: who.to_owned().into(),
            op: Op::Assign,
            partitions: Some(places.collect()),
            ..at(now)
        };
        let written = recorder.note(&line);
        self.keep(written);
    }

    /// Records the start of a consumer poll.
    pub(crate) fn polls(&mut self, now: Micros, who: &str) -> Option<Asked> {
        self.asks(who.to_owned(), Op::Poll, at(now))
    }

    /// Records the result of a poll: the records of `batches` from offset `position` on.
    pub(crate) fn polled(
        &mut self,
        now: Micros,
        asked: Option<Asked>,
        id: PartitionId,
        position: i64,
        batches: &[BatchFacts],
    ) {
        if asked.is_none() {
            return;
        }
        let records = batches.iter().flat_map(|batch| read(batch, position));
        let polled = Polled {
            topic: id.topic_id.to_string().into(),
            partition: id.partition.0.unsigned_abs(),
            records: records.collect(),
        };
        let polls = Some(vec![polled]);
        self.answered(asked, Kind::Ok, Line { polls, ..at(now) });
    }

    /// Records the start of a ListOffsets request for the latest offset.
    pub(crate) fn asks_end(&mut self, now: Micros, id: PartitionId) -> Option<Asked> {
        self.recorder.as_ref()?;
        let line = Line {
            spec: Some(Spec::Latest),
            partitions: Some(vec![place(id, None)]),
            ..at(now)
        };
        self.asks("offset reader".to_owned(), Op::ListOffsets, line)
    }

    /// Records a ListOffsets response.
    pub(crate) fn end_told(
        &mut self,
        now: Micros,
        asked: Option<Asked>,
        id: PartitionId,
        end: i64,
    ) {
        let partitions = Some(vec![place(id, Some(end))]);
        self.answered(
            asked,
            Kind::Ok,
            Line {
                partitions,
                ..at(now)
            },
        );
    }

    /// Records the final read of each log, from its start offset to its end.
    pub(crate) fn last_read(&mut self, now: Micros, logs: &[(PartitionId, i64, Vec<BatchFacts>)]) {
        let whole = self.asks(LAST.to_owned(), Op::FinalRead, at(now));
        let starts: Vec<_> = logs.iter().map(|(id, start, _)| (*id, *start)).collect();
        self.reads_from(now, LAST, &starts);
        for (id, start, batches) in logs {
            let asked = self.polls(now, LAST);
            self.polled(now, asked, *id, *start, batches);
        }
        let bounds = logs.iter().map(|(id, start, batches)| {
            let end = batches.last().map_or(*start, |batch| batch.next);
            place(*id, None).between(start.unsigned_abs(), end.unsigned_abs())
        });
        let partitions = Some(bounds.collect());
        self.answered(
            whole,
            Kind::Ok,
            Line {
                partitions,
                ..at(now)
            },
        );
    }

    fn asks(&mut self, who: String, op: Op, line: Line<'_>) -> Option<Asked> {
        let written = self.recorder.as_mut()?.invoke(&Line {
            process: who.as_str().into(),
            op,
            ..line
        });
        let operation = self.keep(written)?;
        Some(Asked { operation, who, op })
    }

    fn answered(&mut self, asked: Option<Asked>, kind: Kind, line: Line<'_>) {
        let (Some(asked), Some(recorder)) = (asked, &mut self.recorder) else {
            return;
        };
        let line = Line {
            process: asked.who.into(),
            op: asked.op,
            ..line
        };
        let written = recorder.complete(asked.operation, kind, &line);
        self.keep(written);
    }

    fn keep<T>(&mut self, written: io::Result<T>) -> Option<T> {
        written
            .map_err(|error| self.failed.get_or_insert(error).kind())
            .ok()
    }

    /// Runs the history verifier and appends each anomaly to `found`.
    pub(crate) fn judge(self, found: &mut Vec<Violation>) {
        let Some(recorder) = self.recorder else {
            return;
        };
        let mut wrong = |what: String| found.push(Violation::new("D-5", what));
        if let Some(error) = self.failed {
            return wrong(format!("the history cannot be written: {error}"));
        }
        let mut header = Header::new("a simulated cluster");
        for topic in self.topics {
            header.topics.entry(topic.to_string()).or_default().trimmed = true;
        }
        let file = Recorder::new(Vec::new(), &header).map(Recorder::into_inner);
        let mut file = file.unwrap_or_default();
        file.extend(recorder.into_inner());
        let history = match read_history(file.as_slice()) {
            Ok(history) => history,
            Err(error) => return wrong(format!("the history cannot be read: {error}")),
        };
        let groups = judge(&history).groups.into_iter();
        for group in groups.filter(|group| group.severity == Severity::Anomaly) {
            let says = group.findings.first().map_or_else(String::new, |finding| {
                let lines = finding.witness.iter();
                let lines: Vec<&str> = lines.map(|witness| witness.says.as_str()).collect();
                format!("{}: {}", finding.summary, lines.join("; "))
            });
            let what = format!("{} ({} times): {says}", group.subject, group.count);
            found.push(Violation::new(group.rule.name(), what));
        }
    }
}

fn at(now: Micros) -> Line<'static> {
    Line {
        time: now * 1_000,
        ..Line::default()
    }
}

fn place(id: PartitionId, offset: Option<i64>) -> Place<'static> {
    Place {
        topic: id.topic_id.to_string().into(),
        partition: id.partition.0.unsigned_abs(),
        offset: offset.map(i64::unsigned_abs),
        ..Place::default()
    }
}

/// Returns a unique record value built from the producer id and sequence number.
fn value_of(producer_id: i64, sequence: i32, number: i64) -> format::Value<'static> {
    format::Value(format!("{producer_id}-{}", i64::from(sequence) + number).into())
}

fn sent(
    id: PartitionId,
    (producer_id, _, sequence): Value,
    count: i64,
    offset: Option<i64>,
) -> Vec<SendRecord<'static>> {
    let topic = id.topic_id.to_string();
    let record = |number| SendRecord {
        topic: topic.clone().into(),
        partition: Some(id.partition.0.unsigned_abs()),
        value: value_of(producer_id, sequence, number),
        key: None,
        tombstone: false,
        offset: offset.map(|offset| (offset + number).unsigned_abs()),
        epoch: None,
    };
    (0..count).map(record).collect()
}

/// Returns the records of a batch from offset `position` on.
fn read(batch: &BatchFacts, position: i64) -> impl Iterator<Item = Record<'static>> {
    let batch = *batch;
    (batch.base.max(position)..batch.next).map(move |offset| Record {
        offset: offset.unsigned_abs(),
        value: value_of(batch.producer_id, batch.sequence, offset - batch.base),
        epoch: u32::try_from(batch.leader_epoch).ok(),
    })
}

#[cfg(test)]
mod tests {
    use ottla_types::PartitionIndex;

    use super::*;

    fn id() -> PartitionId {
        PartitionId {
            topic_id: "AAAAAAAAAAAAAAAAAAAAAQ".parse().unwrap(),
            partition: PartitionIndex(0),
        }
    }

    fn batch(base: i64, sequence: i32) -> BatchFacts {
        BatchFacts {
            base,
            next: base + 2,
            leader_epoch: 1,
            crc: 7,
            producer_id: 9,
            producer_epoch: 0,
            sequence,
        }
    }

    /// Verifies a history in which two batches are acknowledged and the final read returns `last`.
    /// Returns the ids of the violated rules.
    fn judged(last: Vec<BatchFacts>) -> Vec<&'static str> {
        let mut journal = Journal::begin();
        for (now, sequence) in [(1, 0), (2, 2)] {
            let value = (9, 0, sequence);
            let asked = journal.sends(now, id(), value, 2);
            journal.acked(now, asked, id(), value, 2, i64::from(sequence));
        }
        journal.reads_from(3, "reader", &[(id(), 0)]);
        let asked = journal.polls(4, "reader");
        journal.polled(5, asked, id(), 1, &[batch(0, 0), batch(2, 2)]);
        let asked = journal.asks_end(6, id());
        journal.end_told(7, asked, id(), 4);
        journal.last_read(8, &[(id(), 0, last)]);
        let mut found = Vec::new();
        journal.judge(&mut found);
        found.iter().map(|violation| violation.id).collect()
    }

    #[test]
    fn d5_the_history_verifier_checks_simulated_clients() {
        assert!(judged(vec![batch(0, 0), batch(2, 2)]).is_empty());
        assert_eq!(judged(vec![batch(0, 0)]), ["K-4"]);
        assert!(judged(vec![batch(0, 0), batch(2, 4)]).contains(&"K-1"));
    }
}
