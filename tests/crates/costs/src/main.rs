//! Measures hot paths in instructions, which unlike time does not depend on machine load.
//!
//! `count` runs each path under callgrind, which counts only the iterations after the setup and a
//! warm-up. The baseline is `docs/internals/costs.tsv`, and `costs-quick.tsv` for the cargo profile
//! `quick`.

mod callgrind;
mod paths;
mod table;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};

use paths::PATHS;
use table::Table;

#[derive(Parser)]
#[command(about = "Count the instructions of the hot paths")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Count the instructions of all paths and compare them with a baseline.
    Count {
        /// Baseline file.
        #[arg(default_value = "docs/internals/costs.tsv")]
        table: PathBuf,
        /// Update the baseline instead of comparing.
        #[arg(long)]
        write: bool,
    },
    /// Run one path, for profiling with callgrind or perf.
    Run {
        /// Name of the path, as in the baseline file.
        path: String,
        /// Number of iterations, which follow a warm-up of the same length.
        times: u64,
    },
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Count { table, write } => count(&table, write),
        Command::Run { path, times } => run(&path, times),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla-costs: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(name: &str, times: u64) -> Result<()> {
    let path = PATHS.iter().find(|path| path.name == name);
    let path = path.with_context(|| {
        let names: Vec<_> = PATHS.iter().map(|path| path.name).collect();
        format!("unknown path {name}; available: {}", names.join(", "))
    })?;
    let mut once = (path.prepare)()?;
    for _ in 0..times {
        once()?;
    }
    callgrind::run_counted(&mut once, times)
}

fn count(file: &std::path::Path, write: bool) -> Result<()> {
    let mut counted = Table::default();
    for path in PATHS {
        let instructions = callgrind::count(path.name)?;
        println!("{:<18} {instructions:>9}  {}", path.name, path.description);
        counted.set(path.name, instructions);
    }
    if write {
        return counted.write(file);
    }
    let changes = Table::read(file)?.changes(&counted);
    for change in &changes {
        println!("{change}");
    }
    ensure!(
        changes.is_empty(),
        "{} paths differ from {}; if that is intended, run: just costs --write",
        changes.len(),
        file.display()
    );
    Ok(())
}
