//! Builds a history line by line, pairing each invocation with its completion.

use std::collections::{BTreeMap, HashMap};

use crate::format::{FormatError, Header, Kind, Line, Op, Place, Stage, parse_line};

use super::{Control, ControlKind, History, Interner, NEVER, Operation, Outcome, Step, Topics};

/// A history under construction.
pub(super) struct Builder {
    pub(super) history: History,
    /// The operations that have not completed yet, by process, operation type and id.
    open: HashMap<(u32, Op, u64), Open>,
    /// The time of the last line of each process.
    last_times: Vec<u64>,
    /// Whether each process has a poll in flight.
    polling: Vec<bool>,
    /// The index of each process's open transaction.
    pub(super) open_transactions: HashMap<u32, u32>,
}

/// An operation that has not completed yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Open {
    pub(super) operation: u32,
    pub(super) invocation: Invocation,
}

/// What a completion line needs to know about its invocation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Invocation {
    /// The operation's records are `count` entries of `History::sends`, starting at `first`.
    Sends {
        first: u32,
        count: u32,
    },
    /// The operation's index in `History::admin`.
    Admin(u32),
    /// The operation's consumer group or share group, as an id in `History::texts`.
    Group(u32),
    /// A `list-offsets` operation that asks for the log end offsets.
    LatestOffsets,
    Other,
}

/// The number, time and process of the history line being parsed.
#[derive(Clone, Copy)]
pub(super) struct LineContext {
    pub(super) line: u64,
    pub(super) time: u64,
    pub(super) process: u32,
}

impl LineContext {
    pub(super) fn error(self, field: impl Into<String>, message: impl Into<String>) -> FormatError {
        FormatError::new(self.line, field, message)
    }

    /// Returns the line number as a `u32`; [`Builder::take`] has checked that it fits.
    pub(super) fn line_number(self) -> u32 {
        u32::try_from(self.line).unwrap_or(u32::MAX)
    }
}

impl Builder {
    pub(super) fn new(header: Header) -> Self {
        let history = History {
            header,
            lines: 1,
            last_time: 0,
            processes: Interner::default(),
            values: Interner::default(),
            texts: Interner::default(),
            topics: Topics::default(),
            operations: Vec::new(),
            sends: Vec::new(),
            reads: Vec::new(),
            polls: Vec::new(),
            controls: Vec::new(),
            steps: Vec::new(),
            commits: Vec::new(),
            committed: Vec::new(),
            shares: Vec::new(),
            log_ends: Vec::new(),
            final_reads: Vec::new(),
            admin: Vec::new(),
            ownership: Vec::new(),
            faults: Vec::new(),
            transactions: Vec::new(),
            transaction_of: HashMap::new(),
            events: BTreeMap::new(),
            errors: BTreeMap::new(),
            writers: Vec::new(),
            reads_of: Vec::new(),
            read_starts: Vec::new(),
            seen: HashMap::new(),
        };
        Self {
            history,
            open: HashMap::new(),
            last_times: Vec::new(),
            polling: Vec::new(),
            open_transactions: HashMap::new(),
        }
    }

    pub(super) fn take(&mut self, text: &[u8]) -> Result<(), FormatError> {
        self.history.lines += 1;
        let number = self.history.lines;
        let line = parse_line(text, number)?;
        let stage = line.stage(number)?;
        let unnamed = LineContext {
            line: number,
            time: line.time,
            process: 0,
        };
        if u32::try_from(number).is_err() || u32::try_from(self.history.reads.len()).is_err() {
            return Err(unnamed.error(
                "the whole line",
                "a history has 2^32 lines and reads at most",
            ));
        }
        let process = self.history.processes.intern(&line.process);
        let process = process.ok_or_else(|| unnamed.error("process", "too many processes"))?;
        let at = LineContext { process, ..unnamed };
        self.keep_time(at)?;
        match stage {
            Stage::Invoke => self.invoke(at, &line),
            Stage::Ok | Stage::NotOk => self.complete(at, &line),
            Stage::Single => self.single(at, &line),
        }
    }

    /// Builds the history's indexes. Operations that never completed keep an unknown outcome.
    pub(super) fn finish(mut self) -> Result<History, FormatError> {
        self.open.clear();
        super::resolve::apply_outcomes(&mut self.history);
        super::resolve::resolve(&mut self.history)?;
        Ok(self.history)
    }

    fn keep_time(&mut self, at: LineContext) -> Result<(), FormatError> {
        let process = at.process as usize;
        if process == self.last_times.len() {
            self.last_times.push(at.time);
            self.polling.push(false);
        }
        let last = &mut self.last_times[process];
        if at.time < *last {
            let message = format!("is earlier than {last}, the process's previous time");
            return Err(at.error("time", message));
        }
        *last = at.time;
        self.history.last_time = self.history.last_time.max(at.time);
        Ok(())
    }

    fn polling(&mut self, at: LineContext) -> &mut bool {
        &mut self.polling[at.process as usize]
    }

