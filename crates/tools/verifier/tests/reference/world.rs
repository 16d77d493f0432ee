//! A correct in-memory log whose producers and consumers record a history.

use std::collections::BTreeMap;

use ottla_verifier::format::{
    Action, Change, Header, Kind, Line, Op, Phase, Place, Polled, Record, SendRecord, Spec, Value,
};

pub(crate) const TOPIC: &str = "t";
pub(crate) const PARTITIONS: u32 = 2;
const MS: u64 = 1_000_000;
/// The minimum number of records per poll, except when draining the log.
const POLL: usize = 4;

/// A record in the reference log.
#[derive(Clone)]
struct Stored {
    value: String,
    epoch: u32,
}

/// The state of the reference log and the history recorded so far.
#[derive(Default)]
pub(crate) struct World {
    pub(crate) lines: Vec<Line<'static>>,
    logs: Vec<Vec<Stored>>,
    read: Vec<usize>,
    time: u64,
    ids: u64,
    epoch: u32,
    values: u32,
    committed: Option<u64>,
    owner: Option<u32>,
    exists: bool,
    /// The completion lines of sends that are still in flight.
    open: Vec<Line<'static>>,
}

impl World {
    /// Runs a script in which each number encodes one client action.
    pub(crate) fn play(script: &[u32]) -> Self {
        let mut world = Self {
            logs: vec![Vec::new(); PARTITIONS as usize],
            read: vec![0; PARTITIONS as usize],
            epoch: 1,
            ..Self::default()
        };
        world.assign("c");
        // Start with sends from every producer to every partition, regardless of the script.
        for detail in 0..16 {
            world.send(detail, 0);
        }
        script.iter().for_each(|number| world.run_action(*number));
        while !world.open.is_empty() {
            world.completion(0);
        }
        world.note(Line {
            fault: Some("none".into()),
            phase: Some(Phase::Stop),
            ..Line::new(0, "nemesis", Op::Fault)
        });
        for partition in 0..PARTITIONS {
            while world.poll("c", partition, 1) {}
        }
        world.time += 2_000 * MS;
        world.final_read();
        world
    }

    fn run_action(&mut self, number: u32) {
        let action = number % 20;
        let detail = number / 20;
        match action {
            0..8 => self.send(detail, detail / 64),
            8..11 => self.completion(detail as usize),
            11..14 => {
                self.poll("c", detail % PARTITIONS, POLL);
            }
            14 => self.epoch += 1,
            15 => self.list(detail % PARTITIONS),
            16 => self.commit(u64::from(detail % 7)),
            17 => self.fetch_committed(),
            18 => self.move_ownership(detail),
            _ => self.administer(detail),
        }
    }

    fn send(&mut self, detail: u32, outcome: u32) {
        let partition = detail % PARTITIONS;
        let producer = format!("p{}", detail / 2 % 2);
        let count = 1 + u32::from((detail / 4).is_multiple_of(4));
        let mut sends = Vec::new();
        for _ in 0..count {
            self.values += 1;
            sends.push(SendRecord {
                topic: TOPIC.into(),
                partition: Some(partition),
                value: Value(format!("v{}", self.values).into()),
                key: None,
                tombstone: false,
                offset: None,
                epoch: None,
            });
        }
        // Seven in ten sends succeed; the others fail or have an unknown outcome.
        let (stored, kind) = match outcome % 10 {
            0..7 => (true, Kind::Ok),
            7 => (true, Kind::Info),
            8 => (false, Kind::Info),
            _ => (false, Kind::Fail),
        };
        self.ids += 1;
        let mut line = Line {
            id: Some(self.ids),
            kind: Kind::Invoke,
            sends: Some(sends),
            ..Line::new(0, producer, Op::Send)
        };
        self.push(line.clone());
        for send in line.sends.iter_mut().flatten().filter(|_| stored) {
            let log = &mut self.logs[partition as usize];
            if kind == Kind::Ok {
                send.offset = Some(log.len() as u64);
            }
            log.push(Stored {
                value: send.value.0.to_string(),
                epoch: self.epoch,
            });
        }
        line.kind = kind;
        self.open.push(line);
    }

    fn completion(&mut self, which: usize) {
        if !self.open.is_empty() {
            let line = self.open.remove(which % self.open.len());
            self.push(line);
        }
    }

    fn assign(&mut self, process: &'static str) {
        let places = (0..PARTITIONS).map(|partition| Place::new(TOPIC, partition).at(0));
        self.note(Line {
            partitions: Some(places.collect()),
            ..Line::new(0, process, Op::Assign)
        });
    }

    /// Polls the next records if at least `at_least` are available, and returns whether it did.
    fn poll(&mut self, process: &'static str, partition: u32, at_least: usize) -> bool {
        let log = &self.logs[partition as usize];
        let from = self.read[partition as usize];
        let to = log.len().min(from + POLL + from % 3);
        if to < from + at_least {
            return false;
        }
        let records = log[from..to].iter().zip(from as u64..);
        let records = records.map(|(stored, offset)| Record {
            offset,
            value: Value(stored.value.clone().into()),
            epoch: Some(stored.epoch),
        });
        let polled = Polled {
            topic: TOPIC.into(),
            partition,
            records: records.collect(),
        };
        self.read[partition as usize] = to;
        self.call(Line::new(0, process, Op::Poll), Kind::Ok, |line| {
            line.polls = Some(vec![polled]);
        });
        true
    }

