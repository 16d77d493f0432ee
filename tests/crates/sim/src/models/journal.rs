//! Records client operations as a history and checks it with the history verifier.
//!
//! The format is the one that clients of real clusters write. Topics are named by their id, so a
//! recreated topic counts as a different topic.

use std::{collections::BTreeSet, io};

use ottla_invariants::{BatchFacts, Violation};
use ottla_types::{PartitionId, TopicId};
use ottla_verifier::{
    OperationId, Recorder, Severity,
    format::{self, Header, Kind, Line, Op, Place, Polled, Record, SendRecord, Spec},
    read_history, verify,
};

use super::promises::Value;
use crate::params::Micros;

/// Process name, in the history, of the consumer that performs the final read.
const FINAL_READER: &str = "last";

/// A recorded operation that has not completed yet.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    operation: OperationId,
    process: String,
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
    ) -> Option<Operation> {
        self.recorder.as_ref()?;
        self.topics.insert(id.topic_id);
        let sends = Some(sent(id, value, count, None));
        let process = format!("producer {}", value.0);
        let line = Line { sends, ..at(now) };
        self.invoke(process, Op::Send, line)
    }

    /// Records that an acks=all batch was acknowledged at `offset`.
    pub(crate) fn acked(
        &mut self,
        now: Micros,
        pending: Option<Operation>,
        id: PartitionId,
        value: Value,
        count: i64,
        offset: i64,
    ) {
        if pending.is_none() {
            return;
        }
        let sends = Some(sent(id, value, count, Some(offset)));
        self.complete(pending, Kind::Ok, Line { sends, ..at(now) });
    }

    /// Records that an operation's outcome is unknown or carries no durability guarantee.
    pub(crate) fn unknown(&mut self, now: Micros, pending: Option<Operation>) {
        self.complete(pending, Kind::Info, at(now));
    }

    /// Records that an operation definitely failed.
    pub(crate) fn rejected(&mut self, now: Micros, pending: Option<Operation>) {
        self.complete(pending, Kind::Fail, at(now));
    }

    /// Records a consumer's new assignment and start offsets.
    pub(crate) fn reads_from(&mut self, now: Micros, process: &str, places: &[(PartitionId, i64)]) {
        let Some(recorder) = &mut self.recorder else {
            return;
        };
        let places = places.iter().map(|(id, offset)| place(*id, Some(*offset)));
        let line = Line {
            process: process.to_owned().into(),
            op: Op::Assign,
            partitions: Some(places.collect()),
            ..at(now)
        };
        let written = recorder.note(&line);
        self.record_error(written);
    }

    /// Records the start of a consumer poll.
    pub(crate) fn polls(&mut self, now: Micros, process: &str) -> Option<Operation> {
        self.invoke(process.to_owned(), Op::Poll, at(now))
    }

    /// Records the result of a poll: the records of `batches` from offset `position` on.
    pub(crate) fn polled(
        &mut self,
        now: Micros,
        pending: Option<Operation>,
        id: PartitionId,
        position: i64,
        batches: &[BatchFacts],
    ) {
        if pending.is_none() {
            return;
        }
        let records = batches.iter().flat_map(|batch| read(batch, position));
        let polled = Polled {
            topic: id.topic_id.to_string().into(),
            partition: id.partition.0.unsigned_abs(),
            records: records.collect(),
        };
        let polls = Some(vec![polled]);
        self.complete(pending, Kind::Ok, Line { polls, ..at(now) });
    }

    /// Records the start of a ListOffsets request for the latest offset.
    pub(crate) fn lists_offsets(&mut self, now: Micros, id: PartitionId) -> Option<Operation> {
        self.recorder.as_ref()?;
        let line = Line {
            spec: Some(Spec::Latest),
            partitions: Some(vec![place(id, None)]),
            ..at(now)
        };
        self.invoke("offset reader".to_owned(), Op::ListOffsets, line)
    }

    /// Records a ListOffsets response.
    pub(crate) fn end_offset_returned(
        &mut self,
        now: Micros,
        pending: Option<Operation>,
        id: PartitionId,
        end: i64,
    ) {
        let partitions = Some(vec![place(id, Some(end))]);
        self.complete(
            pending,
            Kind::Ok,
            Line {
                partitions,
                ..at(now)
            },
        );
    }

    /// Records the final read of each log, from its start offset to its end.
    pub(crate) fn final_read(&mut self, now: Micros, logs: &[(PartitionId, i64, Vec<BatchFacts>)]) {
        let final_op = self.invoke(FINAL_READER.to_owned(), Op::FinalRead, at(now));
        let starts: Vec<_> = logs.iter().map(|(id, start, _)| (*id, *start)).collect();
        self.reads_from(now, FINAL_READER, &starts);
        for (id, start, batches) in logs {
            let pending = self.polls(now, FINAL_READER);
            self.polled(now, pending, *id, *start, batches);
        }
        let bounds = logs.iter().map(|(id, start, batches)| {
            let end = batches.last().map_or(*start, |batch| batch.next);
            place(*id, None).between(start.unsigned_abs(), end.unsigned_abs())
        });
        let partitions = Some(bounds.collect());
        self.complete(
            final_op,
            Kind::Ok,
            Line {
                partitions,
                ..at(now)
            },
        );
    }

    fn invoke(&mut self, process: String, op: Op, line: Line<'_>) -> Option<Operation> {
        let written = self.recorder.as_mut()?.invoke(&Line {
            process: process.as_str().into(),
            op,
            ..line
        });
        let operation = self.record_error(written)?;
        Some(Operation {
            operation,
            process,
            op,
        })
    }

    fn complete(&mut self, pending: Option<Operation>, kind: Kind, line: Line<'_>) {
        let (Some(pending), Some(recorder)) = (pending, &mut self.recorder) else {
            return;
        };
        let line = Line {
            process: pending.process.into(),
            op: pending.op,
            ..line
        };
        let written = recorder.complete(pending.operation, kind, &line);
        self.record_error(written);
    }

    fn record_error<T>(&mut self, written: io::Result<T>) -> Option<T> {
        written
            .map_err(|error| self.failed.get_or_insert(error).kind())
            .ok()
    }

    /// Runs the history verifier and appends each anomaly to `found`.
    pub(crate) fn verify(self, found: &mut Vec<Violation>) {
        let Some(recorder) = self.recorder else {
            return;
        };
        let mut report = |message: String| found.push(Violation::new("history", message));
        if let Some(error) = self.failed {
            return report(format!("the history cannot be written: {error}"));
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
            Err(error) => return report(format!("the history cannot be read: {error}")),
        };
        let groups = verify(&history).groups.into_iter();
        for group in groups.filter(|group| group.severity == Severity::Anomaly) {
            let details = group.findings.first().map_or_else(String::new, |finding| {
                let lines = finding.witness.iter();
                let lines: Vec<&str> = lines.map(|witness| witness.says.as_str()).collect();
                format!("{}: {}", finding.summary, lines.join("; "))
            });
            let message = format!("{} ({} times): {details}", group.subject, group.count);
            found.push(Violation::new(group.rule.name(), message));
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
    fn violated_rules(last: Vec<BatchFacts>) -> Vec<&'static str> {
        let mut journal = Journal::begin();
        for (now, sequence) in [(1, 0), (2, 2)] {
            let value = (9, 0, sequence);
            let pending = journal.sends(now, id(), value, 2);
            journal.acked(now, pending, id(), value, 2, i64::from(sequence));
        }
        journal.reads_from(3, "reader", &[(id(), 0)]);
        let pending = journal.polls(4, "reader");
        journal.polled(5, pending, id(), 1, &[batch(0, 0), batch(2, 2)]);
        let pending = journal.lists_offsets(6, id());
        journal.end_offset_returned(7, pending, id(), 4);
        journal.final_read(8, &[(id(), 0, last)]);
        let mut found = Vec::new();
        journal.verify(&mut found);
        found.iter().map(|violation| violation.id).collect()
    }

    #[test]
    fn the_history_verifier_checks_simulated_clients() {
        assert!(violated_rules(vec![batch(0, 0), batch(2, 2)]).is_empty());
        assert_eq!(
            violated_rules(vec![batch(0, 0)]),
            ["missing-from-final-read"]
        );
        assert!(violated_rules(vec![batch(0, 0), batch(2, 4)]).contains(&"inconsistent-offset"));
    }
}