    fn invoke(&mut self, at: LineContext, line: &Line<'_>) -> Result<(), FormatError> {
        if line.op == Op::Poll && std::mem::replace(self.polling(at), true) {
            return Err(at.error("op", "a process has one poll at a time"));
        }
        let operation = u32::try_from(self.history.operations.len())
            .map_err(|_| at.error("id", "too many operations"))?;
        let invocation = self.fill_invoke(at, operation, line)?;
        if let Some(transaction) = self.open_transactions.get(&at.process) {
            self.history.transaction_of.insert(operation, *transaction);
        }
        self.history.operations.push(Operation {
            process: at.process,
            op: line.op,
            outcome: Outcome::Info,
            idempotent: line.idempotent.unwrap_or(true),
            invoked_line: at.line_number(),
            completed_line: at.line_number(),
            invoked_at: at.time,
            completed_at: NEVER,
        });
        let id = line.id.unwrap_or_default();
        let open = Open {
            operation,
            invocation,
        };
        if self.open.insert((at.process, line.op, id), open).is_some() {
            let message = format!("`{}` {id} of this process is already in flight", line.op);
            return Err(at.error("id", message));
        }
        Ok(())
    }

    fn complete(&mut self, at: LineContext, line: &Line<'_>) -> Result<(), FormatError> {
        let id = line.id.unwrap_or_default();
        let Some(open) = self.open.remove(&(at.process, line.op, id)) else {
            let message = format!("no `{}` {id} of this process is in flight", line.op);
            return Err(at.error("id", message));
        };
        if line.op == Op::Poll {
            *self.polling(at) = false;
        }
        let outcome = match line.kind {
            Kind::Ok => Outcome::Ok,
            Kind::Fail => Outcome::Fail,
            Kind::Info | Kind::Invoke => Outcome::Info,
        };
        let operation = &mut self.history.operations[open.operation as usize];
        operation.outcome = outcome;
        operation.completed_line = at.line_number();
        operation.completed_at = at.time;
        operation.idempotent &= line.idempotent.unwrap_or(true);
        if let Some(error) = &line.error {
            let error = self.text(at, "error", error)?;
            self.history.errors.insert(open.operation, error);
        }
        self.fill_completion(at, open, outcome, line)
    }

    fn single(&mut self, at: LineContext, line: &Line<'_>) -> Result<(), FormatError> {
        let kind = match line.op {
            Op::Assign => self.assign(at, line)?,
            Op::Seek => ControlKind::Seek(self.places(at, "partitions", &line.partitions)?),
            Op::CrashClient => {
                self.open_transactions.remove(&at.process);
                *self.polling(at) = false;
                ControlKind::Crash
            }
            Op::Subscribe => {
                let group = match &line.group {
                    Some(group) => Some(self.text(at, "group", group)?),
                    None => None,
                };
                let mut topics = Vec::new();
                for topic in line.topics.iter().flatten() {
                    topics.push(self.topic(at, "topics", topic)?);
                }
                let topics = topics.into();
                ControlKind::Subscribe { group, topics }
            }
            _ => return self.fill_single(at, line),
        };
        let control = u32::try_from(self.history.controls.len())
            .map_err(|_| at.error("op", "too many lines of this kind"))?;
        self.history.steps.push(Step::Control(control));
        self.history.controls.push(Control {
            process: at.process,
            line: at.line_number(),
            time: at.time,
            kind,
        });
        Ok(())
    }

    fn assign(&mut self, at: LineContext, line: &Line<'_>) -> Result<ControlKind, FormatError> {
        let mut assigned = Vec::new();
        for place in line.partitions.iter().flatten() {
            let partition = self.place(at, "partitions", &place.topic, place.partition)?;
            assigned.push((partition, place.offset));
        }
        Ok(ControlKind::Assign(assigned.into()))
    }

    pub(super) fn topic(
        &mut self,
        at: LineContext,
        field: &str,
        name: &str,
    ) -> Result<u32, FormatError> {
        let topic = self.history.topics.topic(name, &self.history.header.topics);
        topic.ok_or_else(|| at.error(field, "too many topics"))
    }

    pub(super) fn text(
        &mut self,
        at: LineContext,
        field: &str,
        text: &str,
    ) -> Result<u32, FormatError> {
        let text = self.history.texts.intern(text);
        text.ok_or_else(|| at.error(field, "too many different texts"))
    }

    pub(super) fn value(
        &mut self,
        at: LineContext,
        field: &str,
        value: &str,
    ) -> Result<u32, FormatError> {
        let value = self.history.values.intern(value);
        value.ok_or_else(|| at.error(field, "too many different values"))
    }

    pub(super) fn place(
        &mut self,
        at: LineContext,
        field: &str,
        topic: &str,
        partition: u32,
    ) -> Result<u32, FormatError> {
        let topic = self.topic(at, field, topic)?;
        Ok(self.history.topics.partition(topic, partition))
    }

    pub(super) fn places(
        &mut self,
        at: LineContext,
        field: &str,
        places: &Option<Vec<Place<'_>>>,
    ) -> Result<Box<[u32]>, FormatError> {
        let mut numbers = Vec::new();
        for place in places.iter().flatten() {
            numbers.push(self.place(at, field, &place.topic, place.partition)?);
        }
        Ok(numbers.into())
    }
}
