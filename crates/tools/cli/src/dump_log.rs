//! `ottla dump-log`: prints and verifies a partition's files without contacting a cluster.
//!
//! Files are streamed, with at most one batch in memory. The records of a batch with a bad CRC are
//! not decoded. The parsers are the broker's own ([`ottla_storage::inspect`]).

mod entries;
mod item;
mod reader;
mod segment;
mod state;

use std::{
    io::{self, BufWriter, IsTerminal as _, Write},
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use ottla_storage::inspect::{FileKind, leading_offset};

use self::item::Item;
use crate::{
    failure::{Exit, Failure, Outcome},
    terminal::{escape, escape_json},
};

const EXAMPLES: &str = "\
Examples:
  ottla dump-log data/orders-0/00000000000000000000.log
  ottla dump-log --print-records --base64 data/orders-0/*.log
  ottla dump-log --deep data/orders-0/*
      decode every record, and verify the indexes against their segment
  ottla dump-log -o json data/orders-0/leader-epoch-checkpoint

Files are recognized by their names: .log, .index, .timeindex, .txnindex, .snapshot, \
.producers, cleaner-marks, leader-epoch-checkpoint, partition.metadata; others are skipped.

Exit codes: 0 all files are valid, 1 all are damaged or unreadable, 2 invalid arguments, \
3 no such file, 4 some files are damaged or unreadable.";

/// Arguments of `ottla dump-log`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DumpLogArguments {
    /// Files from a partition directory
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Print the records of each batch
    #[arg(long)]
    print_records: bool,
    /// Decode all records, and verify indexes against their segment
    #[arg(long)]
    deep: bool,
    /// Encode record keys and values as base64
    #[arg(long, requires = "print_records")]
    base64: bool,
    /// Print only problems and a summary of each file
    #[arg(long, short = 'q')]
    quiet: bool,
    /// Output format
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Human-readable lines
    Text,
    /// One JSON object per line
    Json,
}

/// Writes the dump output and counts the problems found.
struct Dump<'a> {
    arguments: &'a DumpLogArguments,
    out: &'a mut dyn Write,
    is_terminal: bool,
    problems: u64,
}

impl Dump<'_> {
    fn item(&mut self, item: &Item<'_>) -> Outcome {
        let is_wanted = match item {
            Item::Problem { .. } => {
                self.problems += 1;
                true
            }
            Item::Summary { .. } => true,
            _ => !self.arguments.quiet,
        };
        if !is_wanted {
            return Ok(());
        }
        let mut text = Vec::new();
        let escape = match self.arguments.output {
            Output::Text => {
                item.text(&mut text)?;
                escape
            }
            Output::Json => {
                serde_json::to_writer(&mut text, item).map_err(io::Error::from)?;
                text.push(b'\n');
                escape_json
            }
        };
        if self.is_terminal {
            text = escape(&text).into_owned();
        }
        Ok(self.out.write_all(&text)?)
    }

    fn problem(&mut self, position: u64, message: impl Into<String>) -> Outcome {
        self.item(&Item::Problem {
            position,
            message: message.into(),
        })
    }
}

pub(crate) fn run(arguments: &DumpLogArguments) -> Outcome {
    let mut out = BufWriter::new(io::stdout().lock());
    let dumped = dump_files(arguments, &mut out);
    out.flush()?;
    crate::journal::warn_of_newer_records(arguments.files.iter().map(PathBuf::as_path));
    dumped
}

fn dump_files(arguments: &DumpLogArguments, out: &mut dyn Write) -> Outcome {
    let mut dump = Dump {
        arguments,
        out,
        is_terminal: io::stdout().is_terminal(),
        problems: 0,
    };
    let mut damaged = 0;
    let mut missing = 0;
    let mut skipped = 0;
    for path in &arguments.files {
        dump.problems = 0;
        match dump_file(&mut dump, path) {
            Ok(()) if dump.problems == 0 => {}
            Ok(()) => damaged += 1,
            Err(failure) if failure.exit == Exit::BrokenPipe => return Err(failure),
            // Skip unrecognized files, which a shell glob over a partition directory will include.
            Err(failure) if failure.exit == Exit::Usage => {
                skipped += 1;
                dump.out.flush()?;
                failure.print();
            }
            Err(failure) => {
                missing += usize::from(failure.exit == Exit::NotFound);
                damaged += 1;
                dump.out.flush()?;
                failure.print();
            }
        }
    }
    let exit = match damaged {
        0 if skipped == arguments.files.len() => Exit::Usage,
        0 => return Ok(()),
        _ if damaged + skipped < arguments.files.len() => Exit::Partial,
        _ if missing == damaged => Exit::NotFound,
        _ => Exit::Failed,
    };
    Err(Failure::already_reported(exit))
}

fn dump_file(dump: &mut Dump<'_>, path: &Path) -> Outcome {
    let shown = path.display().to_string();
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.unwrap_or_default();
    let Some(kind) = FileKind::of(name) else {
        let message = format!("skipping {shown}: unrecognized file type");
        return Err(Failure::usage(message).hint(
            "supported: .log, .index, .timeindex, .txnindex, .snapshot, .producers, \
             cleaner-marks, leader-epoch-checkpoint and partition.metadata",
        ));
    };
    dump.item(&Item::File { path: &shown })?;
    let base = leading_offset(name);
    let dumped = match kind {
        FileKind::Segment => segment::dump(dump, path, base),
        FileKind::OffsetIndex => entries::offset_index(dump, path, base),
        FileKind::TimeIndex => entries::time_index(dump, path, base),
        FileKind::TxnIndex => entries::txn_index(dump, path),
        FileKind::Snapshot => state::snapshot(dump, path),
        FileKind::Producers => state::producers(dump, path),
        FileKind::CleanerMarks => state::cleaner_marks(dump, path),
        FileKind::Epochs => state::epochs(dump, path),
        FileKind::PartitionMetadata => state::partition_metadata(dump, path),
    };
    let contents = dumped.map_err(|failure| match failure.exit {
        Exit::BrokenPipe => failure,
        _ => failure.context(&shown),
    })?;
    let problems = dump.problems;
    dump.item(&Item::Summary {
        path: &shown,
        contents,
        problems,
    })
}

#[cfg(test)]
mod tests;
