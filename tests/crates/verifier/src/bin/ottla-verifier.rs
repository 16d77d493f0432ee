//! The command: reads a history, prints the verdict, ends with its exit code.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Write},
    path::PathBuf,
    process::ExitCode,
};

use clap::{Parser, ValueEnum};
use ottla_verifier::{Decision, HistoryError, Verdict, json, judge, read_history, text};

/// Input that cannot be read; clap ends with the same for a command line that cannot be.
const BAD_INPUT: u8 = 2;

const AFTER: &str = "\
Exit codes: 0 valid, 1 anomalies, 2 the history cannot be read, 3 unproven: nothing is wrong, and the \
run proves too little.

Examples:
  ottla-verifier run.jsonl
  ottla-verifier --output json run.jsonl | jq '.groups[].rule'
  zstdcat run.jsonl.zst | ottla-verifier -

docs/internals/verifier.md has the rules and the format.";

/// Judges the history of a run: lost, doubled, reordered, or never proven
#[derive(Debug, Parser)]
#[command(version, after_help = AFTER)]
struct Arguments {
    /// The history, JSON lines; `-` is standard input
    history: PathBuf,
    /// How the verdict looks
    #[arg(long, short, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// For people
    Text,
    /// One object, for scripts
    Json,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let verdict = match verdict(&arguments) {
        Ok(verdict) => verdict,
        Err(error) => {
            eprintln!("{}: {error}", arguments.history.display());
            return ExitCode::from(BAD_INPUT);
        }
    };
    let shown = match arguments.output {
        Format::Text => Ok(text(&verdict)),
        Format::Json => json(&verdict).map(|json| json + "\n"),
    };
    let written = shown.map_err(io::Error::from).and_then(|shown| {
        let mut out = io::stdout().lock();
        out.write_all(shown.as_bytes())?;
        out.flush()
    });
    // Whoever does not read all of it still gets the exit code.
    if let Err(error) = written
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        eprintln!("write the verdict: {error}");
    }
    let decision: Decision = verdict.decision;
    ExitCode::from(decision.exit_code())
}

fn verdict(arguments: &Arguments) -> Result<Verdict, HistoryError> {
    let input: Box<dyn BufRead> = match arguments.history.to_str() {
        Some("-") => Box::new(io::stdin().lock()),
        _ => Box::new(BufReader::with_capacity(
            1 << 20,
            File::open(&arguments.history)?,
        )),
    };
    Ok(judge(&read_history(input)?))
}
