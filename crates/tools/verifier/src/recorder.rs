//! Writes a history file, assigning operation ids and validating each line's fields.

use std::{
    borrow::Cow,
    io::{self, Write},
};

use crate::format::{FormatError, Header, Kind, Line, Op};

/// Writes the lines of a history to `out`. Each line is written with a single call, so that several
/// processes can append to one file.
///
/// The caller supplies the time, which must not decrease within a process.
///
/// ```
/// use ottla_verifier::{Recorder, format::{Header, Kind, Line, Op, Polled, Record, Value}};
///
/// # fn main() -> std::io::Result<()> {
/// let mut recorder = Recorder::new(Vec::new(), &Header::new("one poll"))?;
/// let poll = recorder.invoke(&Line::new(100, "reader", Op::Poll))?;
/// let record = Record { offset: 0, value: Value("a".into()), epoch: Some(3) };
/// let polled = Polled { topic: "t".into(), partition: 0, records: vec![record] };
/// recorder.complete(poll, Kind::Ok, &Line {
///     polls: Some(vec![polled]),
///     ..Line::new(250, "reader", Op::Poll)
/// })?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Recorder<W: Write> {
    out: W,
    next_id: u64,
    lines: u64,
    buffer: Vec<u8>,
}

/// The id of an operation in flight. Its outcome is unknown unless [`Recorder::complete`] is
/// called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationId(u64);

impl<W: Write> Recorder<W> {
    /// Creates a recorder and writes the history's header line.
    ///
    /// # Errors
    /// Writing to `out` failed. The header may be partly written.
    pub fn new(out: W, header: &Header) -> io::Result<Self> {
        let mut recorder = Self::appending(out);
        recorder.write(header)?;
        Ok(recorder)
    }

    /// Creates a recorder for a history file that already has a header.
    pub const fn appending(out: W) -> Self {
        Self {
            out,
            next_id: 1,
            lines: 0,
            buffer: Vec::new(),
        }
    }

    /// Records the start of an operation, setting the line's `kind` and `id`.
    ///
    /// # Errors
    /// `InvalidInput` if the fields do not fit the operation; nothing is written then. Any other
    /// error comes from the writer, and the line may be partly written.
    pub fn invoke(&mut self, line: &Line<'_>) -> io::Result<OperationId> {
        let id = self.next_id;
        self.line(Line {
            kind: Kind::Invoke,
            id: Some(id),
            ..line.clone()
        })?;
        self.next_id += 1;
        Ok(OperationId(id))
    }

    /// Records an operation's outcome. The line must have the same process and op as the
    /// invocation.
    ///
    /// # Errors
    /// `InvalidInput` if the fields do not fit the operation; nothing is written then. Any other
    /// error comes from the writer, and the line may be partly written.
    pub fn complete(&mut self, id: OperationId, kind: Kind, line: &Line<'_>) -> io::Result<()> {
        self.line(Line {
            kind,
            id: Some(id.0),
            ..line.clone()
        })
    }

    /// Records a single-line event, such as a fault or a seek.
    ///
    /// # Errors
    /// `InvalidInput` if the fields do not fit the operation; nothing is written then. Any other
    /// error comes from the writer, and the line may be partly written.
    pub fn note(&mut self, line: &Line<'_>) -> io::Result<()> {
        self.line(Line {
            kind: Kind::Info,
            ..line.clone()
        })
    }

    /// Returns the underlying writer.
    pub fn into_inner(self) -> W {
        self.out
    }

    fn line(&mut self, line: Line<'_>) -> io::Result<()> {
        let rejected = |error: FormatError| io::Error::new(io::ErrorKind::InvalidInput, error);
        line.stage(self.lines + 1).map_err(rejected)?;
        self.write(&line)
    }

    fn write(&mut self, value: &impl serde::Serialize) -> io::Result<()> {
        self.buffer.clear();
        serde_json::to_writer(&mut self.buffer, value)?;
        self.buffer.push(b'\n');
        self.lines += 1;
        self.out.write_all(&self.buffer)
    }
}

impl<'a> Line<'a> {
    /// Creates a history line without any optional fields.
    pub fn new(time: u64, process: impl Into<Cow<'a, str>>, op: Op) -> Self {
        Self {
            time,
            process: process.into(),
            op,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_line_is_not_written() {
        let mut recorder = Recorder::appending(Vec::new());
        let error = recorder
            .invoke(&Line::new(1, "p", Op::Send))
            .expect_err("sends are missing");
        assert!(error.to_string().contains("sends: missing"), "{error}");
        assert!(recorder.into_inner().is_empty());
    }
}
