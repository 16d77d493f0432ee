//! Structural checks of the workspace that the compiler and clippy do not cover.

mod cargo;
mod coverage;
mod docstrings;
mod edges;
mod errors;
mod files;
pub(crate) mod modules;
mod replica;
mod runtime;

use anyhow::{Result, bail};

/// Runs all checks and prints every problem found.
pub(crate) fn run() -> Result<()> {
    let mut problems = edges::check()?;
    problems.extend(coverage::check()?);
    problems.extend(docstrings::check()?);
    problems.extend(errors::check()?);
    problems.extend(files::check()?);
    problems.extend(modules::check()?);
    problems.extend(replica::check()?);
    problems.extend(runtime::check()?);
    for problem in &problems {
        eprintln!("tidy: {problem}");
    }
    if problems.is_empty() {
        println!("tidy: ok");
        return Ok(());
    }
    bail!("{} problems", problems.len())
}
