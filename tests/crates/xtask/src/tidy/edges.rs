//! The allowed dependencies between crates.
//!
//! A crate may depend only on lower layers. Adding an edge is a design change and needs its own
//! commit with a rationale.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use super::cargo;

/// Crates exempt from dependency rules: one only unifies features, and the other fuzzes every
/// decoder.
const EXEMPT: [&str; 2] = ["ottla-workspace-hack", "ottla-fuzz"];

/// The folders of `crates/`, from the lowest row of `crates/README.md` up. A crate may depend on
/// its own folder and on lower rows.
const FOLDER_ROWS: &[&[&str]] = &[
    &["common"],
    &["client", "cluster"],
    &["web", "broker", "controller"],
    &["tools", "gateway"],
    &["node"],
];

/// The workspace crates that each crate may depend on, from the lowest layer up.
const EDGES: &[(&str, &[&str])] = &[
    ("ottla-types", &[]),
    ("ottla-access", &[]),
    ("ottla-text", &[]),
    ("ottla-stats", &["types"]),
    ("ottla-tasks", &["types"]),
    ("ottla-ledger", &[]),
    ("ottla-budget", &["ledger", "tasks"]),
    // Injected bugs for mutation tests, behind a feature that shipped binaries never enable.
    ("ottla-mutants", &[]),
    ("ottla-golden", &["types"]),
    ("ottla-format", &["types"]),
    ("ottla-records", &["types"]),
    ("ottla-placement", &["types"]),
    ("ottla-replication", &["types", "mutants", "records"]),
    (
        "ottla-metadata",
        &[
            "ledger",
            "types",
            "access",
            "mutants",
            "records",
            "placement",
        ],
    ),
    (
        "ottla-coordinator",
        &["ledger", "types", "mutants", "records"],
    ),
    // Checks replica snapshots from the simulator or from `ottla cluster debug-check`.
    ("ottla-invariants", &["types", "records"]),
    ("ottla-security", &["ledger", "text", "types"]),
    ("ottla-storage", &["types", "format", "mutants", "records"]),
    // One replica knows neither the metadata, the bucket nor a runtime
    // (docs/internals/replication.md#replica-policy).
    (
        "ottla-partition",
        &[
            "ledger",
            "types",
            "stats",
            "mutants",
            "records",
            "replication",
            "storage",
        ],
    ),
    (
        "ottla-rpc",
        &[
            "tasks", "budget", "ledger", "types", "records", "security", "metadata",
        ],
    ),
    ("ottla-wire", &["types", "records"]),
    (
        "ottla-config",
        &["types", "text", "security", "access", "records"],
    ),
    ("ottla-events", &["ledger", "types", "metadata"]),
    (
        "ottla-bucket",
        &[
            "budget", "ledger", "types", "format", "records", "metadata", "security",
        ],
    ),
    (
        "ottla-controller-client",
        &["tasks", "events", "types", "replication", "metadata", "rpc"],
    ),
    (
        "ottla-broker",
        &[
            "tasks",
            "events",
            "budget",
            "ledger",
            "types",
            "access",
            "mutants",
            "controller-client",
            "stats",
            "records",
            "replication",
            "partition",
            "metadata",
            "storage",
            "rpc",
            "config",
        ],
    ),
    (
        "ottla-coordinator-runtime",
        &[
            "tasks",
            "events",
            "budget",
            "ledger",
            "types",
            "format",
            "mutants",
            "records",
            "metadata",
            "coordinator",
            "storage",
            "rpc",
            "broker",
        ],
    ),
    (
        "ottla-remote",
        &[
            "mutants",
            "tasks",
            "budget",
            "ledger",
            "types",
            "records",
            "metadata",
            "coordinator",
            "storage",
            "rpc",
            "config",
            "bucket",
            "broker",
            "coordinator-runtime",
        ],
    ),
    (
        "ottla-monitor",
        &[
            "access",
            "budget",
            "ledger",
            "types",
            "stats",
            "metadata",
            "coordinator",
            "rpc",
            "broker",
            "coordinator-runtime",
        ],
    ),
    (
        "ottla-controller",
        &[
            "tasks", "types", "format", "mutants", "metadata", "security", "rpc", "config",
        ],
    ),
    (
        "ottla-model",
        &["types", "mutants", "replication", "metadata", "invariants"],
    ),
    (
        "ottla-client",
        &["types", "records", "wire", "access", "security"],
    ),
    (
        "ottla-mirror",
        &[
            "mutants",
            "tasks",
            "types",
            "access",
            "records",
            "metadata",
            "coordinator",
            "rpc",
            "config",
            "client",
            "broker",
            "coordinator-runtime",
        ],
    ),
    ("ottla-bench", &["client"]),
    ("ottla-schema", &["types"]),
    ("ottla-record-text", &["records", "schema"]),
    ("ottla-search", &["records", "record-text"]),
    (
        "ottla-replay",
        &["types", "records", "record-text", "client"],
    ),
    (
        "ottla-registry",
        &["tasks", "budget", "ledger", "access", "schema", "client"],
    ),
    (
        "ottla-console",
        &[
            "tasks",
            "budget",
            "ledger",
            "access",
            "schema",
            "client",
            "registry",
            "metadata",
            "records",
            "record-text",
            "replay",
            "search",
            "security",
            "stats",
            "text",
        ],
    ),
    // Checks operation histories independently of the implementation.
    ("ottla-verifier", &[]),
    (
        "ottla-chaos",
        &[
            "client", "config", "mutants", "records", "security", "text", "verifier", "wire",
        ],
    ),
    (
        "ottla-sim",
        &[
            "tasks",
            "client",
            "mirror",
            "ledger",
            "types",
            "mutants",
            "records",
            "metadata",
            "coordinator",
            "storage",
            "rpc",
            "controller-client",
            "config",
            "broker",
            "coordinator-runtime",
            "invariants",
            "verifier",
            "bucket",
            "remote",
        ],
    ),
    (
        "ottla-gateway",
        &[
            "monitor",
            "tasks",
            "budget",
            "ledger",
            "types",
            "security",
            "access",
            "records",
            "metadata",
            "coordinator",
            "wire",
            "config",
            "broker",
            "coordinator-runtime",
            "remote",
        ],
    ),
    (
        "ottla-admin",
        &[
            "monitor",
            "stats",
            "events",
            "access",
            "broker",
            "config",
            "coordinator-runtime",
            "gateway",
            "metadata",
            "records",
            "rpc",
            "security",
            "types",
            "wire",
            "bucket",
            "remote",
            "mirror",
        ],
    ),
    (
        "ottla-server",
        &[
            "tasks",
            "events",
            "budget",
            "ledger",
            "types",
            "format",
            "security",
            "records",
            "metadata",
            "storage",
            "config",
            "broker",
            "coordinator-runtime",
            "stats",
            "monitor",
            "controller",
            "gateway",
            "admin",
            "registry",
            "access",
            "rpc",
            "client",
            "text",
            "console",
            "bucket",
            "remote",
            "mirror",
        ],
    ),
    (
        "ottla-cli",
        &[
            "record-text",
            "replay",
            "types",
            "format",
            "records",
            "storage",
            "wire",
            "invariants",
            "text",
            "client",
            "bench",
            "chaos",
            "placement",
            "access",
            "schema",
            "search",
            "security",
            "config",
        ],
    ),
    (
        "ottla",
        &[
            "config", "bucket", "remote", "metadata", "types", "mirror", "server", "cli",
        ],
    ),
    // Counts instructions on hot paths. Shipped crates must not depend on it.
    (
        "ottla-costs",
        &[
            "types",
            "records",
            "replication",
            "coordinator",
            "storage",
            "wire",
            "metadata",
            "security",
            "controller-client",
            "broker",
            "coordinator-runtime",
            "gateway",
        ],
    ),
    ("xtask", &["config"]),
];

