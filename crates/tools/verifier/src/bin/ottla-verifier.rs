//! The `ottla-verifier` command: checks a history file, prints the verdict and sets the exit code.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Write},
    path::PathBuf,
    process::ExitCode,
};

use clap::{Parser, ValueEnum};
use ottla_verifier::{Decision, HistoryError, Verdict, json, read_history, text, verify};

/// The exit code for unreadable input. clap uses the same code for usage errors.
const BAD_INPUT: u8 = 2;

const AFTER: &str = "\
Exit codes: 0 valid, 1 anomalies, 2 the history cannot be read, 3 unproven: no anomaly, but the \
run had too little coverage.

Examples:
  ottla-verifier run.jsonl
  ottla-verifier --output json run.jsonl | jq '.groups[].rule'
  zstdcat run.jsonl.zst | ottla-verifier -

crates/tools/verifier/README.md has the rules and the format.";

/// Check a test run's history for lost, duplicated or reordered records
#[derive(Debug, Parser)]
#[command(version, after_help = AFTER)]
struct Arguments {
    /// History file in JSON Lines format, or `-` for standard input
    history: PathBuf,
    /// Output format
    #[arg(long, short, value_enum, default_value_t = Format::Text)]
    output: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// Human-readable text
    Text,
    /// A single JSON object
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
    // Ignore a closed pipe: the exit code still reports the verdict.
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
    Ok(verify(&read_history(input)?))
}
