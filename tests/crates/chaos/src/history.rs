//! Appends to the run's shared history file, one write per line, timestamped with the system-wide
//! monotonic clock.

use std::{
    fs::{File, OpenOptions},
    io,
};

use ottla_verifier::{
    OperationId, Recorder,
    format::{Kind, Line, Op},
};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

/// A history file writer that is shared between tasks.
pub(crate) struct History(Mutex<Recorder<File>>);

impl History {
    pub(crate) fn append(path: &str) -> io::Result<History> {
        let file = OpenOptions::new().append(true).open(path)?;
        Ok(History(Mutex::new(Recorder::appending(file))))
    }

    /// Records the start of an operation by `process`. `rest` supplies the operation's fields.
    pub(crate) fn invoke(&self, process: &str, op: Op, rest: Line<'_>) -> io::Result<OperationId> {
        let mut recorder = self.0.lock();
        recorder.invoke(&stamped(process, op, rest))
    }

    /// Records the outcome of an operation.
    pub(crate) fn complete(
        &self,
        process: &str,
        op: Op,
        (id, kind): (OperationId, Kind),
        rest: Line<'_>,
    ) -> io::Result<()> {
        let mut recorder = self.0.lock();
        recorder.complete(id, kind, &stamped(process, op, rest))
    }

    /// Records an event that has no separate completion.
    pub(crate) fn note(&self, process: &str, op: Op, rest: Line<'_>) -> io::Result<()> {
        let mut recorder = self.0.lock();
        recorder.note(&stamped(process, op, rest))
    }
}

/// Adds the current time to a history line. Call it under the lock, so that timestamps never
/// decrease.
fn stamped<'a>(process: &'a str, op: Op, rest: Line<'a>) -> Line<'a> {
    let now = clock_gettime(ClockId::Monotonic);
    let nanoseconds = now.tv_sec * 1_000_000_000 + now.tv_nsec;
    Line {
        time: u64::try_from(nanoseconds).unwrap_or_default(),
        process: process.into(),
        op,
        ..rest
    }
}