/// Restricted third-party crates, each with the workspace crates that may use it.
const THIRD_PARTY: &[(&str, &[&str])] = &[
    (
        "tokio",
        &[
            "ottla-tasks",
            "ottla-budget",
            "ottla-rpc",
            "ottla-security",
            "ottla-costs",
            "ottla-sim",
            "ottla-controller-client",
            "ottla-bucket",
            "ottla-remote",
            "ottla-mirror",
            "ottla-broker",
            "ottla-coordinator-runtime",
            "ottla-monitor",
            "ottla-controller",
            "ottla-client",
            "ottla-bench",
            "ottla-registry",
            "ottla-console",
            "ottla-gateway",
            "ottla-admin",
            "ottla-server",
            "ottla-cli",
            "ottla",
            "ottla-chaos",
        ],
    ),
    (
        "tonic",
        &[
            "ottla-rpc",
            "ottla-controller-client",
            "ottla-broker",
            "ottla-coordinator-runtime",
            "ottla-controller",
        ],
    ),
    ("object_store", &["ottla-bucket"]),
    ("openraft", &["ottla-controller"]),
    ("rocksdb", &["ottla-controller"]),
    ("hyper", &["ottla-cli", "ottla-security", "ottla-server"]),
    (
        "rand",
        &[
            "ottla-broker",
            "ottla-chaos",
            "ottla-controller",
            "ottla-client",
            "ottla-gateway",
            "ottla-admin",
            "ottla-server",
        ],
    ),
    (
        "clap",
        &[
            "ottla-cli",
            "ottla",
            "ottla-costs",
            "ottla-model",
            "ottla-sim",
            "ottla-verifier",
            "xtask",
        ],
    ),
    ("anyhow", &["ottla", "ottla-costs", "xtask"]),
];

