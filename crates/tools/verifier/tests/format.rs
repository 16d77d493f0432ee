//! Tests that the history writers and the parser agree. `golden/format/every-op.jsonl` has every
//! kind of line; both the Rust recorder and `tests/harness/selftest/test_history.py` must reproduce
//! it.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::{collections::BTreeMap, fs, path::Path};

use ottla_verifier::{
    Recorder,
    format::{
        Action, Change, EventName, Header, Kind, Line, Op, Phase, Place, Polled, Record,
        SendRecord, Spec, TopicSettings, Value, parse_header, parse_line,
    },
    read_history, verify,
};

fn golden() -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/format/every-op.jsonl");
    fs::read(path).unwrap()
}

struct Writer {
    recorder: Recorder<Vec<u8>>,
    time: u64,
}

impl Writer {
    fn at(&mut self, process: &'static str, op: Op) -> Line<'static> {
        self.time += 10;
        Line::new(self.time, process, op)
    }

    fn call(&mut self, invocation: Line<'static>, kind: Kind, completed: Line<'static>) {
        let id = self.recorder.invoke(&invocation).unwrap();
        self.time += 10;
        let completed = Line {
            time: self.time,
            process: invocation.process,
            op: invocation.op,
            ..completed
        };
        self.recorder.complete(id, kind, &completed).unwrap();
    }
}

fn send(
    value: &'static str,
    partition: Option<u32>,
    reported: Option<(u64, u32)>,
) -> SendRecord<'static> {
    SendRecord {
        topic: "t".into(),
        partition,
        value: Value(value.into()),
        key: None,
        tombstone: false,
        offset: reported.map(|(offset, _)| offset),
        epoch: reported.map(|(_, epoch)| epoch),
    }
}

#[test]
fn the_recorder_writes_every_kind_of_line_as_the_parser_reads_it() {
    let mut header = Header::new("every op");
    header.faults = vec!["cut".into()];
    header.wanted = vec![EventName::LeaderChange];
    let settings = TopicSettings {
        trimmed: true,
        ..TopicSettings::default()
    };
    header.topics.insert("t".into(), settings);
    header.heal_limit_ms = 1_000;
    let recorder = Recorder::new(Vec::new(), &header).unwrap();
    let mut writer = Writer { recorder, time: 0 };
    write_clients(&mut writer);
    write_rest(&mut writer);
    write_transactions(&mut writer);
    let written = writer.recorder.into_inner();
    let written = String::from_utf8(written).unwrap();
    let golden = String::from_utf8(golden()).unwrap();
    assert_eq!(
        parse_header(written.lines().next().unwrap().as_bytes()),
        parse_header(golden.lines().next().unwrap().as_bytes())
    );
    let parsed = |text: &'static str| {
        (2_u64..)
            .zip(text.lines().skip(1))
            .map(|(number, line)| parse_line(line.as_bytes(), number).unwrap())
    };
    let written: Vec<Line<'_>> = parsed(written.leak()).collect();
    let golden: Vec<Line<'_>> = parsed(golden.leak()).collect();
    for (written, golden) in written.iter().zip(&golden) {
        assert_eq!(written, golden);
    }
    assert_eq!(written.len(), golden.len());
}

fn write_transactions(writer: &mut Writer) {
    for op in [
        Op::BeginTransaction,
        Op::AbortTransaction,
        Op::BeginTransaction,
    ] {
        let line = writer.at("p", op);
        writer.recorder.note(&line).unwrap();
    }
    let commit = writer.at("p", Op::CommitTransaction);
    writer.call(commit, Kind::Ok, Line::default());
}

/// Records sample sends, polls and consumer events.
fn write_clients(writer: &mut Writer) {
    let invocation = Line {
        sends: Some(vec![send("a", None, None), send("b", Some(1), None)]),
        idempotent: Some(false),
        ..writer.at("p", Op::Send)
    };
    let completed = Line {
        sends: Some(vec![
            send("a", Some(0), Some((5, 2))),
            send("b", Some(1), None),
        ]),
        ..Line::default()
    };
    writer.call(invocation, Kind::Ok, completed);
    let invocation = Line {
        sends: Some(vec![send("7", Some(0), None)]),
        ..writer.at("p", Op::Send)
    };
    let completed = Line {
        error: Some("zu groß".into()),
        ..Line::default()
    };
    writer.call(invocation, Kind::Fail, completed);
    for (op, topics) in [
        (Op::Assign, None),
        (Op::Seek, None),
        (Op::Subscribe, Some(vec!["t".into()])),
    ] {
        let partitions = topics.is_none().then(|| vec![Place::new("t", 0).at(5)]);
        let group = topics.is_some().then(|| "g".into());
        let line = Line {
            partitions,
            topics,
            group,
            ..writer.at("c", op)
        };
        writer.recorder.note(&line).unwrap();
    }
    let records = vec![(5, "a", Some(2)), (6, "7", None)].into_iter();
    let records = records.map(|(offset, value, epoch)| Record {
        offset,
        value: Value(value.into()),
        epoch,
    });
    let invocation = writer.at("c", Op::Poll);
    let completed = Line {
        polls: Some(vec![Polled {
            topic: "t".into(),
            partition: 0,
            records: records.collect(),
        }]),
        rebalanced: Some(vec![Place::new("t", 0)]),
        ..Line::default()
    };
    writer.call(invocation, Kind::Info, completed);
    let line = writer.at("c", Op::CrashClient);
    writer.recorder.note(&line).unwrap();
}

