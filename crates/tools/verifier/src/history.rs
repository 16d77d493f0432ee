//! The in-memory form of a history: tables of operations, sent and read records, and other events.
//!
//! # Invariants
//! * Operations are ordered by their `invoke` lines; reads and consumer steps are in delivery
//!   order.
//! * A record in [`History::sends`] whose partition is unknown was neither acknowledged nor read.

mod builder;
mod completion;
mod fill;
mod names;
mod resolve;
mod topics;
mod transactions;

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, BufRead},
};

use crate::format::{Action, Change, EventName, FormatError, Header, Op, Phase, parse_header};

use builder::Builder;
pub(crate) use names::Interner;
pub(crate) use topics::Topics;

/// The sentinel for an unknown offset.
pub(crate) const NO_OFFSET: u64 = u64::MAX;
pub(crate) const NO_EPOCH: u32 = u32::MAX;
pub(crate) const NEVER: u64 = u64::MAX;
pub(crate) const NO_PARTITION: u32 = u32::MAX;

/// An error in reading a history file.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// A line violates the format or contradicts an earlier line.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The file could not be read.
    #[error("read the history: {0}")]
    Io(#[from] io::Error),
}

/// The parsed and indexed history of a test run.
#[derive(Debug)]
pub struct History {
    /// The history's header line.
    pub header: Header,
    pub(crate) lines: u64,
    pub(crate) last_time: u64,
    pub(crate) processes: Interner,
    pub(crate) values: Interner,
    pub(crate) texts: Interner,
    pub(crate) topics: Topics,
    pub(crate) operations: Vec<Operation>,
    pub(crate) sends: Vec<Send>,
    pub(crate) reads: Vec<Read>,
    pub(crate) polls: Vec<Poll>,
    pub(crate) controls: Vec<Control>,
    pub(crate) steps: Vec<Step>,
    pub(crate) commits: Vec<GroupOffset>,
    pub(crate) committed: Vec<GroupOffset>,
    /// The records of `share-poll` and `share-finish` operations.
    pub(crate) shares: Vec<GroupOffset>,
    pub(crate) log_ends: Vec<LogEnd>,
    pub(crate) final_reads: Vec<FinalRead>,
    pub(crate) admin: Vec<AdminCall>,
    pub(crate) ownership: Vec<Ownership>,
    pub(crate) faults: Vec<FaultMark>,
    pub(crate) transactions: Vec<Transaction>,
    /// For each operation in a transaction, the index of that transaction. Operations that failed
    /// on their own are omitted.
    pub(crate) transaction_of: HashMap<u32, u32>,
    pub(crate) events: BTreeMap<EventName, u64>,
    /// The error message of each failed operation, as an id in `texts`.
    pub(crate) errors: BTreeMap<u32, u32>,
    /// Indexes into `sends`, sorted by partition, topic and value.
    writers: Vec<u32>,
    /// Indexes into `reads`, grouped by partition in delivery order. `read_starts` locates each
    /// group.
    reads_of: Vec<u32>,
    read_starts: Vec<u32>,
    /// The sends with an unknown outcome of which a consumer has read a record, by operation index.
    seen: HashMap<u32, Seen>,
}

/// Evidence that a consumer read a record whose send has an unknown outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen {
    /// Whether a successful poll returned the record.
    pub(crate) by_ok_poll: bool,
}

/// The outcome of a client operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ok,
    Fail,
    /// The outcome is unknown: the error was indefinite, or the operation never completed.
    Info,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) process: u32,
    pub(crate) op: Op,
    pub(crate) outcome: Outcome,
    pub(crate) idempotent: bool,
    pub(crate) invoked_line: u32,
    /// The line number of the completion, or of the invocation if the operation never completed.
    pub(crate) completed_line: u32,
    pub(crate) invoked_at: u64,
    pub(crate) completed_at: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Send {
    pub(crate) operation: u32,
    pub(crate) topic: u32,
    pub(crate) partition: u32,
    pub(crate) value: u32,
    /// The record's key, as an id in [`History::texts`].
    pub(crate) key: Option<u32>,
    pub(crate) is_tombstone: bool,
    pub(crate) offset: u64,
    pub(crate) epoch: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    pub(crate) operation: u32,
    pub(crate) partition: u32,
    pub(crate) value: u32,
    pub(crate) epoch: u32,
    pub(crate) offset: u64,
}

#[derive(Debug)]
pub(crate) struct Transaction {
    pub(crate) process: u32,
    /// The line number of `begin-transaction`.
    pub(crate) line: u32,
    /// The commit operation, or `None` if no commit was requested.
    pub(crate) commit: Option<u32>,
}

