//! What the hot paths cost, in instructions: a number that does not depend on the machine's mood.
//!
//! `count` runs each path under callgrind, so many times and twice as often; the difference is the path's
//! own cost, without that of its preparation. The numbers of the last commit that changed them are in
//! `docs/internals/costs.tsv`.

mod callgrind;
mod paths;
mod table;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};

use paths::PATHS;
use table::Table;

#[derive(Parser)]
#[command(about = "What the hot paths cost, in instructions")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Counts all paths and compares them with a table.
    Count {
        /// The table.
        #[arg(default_value = "docs/internals/costs.tsv")]
        table: PathBuf,
        /// Brings it up to date.
        #[arg(long)]
        write: bool,
    },
    /// Runs one path, to be looked at with callgrind or perf.
    Run {
        /// As in the table.
        path: String,
        /// How often.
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
        format!("no path {name}; there are {}", names.join(", "))
    })?;
    let mut once = (path.prepare)()?;
    for _ in 0..times {
        once()?;
    }
    Ok(())
}

fn count(file: &std::path::Path, write: bool) -> Result<()> {
    let mut counted = Table::default();
    for path in PATHS {
        let instructions = callgrind::count(path.name)?;
        println!("{:<18} {instructions:>9}  {}", path.name, path.what);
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
        "{} paths cost what {} does not say; if that is meant: ottla-costs count --write",
        changes.len(),
        file.display()
    );
    Ok(())
}