/// Records sample offset, admin, ownership and fault events.
fn write_rest(writer: &mut Writer) {
    let places = |offset: Option<u64>| {
        let place = Place::new("t", 0);
        Some(vec![Place { offset, ..place }])
    };
    for (op, requested_at, reported) in [
        (Op::CommitOffset, Some(5), None),
        (Op::CommittedOffset, None, Some(places(None))),
        (Op::ListOffsets, None, Some(places(Some(9)))),
        (
            Op::FinalRead,
            None,
            Some(Some(vec![Place::new("t", 0).between(5, 9)])),
        ),
    ] {
        let invocation = Line {
            group: matches!(op, Op::CommitOffset | Op::CommittedOffset).then(|| "g".into()),
            spec: (op == Op::ListOffsets).then_some(Spec::Latest),
            partitions: if op == Op::FinalRead {
                None
            } else {
                places(requested_at)
            },
            ..writer.at("c", op)
        };
        let completed = Line {
            partitions: reported.flatten(),
            ..Line::default()
        };
        writer.call(invocation, Kind::Ok, completed);
    }
    let configs = BTreeMap::from([("k".into(), Some("v".into())), ("l".into(), None)]);
    for (action, kind) in [
        (Action::Configure, Kind::Fail),
        (Action::Describe, Kind::Ok),
    ] {
        let describes = action == Action::Describe;
        let invocation = Line {
            action: Some(action),
            name: Some("t".into()),
            configs: (!describes).then(|| configs.clone()),
            ..writer.at("a", Op::Admin)
        };
        let completed = Line {
            exists: describes.then_some(true),
            configs: describes.then(|| configs.clone()),
            error: (!describes).then(|| "INVALID_CONFIG".into()),
            ..Line::default()
        };
        writer.call(invocation, kind, completed);
    }
    let notes = [
        Line {
            group: Some("g".into()),
            change: Some(Change::Assigned),
            partitions: places(None),
            ..writer.at("c", Op::Ownership)
        },
        Line {
            fault: Some("cut".into()),
            phase: Some(Phase::Probe),
            target: Some("node 2".into()),
            in_force: Some(true),
            seen: Some("refused".into()),
            ..writer.at("n", Op::Fault)
        },
        Line {
            event: Some(EventName::LeaderChange),
            seen: Some("epoch 3".into()),
            ..writer.at("n", Op::Event)
        },
    ];
    for note in notes {
        writer.recorder.note(&note).unwrap();
    }
}

#[test]
fn corrupt_input_never_panics_and_errors_name_a_line() {
    let whole = golden();
    for place in 0..whole.len() {
        for byte in [b'"', b'9', b'-', b'{', b',', b'\n', 0xff] {
            let mut damaged = whole.clone();
            damaged[place] = byte;
            match read_history(damaged.as_slice()) {
                Ok(history) => drop(verify(&history)),
                Err(error) => assert!(error.to_string().starts_with("line "), "{error}"),
            }
        }
        if let Ok(history) = read_history(&whole[..place]) {
            drop(verify(&history));
        }
    }
}

#[test]
fn contradictions_between_lines_are_errors() {
    let header = r#"{"history":1,"run":"r","faults":[],"wanted":[]}"#;
    let send = r#"{"time":1,"process":"p","kind":"invoke","op":"send","id":1,"sends":[{"topic":"t","partition":0,"value":"a"}]}"#;
    let poll = r#"{"time":1,"process":"p","kind":"invoke","op":"poll","id":2}"#;
    for (lines, expected) in [
        (
            vec![send, &send.replace("\"id\":1", "\"id\":2")],
            "line 3: sends: \"a\" was sent there before",
        ),
        (
            vec![send, send],
            "line 3: id: `send` 1 of this process is already in flight",
        ),
        (
            vec![r#"{"time":1,"process":"p","kind":"ok","op":"commit-offset","id":1}"#],
            "line 2: id: no `commit-offset` 1",
        ),
        (
            vec![send, &poll.replace("\"time\":1", "\"time\":0")],
            "line 3: time: is earlier",
        ),
        (
            vec![poll, &poll.replace("\"id\":2", "\"id\":3")],
            "line 3: op: a process has one poll",
        ),
        (
            vec![
                send,
                r#"{"time":1,"process":"p","kind":"ok","op":"send","id":1,"sends":[{"topic":"t","partition":0,"value":"b"}]}"#,
            ],
            "line 3: sends[0].value: is not the record",
        ),
        (
            vec![
                send,
                r#"{"time":1,"process":"p","kind":"ok","op":"send","id":1,"sends":[{"topic":"t","partition":1,"value":"a"}]}"#,
            ],
            "line 3: sends[0].partition: is not where",
        ),
        (
            vec![
                send,
                r#"{"time":1,"process":"p","kind":"ok","op":"send","id":1,"sends":[]}"#,
            ],
            "line 3: sends: 0 records completed, 1 sent",
        ),
    ] {
        let text = format!("{header}\n{}\n", lines.join("\n"));
        let message = read_history(text.as_bytes())
            .expect_err(expected)
            .to_string();
        assert!(message.starts_with(expected), "{message}");
    }
}
