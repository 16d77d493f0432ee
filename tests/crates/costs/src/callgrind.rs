//! Counting a path's instructions.

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Enough that what happens now and then, such as an index entry, counts for its part.
const TIMES: u64 = 256;

/// Instructions that one pass takes.
pub(crate) fn count(path: &str) -> Result<u64> {
    let (once, twice) = (total(path, TIMES)?, total(path, 2 * TIMES)?);
    Ok(twice.saturating_sub(once) / TIMES)
}

fn total(path: &str, times: u64) -> Result<u64> {
    let program = std::env::current_exe().context("find this program")?;
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(program)
        .args(["run", path, &times.to_string()])
        .output()
        .context("run valgrind, of the package of that name")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "valgrind: {said}");
    let collected = said
        .lines()
        .find_map(|line| line.split_once("Collected : "));
    let (_, number) = collected.with_context(|| format!("no count in: {said}"))?;
    number.trim().parse().context("a count")
}