/// One poll operation, with its records as an index range of [`History::reads`].
#[derive(Debug)]
pub(crate) struct Poll {
    pub(crate) operation: u32,
    pub(crate) reads: (u32, u32),
    pub(crate) rebalanced: Box<[u32]>,
}

/// A consumer event other than a poll: assign, subscribe, seek or crash.
#[derive(Debug)]
pub(crate) struct Control {
    pub(crate) process: u32,
    pub(crate) line: u32,
    pub(crate) time: u64,
    pub(crate) kind: ControlKind,
}

#[derive(Debug)]
pub(crate) enum ControlKind {
    /// The assigned partitions, each with its starting offset if known.
    Assign(Box<[(u32, Option<u64>)]>),
    Subscribe {
        group: Option<u32>,
        topics: Box<[u32]>,
    },
    Seek(Box<[u32]>),
    Crash,
}

/// A consumer's poll or control event, as an index into the corresponding table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Poll(u32),
    Control(u32),
}

/// A committed offset of a group, as written or as read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupOffset {
    pub(crate) operation: u32,
    pub(crate) group: u32,
    pub(crate) partition: u32,
    pub(crate) offset: u64,
}

/// A log end offset returned by ListOffsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEnd {
    pub(crate) operation: u32,
    pub(crate) partition: u32,
    pub(crate) offset: u64,
}

/// The offset range of one partition that a final read covered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FinalRead {
    pub(crate) operation: u32,
    pub(crate) partition: u32,
    pub(crate) start: u64,
    pub(crate) end: u64,
}

/// Interned config values by interned key; `None` means the default value.
pub(crate) type Configs = BTreeMap<u32, Option<u32>>;

/// An admin operation on a named resource.
#[derive(Debug)]
pub(crate) struct AdminCall {
    pub(crate) operation: u32,
    pub(crate) action: Action,
    pub(crate) name: u32,
    /// The configs that the operation set, or that `describe` returned.
    pub(crate) configs: Configs,
    pub(crate) exists: Option<bool>,
}

#[derive(Debug)]
pub(crate) struct Ownership {
    pub(crate) process: u32,
    pub(crate) line: u32,
    pub(crate) time: u64,
    pub(crate) group: u32,
    pub(crate) change: Change,
    pub(crate) partitions: Box<[u32]>,
}

#[derive(Debug)]
pub(crate) struct FaultMark {
    pub(crate) time: u64,
    pub(crate) fault: u32,
    pub(crate) target: Option<u32>,
    pub(crate) phase: Phase,
    pub(crate) in_force: Option<bool>,
}

/// Reads a whole history, failing at the first invalid line.
pub fn read_history(mut input: impl BufRead) -> Result<History, HistoryError> {
    let mut text = Vec::new();
    input.read_until(b'\n', &mut text)?;
    let mut builder = Builder::new(parse_header(&text)?);
    loop {
        text.clear();
        if input.read_until(b'\n', &mut text)? == 0 {
            break;
        }
        builder.take(&text)?;
    }
    Ok(builder.finish()?)
}

impl History {
    pub(crate) fn operation(&self, number: u32) -> &Operation {
        &self.operations[number as usize]
    }

    pub(crate) fn poll_reads(&self, poll: &Poll) -> &[Read] {
        &self.reads[poll.reads.0 as usize..poll.reads.1 as usize]
    }

    /// Returns the indexes of the records sent to a partition, sorted by value id.
    pub(crate) fn writers(&self, partition: u32) -> &[u32] {
        let partition_of = |send: &u32| self.sends[*send as usize].partition;
        let start = self
            .writers
            .partition_point(|send| partition_of(send) < partition);
        let end = self
            .writers
            .partition_point(|send| partition_of(send) <= partition);
        &self.writers[start..end]
    }

    /// Returns the indexes of the records read from a partition, in delivery order.
    pub(crate) fn reads_of(&self, partition: u32) -> &[u32] {
        let partition = partition as usize;
        let start = self.read_starts[partition];
        let end = self.read_starts[partition + 1];
        &self.reads_of[start as usize..end as usize]
    }

    /// For a send with an unknown outcome, returns whether any consumer read one of its records.
    pub(crate) fn seen(&self, operation: u32) -> Option<Seen> {
        self.seen.get(&operation).copied()
    }

    pub(crate) fn process_of(&self, operation: u32) -> &str {
        self.processes.get(self.operation(operation).process)
    }

    /// Returns whether the operation completed successfully.
    pub(crate) fn is_ok(&self, operation: u32) -> bool {
        self.operation(operation).outcome == Outcome::Ok
    }
}
