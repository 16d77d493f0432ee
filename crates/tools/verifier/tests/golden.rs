//! Compares the verifier's output for hand-written histories with golden files.
//!
//! `RULE-fires*` must trigger that rule. `RULE-near*` (near misses) and `RULE-info*` (unknown
//! outcomes) must be valid. Set `UPDATE_GOLDEN=1` to regenerate the expected files, then review the
//! diff.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::{collections::BTreeSet, fs, path::PathBuf};

use ottla_verifier::{
    Decision, RuleId, Severity, Verdict, read_history, text, verify, verify_without,
};

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("golden")
}

/// Returns the names of all golden histories.
fn names() -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(directory())
        .unwrap()
        .filter_map(|entry| {
            let name = entry.unwrap().file_name().into_string().unwrap();
            name.strip_suffix(".jsonl").map(str::to_owned)
        })
        .collect();
    names.sort();
    names
}

fn verdict_without(name: &str, disabled: &[RuleId]) -> Verdict {
    let text = fs::read(directory().join(format!("{name}.jsonl"))).unwrap();
    let history = read_history(text.as_slice()).unwrap_or_else(|error| panic!("{name}: {error}"));
    if disabled.is_empty() {
        verify(&history)
    } else {
        verify_without(&history, disabled)
    }
}

/// Returns the violated rules, and the informational rules that reported something.
fn anomalies(verdict: &Verdict) -> BTreeSet<RuleId> {
    let is_anomaly = |group: &&ottla_verifier::Group| {
        group.severity == Severity::Anomaly || group.rule.is_informational()
    };
    verdict
        .groups
        .iter()
        .filter(is_anomaly)
        .map(|group| group.rule)
        .collect()
}

/// Returns the rule that a golden history tests, based on its file name.
fn rule_of(name: &str) -> Option<RuleId> {
    RuleId::ALL
        .iter()
        .copied()
        .find(|rule| name.starts_with(rule.name()))
}

#[test]
fn every_golden_history_matches_its_expected_output() {
    for name in names() {
        let message = text(&verdict_without(&name, &[]));
        let path = directory().join(format!("{name}.expected"));
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&path, &message).unwrap();
        }
        let expected = fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(message, expected, "{name}");
    }
}

#[test]
fn violations_are_detected_and_near_misses_are_valid() {
    for name in names() {
        let Some(rule) = rule_of(&name) else { continue };
        let verdict = verdict_without(&name, &[]);
        let found = anomalies(&verdict);
        if name.contains("-fires") {
            assert!(
                found.contains(&rule),
                "{name} does not fire {rule}: {found:?}"
            );
        } else if !name.contains("-report") {
            assert!(!found.contains(&rule), "{name} fires {rule}");
            assert_eq!(
                verdict.decision,
                Decision::Valid,
                "{name}: {}",
                text(&verdict)
            );
        }
    }
}

#[test]
fn every_rule_has_a_violation_a_near_miss_and_an_unknown_outcome_and_can_be_disabled() {
    let names = names();
    for rule in RuleId::ALL {
        let of_rule = || names.iter().filter(|name| rule_of(name) == Some(*rule));
        for kind in ["-fires", "-near", "-info"] {
            assert!(
                of_rule().any(|name| name.contains(kind)),
                "{rule} has no golden{kind}"
            );
        }
        for name in of_rule().filter(|name| name.contains("-fires")) {
            let mut expected = anomalies(&verdict_without(name, &[]));
            expected.remove(rule);
            assert_eq!(
                anomalies(&verdict_without(name, &[*rule])),
                expected,
                "{name}"
            );
        }
    }
}