pub(crate) fn check() -> Result<Vec<String>> {
    let metadata = cargo::metadata(&["--no-deps", "--offline"])?;
    Ok(check_packages(
        metadata["packages"]
            .as_array()
            .context("a list of packages")?,
    ))
}

fn check_packages(packages: &[Value]) -> Vec<String> {
    let mut problems = Vec::new();
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        if EXEMPT.contains(&name) {
            continue;
        }
        let Some((_, allowed)) = EDGES.iter().find(|(listed, _)| *listed == name) else {
            problems.push(format!("{name} is not in the table of crate edges"));
            continue;
        };
        let folder = folder_of(&package["manifest_path"]);
        let dependencies = package["dependencies"]
            .as_array()
            .map_or(&[][..], Vec::as_slice);
        for dependency in dependencies {
            let used = dependency["name"].as_str().unwrap_or_default();
            // Dev-dependencies may be any third-party crate, but must follow the rules for
            // workspace crates.
            let in_tests = dependency["kind"].as_str() == Some("dev");
            problems.extend(check_edge(name, used, allowed, in_tests));
            if let (Some(from), Some(to)) = (folder, folder_of(&dependency["path"])) {
                problems.extend(check_folders(from, to).map(|rule| format!("{name}: {rule}")));
            }
        }
    }
    problems
}

/// Returns the folder of `crates/` that contains `path`, or `None` for any other path.
fn folder_of(path: &Value) -> Option<&str> {
    let path = Path::new(path.as_str()?);
    let below_crates = path.strip_prefix(crate::root().join("crates")).ok()?;
    below_crates.iter().next()?.to_str()
}

fn check_folders(from: &str, to: &str) -> Option<String> {
    let row = |folder| FOLDER_ROWS.iter().position(|row| row.contains(&folder));
    let is_below = row(to).is_some() && row(to) < row(from);
    (from != to && !is_below).then(|| format!("the folder {to} is not below the folder {from}"))
}

fn check_edge(name: &str, used: &str, allowed: &[&str], in_tests: bool) -> Option<String> {
    let is_ours = EDGES.iter().any(|(ours, _)| *ours == used);
    let short = used.strip_prefix("ottla-").unwrap_or(used);
    if used == "ottla-golden" && in_tests {
        return None;
    }
    if is_ours {
        return (!allowed.contains(&short)).then(|| format!("{name} must not depend on {used}"));
    }
    let (_, users) = THIRD_PARTY.iter().find(|(outside, _)| *outside == used)?;
    (!in_tests && !users.contains(&name)).then(|| format!("{name} must not use {used}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dependency_table_lists_every_crate_after_the_crates_that_it_may_use() {
        for (position, (name, allowed)) in EDGES.iter().enumerate() {
            for used in *allowed {
                let below = EDGES[..position]
                    .iter()
                    .any(|(lower, _)| lower.strip_prefix("ottla-") == Some(used));
                assert!(below, "{name} uses {used}, which is not below it");
            }
        }
    }

    #[test]
    fn a_folder_may_depend_only_on_itself_and_on_lower_rows() {
        let folder = |path: &str| {
            let path = Value::from(crate::root().join(path).to_str());
            folder_of(&path).map(str::to_owned)
        };
        assert_eq!(folder("crates/web/schema").as_deref(), Some("web"));
        assert_eq!(folder("tests/crates/golden"), None);
        assert!(check_folders("broker", "broker").is_none());
        assert!(check_folders("broker", "client").is_none());
        assert!(check_folders("broker", "tools").is_some());
        assert!(check_folders("broker", "controller").is_some());
        assert!(check_folders("broker", "unlisted").is_some());
    }

    #[test]
    fn a_forbidden_dependency_between_crates_is_reported() {
        assert!(check_edge("ottla-broker", "ottla-controller", &["types"], false).is_some());
        assert!(check_edge("ottla-broker", "ottla-types", &["types"], false).is_none());
        assert!(check_edge("ottla-storage", "tokio", &["types"], false).is_some());
        assert!(check_edge("ottla-storage", "tokio", &["types"], true).is_none());
        assert!(check_edge("ottla-storage", "bytes", &["types"], false).is_none());
    }
}
