//! Asks Cargo for the workspace's packages and their dependencies.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// Returns the output of `cargo metadata` with these options.
pub(super) fn metadata(options: &[&str]) -> Result<Value> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version=1"])
        .args(options)
        .current_dir(crate::root())
        .output()
        .context("run cargo metadata")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cargo metadata: {stderr}");
    serde_json::from_slice(&output.stdout).context("parse cargo metadata")
}
