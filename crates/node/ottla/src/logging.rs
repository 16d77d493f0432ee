//! Sets up logging to standard error, leaving standard output for command results.
//!
//! # Invariant
//! Each event is one line of bounded length, whatever its fields contain (guarantee
//! `malformed-input-rejected`). Newlines and terminal control characters are escaped.

mod queue;

use std::{
    borrow::Cow,
    io::{self, IsTerminal as _, Write},
    sync::{Arc, OnceLock},
};

use anyhow::{Context as _, Result};
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    field::RecordFields,
    fmt::{
        FormatFields,
        format::{DefaultFields, Writer},
        layer,
    },
    layer::SubscriberExt as _,
    reload,
    util::SubscriberInitExt as _,
};

use ottla_server::LogLevelError;

use crate::{
    arguments::{LogFormat, Logging},
    loggers::ProcessLoggers,
};

use queue::Queue;

/// The queue of log lines, which only a server has. A client command writes to standard error
/// directly, because the queue may drop lines.
static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// Log levels of the audit log and of verbose libraries, which do not follow the root level. The
/// user can still override them by naming these targets.
const FIXED_LEVELS: &str = "audit=info,openraft=off,h2=warn,hyper=warn,tonic=warn";

/// Initializes server logging and the panic hook. Returns a handle for changing log levels.
pub(crate) fn start(logging: &Logging, default_level: &str) -> Result<Arc<ProcessLoggers>> {
    let queue = Queue::start(io::stderr()).context("start the logging thread")?;
    QUEUE.get_or_init(|| queue);
    let loggers = start_at(logging, default_level)?;
    crate::panics::abort_on_panic(print_last);
    Ok(loggers)
}

/// Initializes logging for client commands, with `warn` as the default level.
pub(crate) fn start_for_client(logging: &Logging) -> Result<()> {
    start_at(logging, "warn").map(|_| ())
}

/// Prints a final message before the process exits. The message comes after all queued log lines,
/// and is printed at every log level.
pub(crate) fn print_last(line: std::fmt::Arguments<'_>) {
    let _ = Stderr.write_all(format!("{line}\n").as_bytes());
}

/// A writer to standard error. In a server, it writes through [`QUEUE`].
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match QUEUE.get() {
            Some(queue) => queue.write(line),
            None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn start_at(logging: &Logging, default_level: &str) -> Result<Arc<ProcessLoggers>> {
    let level = logging.log_level.as_deref().unwrap_or(default_level);
    let directives = format!("{FIXED_LEVELS},{level}");
    let filter =
        EnvFilter::try_new(&directives).with_context(|| format!("invalid log level {level:?}"))?;
    let (filter, handle) = reload::Layer::new(filter);
    let lines = layer().with_writer(|| Lines(Stderr));
    let lines: Box<dyn Layer<Registry> + Send + Sync> = match logging.log_format {
        // On a terminal, escape only the fields, because the rest of a line has colour codes.
        LogFormat::Text if io::stderr().is_terminal() => {
            let lines = lines.with_ansi(true).fmt_fields(EscapedFields);
            lines.with_writer(|| Stderr).boxed()
        }
        LogFormat::Text => lines.with_ansi(false).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    tracing_subscriber::registry()
        .with(lines)
        .with(filter)
        .init();
    let apply = move |directives: &str| {
        let filter = EnvFilter::try_new(directives).map_err(LogLevelError::backend)?;
        handle.reload(filter).map_err(LogLevelError::backend)
    };
    Ok(Arc::new(ProcessLoggers::new(directives, Box::new(apply))))
}

/// Formats the message and the fields of an event on one line, without control characters.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'a>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&ottla_cli::one_line(&text))
    }
}

/// Maximum length of a log line in bytes; longer lines are truncated.
const LINE_BYTES_MAX: usize = 16 << 10;

/// Writer that emits each log event as one line. Each `write` call must contain a whole event.
struct Lines<W>(W);

impl<W: Write> Write for Lines<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // `one_line` leaves the control characters outside ASCII. Their escapes must be valid JSON.
        self.0
            .write_all(&ottla_cli::escape_json(&one_line(event)))?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn one_line(event: &[u8]) -> Cow<'_, [u8]> {
    let text = event.strip_suffix(b"\n").unwrap_or(event);
    let is_plain = |byte: &u8| !byte.is_ascii_control() || *byte == b'\t';
    if text.len() <= LINE_BYTES_MAX && text.iter().all(is_plain) {
        return Cow::Borrowed(event);
    }
    let mut line = Vec::with_capacity(text.len().min(LINE_BYTES_MAX) + 64);
    for byte in text.iter().take(LINE_BYTES_MAX) {
        if is_plain(byte) {
            line.push(*byte);
        } else {
            line.extend(byte.escape_ascii());
        }
    }
    if text.len() > LINE_BYTES_MAX {
        line.extend_from_slice(b" (truncated)");
    }
    line.push(b'\n');
    Cow::Owned(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_of_bounded_length() {
        let plain = "INFO topic=\"\u{e9}\"\tpartition=1\n".as_bytes();
        assert_eq!(one_line(plain), plain);
        let evil = b"WARN name=x\n2026-01-01 ERROR\x1b[31m\r\0\n";
        let line = one_line(evil);
        assert_eq!(
            &line[..],
            b"WARN name=x\\n2026-01-01 ERROR\\x1b[31m\\r\\x00\n"
        );
        let long = one_line(&[b'y'; 1 << 20]).len();
        assert!((LINE_BYTES_MAX..LINE_BYTES_MAX + 64).contains(&long));
    }
}