    fn final_read(&mut self) {
        self.ids += 1;
        let id = Some(self.ids);
        let line = |kind| Line {
            id,
            kind,
            ..Line::new(0, "reader", Op::FinalRead)
        };
        self.push(line(Kind::Invoke));
        self.assign("reader");
        self.read = vec![0; PARTITIONS as usize];
        for partition in 0..PARTITIONS {
            while self.poll("reader", partition, 1) {}
        }
        let places = (0..PARTITIONS).map(|partition| {
            let end = self.logs[partition as usize].len() as u64;
            Place::new(TOPIC, partition).between(0, end)
        });
        let partitions = Some(places.collect());
        self.push(Line {
            partitions,
            ..line(Kind::Ok)
        });
    }

    fn list(&mut self, partition: u32) {
        let end = self.logs[partition as usize].len() as u64;
        let invocation = Line {
            spec: Some(Spec::Latest),
            partitions: Some(vec![Place::new(TOPIC, partition)]),
            ..Line::new(0, "lister", Op::ListOffsets)
        };
        self.call(invocation, Kind::Ok, |line| {
            line.partitions = Some(vec![Place::new(TOPIC, partition).at(end)]);
        });
    }

    fn commit(&mut self, more: u64) {
        let offset = self.committed.map_or(more, |before| before + more + 1);
        let invocation = Line {
            group: Some("offsets".into()),
            partitions: Some(vec![Place::new(TOPIC, 0).at(offset)]),
            ..Line::new(0, "member", Op::CommitOffset)
        };
        self.committed = Some(offset);
        self.call(invocation, Kind::Ok, |_| ());
    }

    fn fetch_committed(&mut self) {
        let invocation = Line {
            group: Some("offsets".into()),
            partitions: Some(vec![Place::new(TOPIC, 0)]),
            ..Line::new(0, "member", Op::CommittedOffset)
        };
        let offset = self.committed;
        self.call(invocation, Kind::Ok, |line| {
            let place = Place::new(TOPIC, 0);
            line.partitions = Some(vec![Place { offset, ..place }]);
        });
    }

    fn move_ownership(&mut self, detail: u32) {
        let own = |member: u32, change| Line {
            group: Some("owners".into()),
            change: Some(change),
            partitions: Some(vec![Place::new(TOPIC, 0)]),
            ..Line::new(0, format!("m{member}"), Op::Ownership)
        };
        if let Some(owner) = self.owner {
            self.note(own(owner, Change::Revoked));
        }
        let next = (self.owner.unwrap_or(0) + 1 + detail % 2) % 3;
        self.note(own(next, Change::Assigned));
        self.owner = Some(next);
    }

    fn administer(&mut self, detail: u32) {
        let action = if detail.is_multiple_of(2) {
            Action::Create
        } else {
            Action::Delete
        };
        let works = self.exists == (action == Action::Delete);
        let invocation = Line {
            action: Some(action),
            name: Some("n".into()),
            ..Line::new(0, "admin", Op::Admin)
        };
        if works {
            self.exists = !self.exists;
            self.call(invocation, Kind::Ok, |_| ());
            return;
        }
        let error = match action {
            Action::Create => "TOPIC_ALREADY_EXISTS",
            _ => "UNKNOWN_TOPIC_OR_PARTITION",
        };
        self.call(invocation, Kind::Fail, |line| {
            line.error = Some(error.into())
        });
    }

    /// Records an operation's invocation and completion lines.
    fn call(
        &mut self,
        invocation: Line<'static>,
        kind: Kind,
        completion: impl FnOnce(&mut Line<'static>),
    ) {
        self.ids += 1;
        let id = Some(self.ids);
        let mut completed = Line {
            id,
            kind,
            ..Line::new(0, invocation.process.clone(), invocation.op)
        };
        completion(&mut completed);
        self.push(Line {
            id,
            kind: Kind::Invoke,
            ..invocation
        });
        self.push(completed);
    }

    fn note(&mut self, line: Line<'static>) {
        self.push(Line {
            kind: Kind::Info,
            ..line
        });
    }

    fn push(&mut self, line: Line<'static>) {
        self.time += MS / 10;
        self.lines.push(Line {
            time: self.time,
            ..line
        });
    }
}

/// Serializes the lines as a history file with a header.
pub(crate) fn file(lines: &[Line<'_>]) -> Vec<u8> {
    let mut header = Header::new("reference");
    header.heal_limit_ms = 1_000;
    let mut sends = lines.iter().flat_map(|line| line.sends.iter().flatten());
    header.topics.entry(TOPIC.to_owned()).or_default().compacted =
        sends.any(|send| send.key.is_some());
    let mut file = serde_json::to_vec(&header).unwrap();
    for line in lines {
        file.push(b'\n');
        serde_json::to_writer(&mut file, line).unwrap();
    }
    file.push(b'\n');
    file
}

/// Returns the offset of each acknowledged record, by partition and value.
pub(crate) fn acked(lines: &[Line<'_>]) -> BTreeMap<(u32, String), u64> {
    let done = lines
        .iter()
        .filter(|line| line.op == Op::Send && line.kind == Kind::Ok);
    done.flat_map(|line| line.sends.iter().flatten())
        .filter_map(|send| Some(((send.partition?, send.value.0.to_string()), send.offset?)))
        .collect()
}
