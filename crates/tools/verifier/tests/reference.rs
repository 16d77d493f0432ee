//! Property tests: histories from a correct reference log are valid, and each corrupting edit
//! triggers exactly the expected rules.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

#[path = "reference/copy_job.rs"]
mod copy_job;
#[path = "reference/edits.rs"]
mod edits;
#[path = "reference/queue.rs"]
mod queue;
#[path = "reference/world.rs"]
mod world;

use std::collections::BTreeSet;

use ottla_verifier::{RuleId, Severity, Verdict, format::Line, read_history, text, verify};
use proptest::prelude::*;

use copy_job::DEFECTS;
use edits::EDITS;
use world::World;

fn verify_lines(lines: &[Line<'_>]) -> Verdict {
    let file = world::file(lines);
    let history = read_history(file.as_slice()).unwrap_or_else(|error| panic!("{error}"));
    verify(&history)
}

fn found(verdict: &Verdict) -> BTreeSet<RuleId> {
    let is_anomaly = |group: &&ottla_verifier::Group| group.severity == Severity::Anomaly;
    verdict
        .groups
        .iter()
        .filter(is_anomaly)
        .map(|group| group.rule)
        .collect()
}

fn script() -> impl Strategy<Value = Vec<u32>> {
    proptest::collection::vec(any::<u32>(), 60..160)
}

proptest! {
    #[test]
    fn a_copy_job_violates_exactly_the_rules_of_its_defect(
        script in script(),
        defect in proptest::option::of(proptest::sample::select(DEFECTS)),
    ) {
        let file = copy_job::history(&script, defect.map(|(ending, _)| ending));
        let verdict = verify(&read_history(file.as_bytes()).unwrap());
        let expected = defect.iter().flat_map(|(_, rules)| *rules).copied().collect();
        prop_assert_eq!(found(&verdict), expected, "{}", text(&verdict));
    }

    #[test]
    fn a_history_from_a_correct_log_has_no_anomaly(script in script()) {
        let verdict = verify_lines(&World::play(&script).lines);
        prop_assert!(verdict.groups.is_empty(), "{}", text(&verdict));
        prop_assert!(verdict.unproven.is_empty(), "{}", text(&verdict));
    }

    #[test]
    fn each_corrupting_edit_of_a_history_triggers_exactly_the_expected_rules(
        script in script(),
        edit in 0..EDITS.len(),
        pick in any::<usize>(),
    ) {
        let mut world = World::play(&script);
        let (name, edit) = EDITS[edit];
        if let Some(expected) = edit(&mut world, pick) {
            let verdict = verify_lines(&world.lines);
            let expected: BTreeSet<RuleId> = expected.iter().copied().collect();
            prop_assert_eq!(found(&verdict), expected, "{}:\n{}", name, text(&verdict));
        }
    }
}

#[test]
fn every_corrupting_edit_applies_to_some_history_and_every_rule_is_triggered() {
    let mut seen = BTreeSet::new();
    for (name, edit) in EDITS {
        let mut times = 0;
        for seed in 0..40_u32 {
            let next =
                |number: u32| (number ^ seed.wrapping_mul(77_777)).wrapping_mul(2_654_435_761);
            let script: Vec<u32> = (0..140)
                .map(next)
                .map(|number| number ^ (number >> 15))
                .collect();
            if let Some(expected) = edit(&mut World::play(&script), seed as usize) {
                times += 1;
                seen.extend(expected.iter().copied());
            }
        }
        assert!(
            times >= 10,
            "{name} was possible in {times} of 40 histories"
        );
    }
    seen.extend(DEFECTS.iter().flat_map(|(_, rules)| *rules).copied());
    seen.extend(queue::RULES);
    let all: BTreeSet<RuleId> = RuleId::ALL
        .iter()
        .copied()
        .filter(|rule| !rule.is_informational())
        .collect();
    assert_eq!(seen, all);
}
