//! Measures hot paths in instructions, which unlike time does not depend on machine load.
//!
//! `count` runs each path under callgrind for N and 2N iterations; the difference excludes the
//! setup cost. The baseline is `docs/internals/costs.tsv`.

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
        /// Do not count this path, for example because the build did not optimize it.
        #[arg(long, conflicts_with = "write")]
        skip: Option<String>,
    },
    /// Run one path, for profiling with callgrind or perf.
    Run {
        /// Name of the path, as in the baseline file.
        path: String,
        /// Number of iterations.
        times: u64,
    },
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Count { table, write, skip } => count(&table, write, skip.as_deref()),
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
    Ok(())
}

fn count(file: &std::path::Path, write: bool, skip: Option<&str>) -> Result<()> {
    let mut counted = Table::default();
    for path in PATHS.iter().filter(|path| Some(path.name) != skip) {
        let instructions = callgrind::count(path.name)?;
        println!("{:<18} {instructions:>9}  {}", path.name, path.description);
        counted.set(path.name, instructions);
    }
    if write {
        return counted.write(file);
    }
    let mut known = Table::read(file)?;
    if let Some(path) = skip {
        println!("!! SKIPPED the instruction count of {path}");
        known.remove(path);
    }
    let changes = known.changes(&counted);
    for change in &changes {
        println!("{change}");
    }
    ensure!(
        changes.is_empty(),
        "{} paths differ from {}; if that is intended, run: ottla-costs count --write",
        changes.len(),
        file.display()
    );
    Ok(())
}
