//! Counts the instructions of a hot path with callgrind.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::paths::Iteration;

/// Iterations per measurement; enough to amortize occasional work such as writing an index entry.
const ITERATIONS: u64 = 256;

/// Runs the iterations that [`count`] measures. Callgrind finds this function by its name.
#[inline(never)]
pub(crate) fn run_counted(once: &mut Iteration, times: u64) -> Result<()> {
    (0..times).try_for_each(|_| once())
}

/// Returns the number of instructions per iteration of a hot path. It excludes the setup, whose
/// count differs by millions between two runs.
pub(crate) fn count(path: &str) -> Result<u64> {
    let program = std::env::current_exe().context("find this program")?;
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg("--toggle-collect=ottla_costs::callgrind::run_counted")
        .arg(program)
        .args(["run", path, &ITERATIONS.to_string()])
        .output()
        .context("run valgrind (is it installed?)")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "valgrind: {stderr}");
    let collected = stderr
        .lines()
        .find_map(|line| line.split_once("Collected : "));
    let (_, number) = collected.with_context(|| format!("no count in: {stderr}"))?;
    let total: u64 = number
        .trim()
        .parse()
        .context("parse the instruction count")?;
    ensure!(total > 0, "callgrind has not found `run_counted`");
    Ok(total / ITERATIONS)
}
