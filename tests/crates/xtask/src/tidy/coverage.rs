//! The rule that the code has each log message that a seed search must reach.
//!
//! A search that demands coverage would look for a reworded message until its time limit.

use std::fs;

use anyhow::Result;

use super::files;

const POINTS: &str = "tests/crates/sim/coverage.txt";

pub(crate) fn check() -> Result<Vec<String>> {
    let root = crate::root();
    let points = fs::read_to_string(root.join(POINTS))?;
    let messages = points.lines().filter_map(|line| line.strip_prefix("log: "));
    let mut missing = Vec::from_iter(messages.map(|message| format!("\"{message}\"")));
    let mut paths = Vec::new();
    files::collect(&root.join("crates"), &mut paths)?;
    for path in paths {
        let text = fs::read_to_string(&path)?;
        missing.retain(|literal| !text.contains(literal));
    }
    let problem = |literal| format!("{POINTS}: no code logs {literal}");
    Ok(missing.iter().map(problem).collect())
}
