//! Workspace maintenance: `cargo xtask tidy` checks the structure, and `cargo xtask docs` generates
//! the configuration reference.

mod docs;
mod tidy;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(about = "Workspace maintenance tasks")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check crate dependencies, import cycles, docstrings, error types and use of unsafe code.
    Tidy,
    /// Print the import graph of a crate's top-level modules, lowest layer first.
    Modules {
        /// The name of the crate's directory.
        #[arg(default_value = "broker")]
        name: String,
    },
    /// Generate docs/reference/configuration.md from the key tables.
    Docs {
        /// Only check that the page is up to date.
        #[arg(long)]
        check: bool,
    },
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Tidy => tidy::run(),
        Command::Modules { name } => tidy::modules::print(&name),
        Command::Docs { check } => docs::run(check),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the workspace root. It is resolved at run time, because clones that share a target
/// directory may also share this binary.
fn root() -> std::path::PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR");
    let here = std::path::PathBuf::from(package.unwrap_or_else(|| ".".into()));
    here.ancestors().nth(3).unwrap_or(&here).to_owned()
}
