//! The history as this process adds to it: one clock with all other writers, one line a write.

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

/// Appends to the file; tasks share it.
pub(crate) struct History(Mutex<Recorder<File>>);

impl History {
    pub(crate) fn append(path: &str) -> io::Result<History> {
        let file = OpenOptions::new().append(true).open(path)?;
        Ok(History(Mutex::new(Recorder::appending(file))))
    }

    /// `process` asks for something; the rest of the line is filled in by the caller.
    pub(crate) fn invoke(&self, process: &str, op: Op, rest: Line<'_>) -> io::Result<OperationId> {
        let mut recorder = self.0.lock();
        recorder.invoke(&stamped(process, op, rest))
    }

    /// It was answered.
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

    /// An event of one line.
    pub(crate) fn note(&self, process: &str, op: Op, rest: Line<'_>) -> io::Result<()> {
        let mut recorder = self.0.lock();
        recorder.note(&stamped(process, op, rest))
    }
}

/// With the lock held: the times of a process must not go back from line to line.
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
