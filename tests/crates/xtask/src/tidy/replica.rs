//! Keeps one replica, the crates `replication` and `partition`, small enough to read alone
//! (docs/internals/replication.md#replica-policy).

use anyhow::Result;

use super::modules;

const CRATES: [&str; 2] = ["crates/broker/replication", "crates/broker/partition"];

/// The most lines that the two crates may have together, with comments and without tests.
const LINES_MAX: usize = 11_800;

/// Features that only the broker's `policy.rs` may know.
const FEATURES: [&str; 3] = ["mirror", "restor", "bucket"];

/// The calls that remove the end of a log, and the one file that may make them.
const REMOVALS: [&str; 3] = [
    ".truncate_to(",
    ".truncate_fully_and_start_at(",
    ".quarantine_damage(",
];
const REMOVING_FILE: &str = "crates/broker/partition/src/reset.rs";

pub(crate) fn check() -> Result<Vec<String>> {
    let mut problems = Vec::new();
    let mut lines = 0;
    for package in CRATES {
        for (module, text) in modules::read_sources(&crate::root().join(package))? {
            problems.extend(check_file(&format!("{package}/src/{module}.rs"), &text));
            if !module.split('/').any(|part| part == "tests") {
                let code = text.split("#[cfg(test)]\nmod tests {").next();
                lines += code.map_or(0, |code| code.lines().count());
            }
        }
    }
    if lines > LINES_MAX {
        problems.push(format!(
            "one replica has {lines} lines, and may have {LINES_MAX}"
        ));
    }
    Ok(problems)
}

fn check_file(name: &str, text: &str) -> Vec<String> {
    let lowercase = text.to_lowercase();
    let features = FEATURES.iter().filter(|word| lowercase.contains(**word));
    let features =
        features.map(|word| format!("{name} says \"{word}\": a replica knows only its policy"));
    let removals = REMOVALS
        .iter()
        .filter(|call| name != REMOVING_FILE && text.contains(**call));
    let removals = removals.map(|call| format!("{name} calls {call}): only {REMOVING_FILE} may"));
    features.chain(removals).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_or_a_second_place_that_truncates_is_reported() {
        assert_eq!(check_file("a.rs", "/// A Mirror's log.").len(), 1);
        assert_eq!(check_file("a.rs", "log.truncate_to(end)").len(), 1);
        assert!(check_file(REMOVING_FILE, "log.truncate_to(end)").is_empty());
    }
}
