//! Keeps tokio out of the state machines: no chain of dependencies leads from one of them to it.
//!
//! The search follows the normal dependencies that Cargo has resolved for this platform, those of
//! third-party crates too. Of the state machine's own crate it also follows those of tests and build
//! scripts, so that none of its files can name tokio.
//!
//! It never enters `ottla-workspace-hack`, on which every crate depends, and which depends on tokio
//! to select its features. A crate can name only its direct dependencies and what those export, so
//! that edge is harmless while the hack has no code. That is checked here too.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs,
};

use anyhow::{Context, Result};
use serde_json::Value;

use super::cargo;

/// The pure crates, and the one that performs a replica's effects.
const WITHOUT_RUNTIME: [&str; 6] = [
    "ottla-coordinator",
    "ottla-ledger",
    "ottla-metadata",
    "ottla-partition",
    "ottla-placement",
    "ottla-replication",
];
const RUNTIME: &str = "tokio";
const HACK: &str = "ottla-workspace-hack";
const HACK_SOURCE: &str = "crates/common/workspace-hack/src/lib.rs";

pub(crate) fn check() -> Result<Vec<String>> {
    let metadata = cargo::metadata(&["--locked", "--filter-platform=host-tuple"])?;
    let graph = Graph::of(&metadata);
    let mut problems = Vec::from_iter(WITHOUT_RUNTIME.iter().filter_map(|name| graph.check(name)));
    let hack = fs::read_to_string(crate::root().join(HACK_SOURCE)).context("read the hack")?;
    if has_code(&hack) {
        problems.push(format!(
            "{HACK_SOURCE} has code, and could export {RUNTIME} to any crate"
        ));
    }
    Ok(problems)
}

fn has_code(source: &str) -> bool {
    let is_code = |line: &str| !line.is_empty() && !line.starts_with("//");
    source.lines().any(is_code)
}

/// The output of `cargo metadata`, by package id. An id tells two versions of a crate apart, and
/// stays the same if a manifest renames the dependency.
struct Graph<'a> {
    names: BTreeMap<&'a str, &'a str>,
    dependencies: BTreeMap<&'a str, &'a [Value]>,
}

impl<'a> Graph<'a> {
    fn of(metadata: &'a Value) -> Graph<'a> {
        let packages = list(&metadata["packages"]).iter();
        let nodes = list(&metadata["resolve"]["nodes"]).iter();
        Graph {
            names: packages
                .map(|package| (text(&package["id"]), text(&package["name"])))
                .collect(),
            dependencies: nodes
                .map(|node| (text(&node["id"]), list(&node["deps"])))
                .collect(),
        }
    }

    /// Reports a shortest chain of dependencies from the crate `name` to the runtime.
    fn check(&self, name: &str) -> Option<String> {
        let mut ids = self.dependencies.keys().copied();
        let Some(start) = ids.find(|id| self.names[id] == name) else {
            return Some(format!("{name} is not in the dependency graph"));
        };
        let mut seen = BTreeSet::from([start]);
        let mut queue = VecDeque::from([(start, name.to_owned())]);
        while let Some((id, chain)) = queue.pop_front() {
            for dependency in self.dependencies[id] {
                let kinds = list(&dependency["dep_kinds"]);
                let is_normal = kinds.iter().any(|kind| kind["kind"].is_null());
                let used = text(&dependency["pkg"]);
                let used_name = self.names[used];
                if used_name == HACK || !(is_normal || id == start) || !seen.insert(used) {
                    continue;
                }
                let chain = format!("{chain} -> {used_name}");
                if used_name == RUNTIME {
                    return Some(format!("{name} must not depend on {RUNTIME}: {chain}"));
                }
                queue.push_back((used, chain));
            }
        }
        None
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NORMAL: Option<&str> = None;
    const DEV: Option<&str> = Some("dev");

    /// Checks the crate `pure` in a graph with these edges, each from a user to what it uses.
    fn check_pure(edges: &[(&str, &str, Option<&str>)]) -> Option<String> {
        let names = BTreeSet::from_iter(edges.iter().flat_map(|(user, used, _)| [*user, *used]));
        let id = |name: &str| format!("{name}@1");
        let packages = names
            .iter()
            .map(|name| json!({"id": id(name), "name": name}));
        let nodes = names.iter().map(|name| {
            let own = edges.iter().filter(|(user, ..)| user == name);
            let deps =
                own.map(|(_, used, kind)| json!({"pkg": id(used), "dep_kinds": [{"kind": kind}]}));
            json!({"id": id(name), "deps": Vec::from_iter(deps)})
        });
        let metadata = json!({
            "packages": Vec::from_iter(packages),
            "resolve": {"nodes": Vec::from_iter(nodes)},
        });
        Graph::of(&metadata).check("pure")
    }

    #[test]
    fn an_indirect_dependency_on_the_runtime_is_reported_with_its_chain() {
        let edges = [("pure", "budget", NORMAL), ("budget", "tokio", NORMAL)];
        let expected = "pure must not depend on tokio: pure -> budget -> tokio";
        assert_eq!(check_pure(&edges).as_deref(), Some(expected));
    }

    #[test]
    fn only_the_tests_of_other_crates_may_use_the_runtime() {
        assert!(check_pure(&[("pure", "tokio", DEV)]).is_some());
        assert!(check_pure(&[("pure", "types", NORMAL), ("types", "tokio", DEV)]).is_none());
    }

    #[test]
    fn the_hack_may_depend_on_the_runtime_but_have_no_code() {
        assert!(check_pure(&[("pure", HACK, NORMAL), (HACK, "tokio", NORMAL)]).is_none());
        assert!(!has_code("//! Selects features.\n\n//! Nothing else.\n"));
        assert!(has_code("//! Selects features.\n\npub use tokio;\n"));
    }

    #[test]
    fn a_renamed_crate_does_not_escape_the_check() {
        assert!(check_pure(&[("renamed", "tokio", NORMAL)]).is_some());
    }
}
