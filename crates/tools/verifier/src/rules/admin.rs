//! `admin-not-linearizable`: the admin operations on each resource are linearizable.
//!
//! The check uses the search of Wing, Gong and Lowe. It reports an unknown result if it exceeds its
//! step limit.

mod model;
mod search;

use std::collections::BTreeMap;

use crate::{
    finding::{Finding, Findings, RuleId, Witness},
    history::{AdminCall, History},
};

use super::ObservedOffsets;
use model::Call;
use search::Found;

pub(super) fn check(history: &History, _: &ObservedOffsets, findings: &mut Findings) {
    let mut names: BTreeMap<&str, Vec<&AdminCall>> = BTreeMap::new();
    for call in &history.admin {
        names
            .entry(history.texts.get(call.name))
            .or_default()
            .push(call);
    }
    for (name, calls) in names {
        let calls: Vec<Call<'_>> = calls
            .into_iter()
            .filter_map(|call| Call::new(history, call))
            .collect();
        match search::order(&calls) {
            Found::Order => {}
            Found::None => findings.anomaly(RuleId::AdminNotLinearizable, name, || explain(history, &calls)),
            Found::Unknown => findings.unproven.push(format!(
                "admin-not-linearizable: whether the {} operations on {name} can be put in order is \
                 unknown after {} steps",
                calls.len(),
                search::STEPS_MAX
            )),
        }
    }
}

/// Builds a finding from a minimal run of consecutive operations that is not linearizable, ending
/// at the first contradiction.
fn explain(history: &History, calls: &[Call<'_>]) -> Finding {
    let fails = |calls: &[Call<'_>]| search::order(calls) == Found::None;
    let mut completions: Vec<u64> = calls.iter().filter_map(|call| call.ends_at).collect();
    completions.sort_unstable();
    completions.dedup();
    let first_wrong = completions.partition_point(|until| !fails(&known_at(calls, *until)));
    let mut left = match completions.get(first_wrong) {
        Some(until) => known_at(calls, *until),
        None => calls.to_vec(),
    };
    while left.len() > 1 && fails(&left[1..]) {
        left.remove(0);
    }
    let witness = left.iter().map(|call| Witness {
        line: history.operation(call.operation).completed_line,
        says: call.describe(history),
    });
    Finding {
        summary: format!(
            "{} operations cannot have happened in any order",
            left.len()
        ),
        witness: witness.collect(),
    }
}

/// Returns the operations as they were known at time `until`. An operation that had not completed
/// by then has an unknown outcome.
fn known_at<'h>(calls: &[Call<'h>], until: u64) -> Vec<Call<'h>> {
    let begun = calls.iter().filter(|call| call.begins_at <= until);
    let known = begun.filter_map(|call| {
        let completed = call.ends_at.is_some_and(|end| end <= until);
        if completed {
            Some(call.clone())
        } else {
            call.clone().open()
        }
    });
    known.collect()
}
