//! Generates the history of a transactional copy job, optionally with one planted defect.

use std::collections::BTreeMap;

use ottla_verifier::RuleId::{
    self, AbortedOrPhantomRead, NotExactlyOnce, ReadBeforeCommit, ReadCycle, ReadOwnWrite,
    TornTransaction,
};
use serde_json::{Value, json};

/// How one attempt to copy a batch ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Committed,
    Aborted,
    UnknownButCommitted,
    UnknownButAborted,
    AbortedButVisible,
    CommittedWithoutOffsets,
    Torn,
    ReadEarly,
    ReadByItself,
    ReadMutually,
}

/// The ways in which a defective attempt can end, each with the rules that it violates.
pub(crate) const DEFECTS: &[(Ending, &[RuleId])] = &[
    (
        Ending::AbortedButVisible,
        &[AbortedOrPhantomRead, NotExactlyOnce],
    ),
    (Ending::CommittedWithoutOffsets, &[NotExactlyOnce]),
    (Ending::Torn, &[TornTransaction, NotExactlyOnce]),
    (Ending::ReadEarly, &[ReadBeforeCommit]),
    (Ending::ReadByItself, &[ReadOwnWrite, ReadBeforeCommit]),
    (Ending::ReadMutually, &[ReadCycle, ReadBeforeCommit]),
];

#[derive(Default)]
struct Job {
    lines: Vec<Value>,
    /// The `[offset, value]` pairs that `read_committed` returns from each topic's only partition.
    visible: BTreeMap<&'static str, Vec<Value>>,
}

/// Returns a history file with one attempt per script entry, and `defect` at a scripted position.
pub(crate) fn history(script: &[u32], defect: Option<Ending>) -> String {
    use Ending::{
        Aborted, AbortedButVisible, Committed, CommittedWithoutOffsets, UnknownButAborted,
        UnknownButCommitted,
    };
    let valid = [Committed, Aborted, UnknownButCommitted, UnknownButAborted];
    let mut endings: Vec<Ending> = script
        .iter()
        .take(12)
        .map(|step| valid[*step as usize % 4])
        .collect();
    endings.insert(script[12] as usize % 12, defect.unwrap_or(Committed));
    endings.push(Committed);
    let mut job = Job::default();
    let mut batch = None;
    for (attempt, ending) in endings.into_iter().enumerate() {
        let inputs = batch.get_or_insert_with(|| {
            let values = ["a", "b"].map(|name| format!("{name}{attempt}"));
            for value in &values {
                job.send("source", "in", value, true);
            }
            values
        });
        job.attempt(
            inputs.clone().map(|input| format!("{input}@{attempt}")),
            ending,
        );
        if !matches!(
            ending,
            Aborted | UnknownButAborted | AbortedButVisible | CommittedWithoutOffsets
        ) {
            batch = None;
        }
    }
    job.finish()
}

impl Job {
    fn attempt(&mut self, copies: [String; 2], ending: Ending) {
        let is_visible = !matches!(ending, Ending::Aborted | Ending::UnknownButAborted);
        self.line("job", "info", "begin-transaction", json!({}));
        let first = self.send("job", "out", &copies[0], is_visible);
        self.send(
            "job",
            "out",
            &copies[1],
            is_visible && ending != Ending::Torn,
        );
        match ending {
            Ending::ReadEarly => self.poll("other", "out", &[first]),
            Ending::ReadByItself => self.poll("job", "out", &[first]),
            Ending::ReadMutually => {
                self.line("other", "info", "begin-transaction", json!({}));
                let reply = self.send("other", "side", "reply", true);
                self.poll("other", "out", &[first]);
                self.commit("other", "ok");
                self.poll("job", "side", &[reply]);
            }
            _ => {}
        }
        match ending {
            Ending::Aborted | Ending::AbortedButVisible => {
                self.line("job", "info", "abort-transaction", json!({}))
            }
            Ending::UnknownButCommitted | Ending::UnknownButAborted | Ending::Torn => {
                self.commit("job", "info")
            }
            _ => self.commit("job", "ok"),
        }
    }

    fn send(&mut self, process: &str, topic: &'static str, value: &str, is_visible: bool) -> Value {
        let offset = self.lines.len();
        let mut send = json!({"topic": topic, "partition": 0, "value": value});
        self.line(process, "invoke", "send", json!({"id": 1, "sends": [send]}));
        send["offset"] = offset.into();
        self.line(process, "ok", "send", json!({"id": 1, "sends": [send]}));
        let record = json!([offset, value]);
        if is_visible {
            self.visible.entry(topic).or_default().push(record.clone());
        }
        record
    }

    fn poll(&mut self, process: &str, topic: &str, records: &[Value]) {
        let polls = json!([{"topic": topic, "partition": 0, "records": records}]);
        self.line(process, "invoke", "poll", json!({"id": 1}));
        self.line(process, "ok", "poll", json!({"id": 1, "polls": polls}));
    }

    fn commit(&mut self, process: &str, outcome: &str) {
        self.line(process, "invoke", "commit-transaction", json!({"id": 1}));
        self.line(process, outcome, "commit-transaction", json!({"id": 1}));
    }

    fn line(&mut self, process: &str, kind: &str, op: &str, mut fields: Value) {
        fields["time"] = self.lines.len().into();
        for (name, value) in [("process", process), ("kind", kind), ("op", op)] {
            fields[name] = value.into();
        }
        self.lines.push(fields);
    }

    fn finish(mut self) -> String {
        let mut header = json!({"history": 1, "run": "copy", "faults": [], "wanted": []});
        header["copies"] = json!({"out": "in"});
        for (topic, records) in std::mem::take(&mut self.visible) {
            header["topics"][topic] = json!({"transactional": true});
            let end = self.lines.len();
            let bounds = json!([{"topic": topic, "partition": 0, "start": 0, "end": end}]);
            self.line("final", "invoke", "final-read", json!({"id": 1}));
            self.poll("final", topic, &records);
            self.line(
                "final",
                "ok",
                "final-read",
                json!({"id": 1, "partitions": bounds}),
            );
        }
        self.lines.insert(0, header);
        self.lines
            .iter()
            .map(|line| line.to_string() + "\n")
            .collect()
    }
}
