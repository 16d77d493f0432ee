//! What clients did, told as a history and judged by the verifier's rules (D-5).
//!
//! The verifier knows nothing of the simulator: it reads the same lines that clients of real
//! processes write. A topic goes by its id there, so that one made anew is another one.

use std::{collections::BTreeSet, io};

use ottla_invariants::{BatchFacts, Value, Violation};
use ottla_types::{PartitionId, TopicId};
use ottla_verifier::{
    OperationId, Recorder, Severity,
    format::{self, Header, Kind, Line, Op, Place, Polled, Record, SendRecord, Spec},
    judge, read_history,
};

use crate::params::Micros;

/// Who reads everything once more at the end.
const LAST: &str = "last";

/// Something that was asked for and not answered yet.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    operation: OperationId,
    who: String,
    op: Op,
}

/// A history under way, or nothing: most runs do without.
#[derive(Default)]
pub(crate) struct Journal {
    recorder: Option<Recorder<Vec<u8>>>,
    topics: BTreeSet<TopicId>,
    /// The first line that could not be written: a mistake of the simulator.
    failed: Option<io::Error>,
}

impl Journal {
    /// An empty history.
    pub(crate) fn begin() -> Journal {
        Journal {
            recorder: Some(Recorder::appending(Vec::new())),
            ..Journal::default()
        }
    }

    /// A producer sends a batch of so many records; retries are part of it.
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

    /// All that count have it, at this offset.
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

    /// Nobody will ever know, or nobody promised anything.
    pub(crate) fn unknown(&mut self, now: Micros, asked: Option<Asked>) {
        self.answered(asked, Kind::Info, at(now));
    }

    /// It was surely not done.
    pub(crate) fn refused(&mut self, now: Micros, asked: Option<Asked>) {
        self.answered(asked, Kind::Fail, at(now));
    }

    /// From here on a reader reads, and nothing else.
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

    /// A reader asks for records.
    pub(crate) fn polls(&mut self, now: Micros, who: &str) -> Option<Asked> {
        self.asks(who.to_owned(), Op::Poll, at(now))
    }

    /// It gets these, and takes those from `position` on.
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

    /// Somebody asks where a log ends.
    pub(crate) fn asks_end(&mut self, now: Micros, id: PartitionId) -> Option<Asked> {
        self.recorder.as_ref()?;
        let line = Line {
            spec: Some(Spec::Latest),
            partitions: Some(vec![place(id, None)]),
            ..at(now)
        };
        self.asks("curious".to_owned(), Op::ListOffsets, line)
    }

    /// And is told.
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

    /// Whoever reads at the end has this of each log, from its start to its end.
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

    /// What the rules say.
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

/// Each record is told from all others by its producer and its sequence.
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

/// The records of a batch from `position` on.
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

    /// Two batches of two records are acknowledged; then a log is read that holds `last`.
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
    fn d5_the_rules_for_histories_judge_simulated_clients() {
        assert!(judged(vec![batch(0, 0), batch(2, 2)]).is_empty());
        assert_eq!(judged(vec![batch(0, 0)]), ["K-4"]);
        assert!(judged(vec![batch(0, 0), batch(2, 4)]).contains(&"K-1"));
    }
}
