//! Minimizes a failing run by removing faults that the failure does not need.

use crate::{Fault, Outcome, Params, run_plan};

/// Returns the smallest fault plan found that still violates invariant `id`, and its outcome.
#[must_use]
pub fn shrink(params: &Params, id: &str, runs_max: usize) -> (Vec<Fault>, Outcome) {
    let mut runs = 0;
    let mut plan = params.plan();
    let fails = |plan: &[Fault], with_lines: bool| {
        let outcome = run_plan(params.clone(), plan.to_vec(), with_lines);
        let same = outcome.failed().is_some_and(|violation| violation.id == id);
        same.then_some(outcome)
    };
    // Try removing halves of the plan, then quarters, down to single faults.
    let mut size = plan.len().div_ceil(2);
    while size > 0 && runs < runs_max {
        let mut from = 0;
        while from < plan.len() && runs < runs_max {
            let mut fewer = plan.clone();
            fewer.drain(from..(from + size).min(plan.len()));
            runs += 1;
            if fails(&fewer, false).is_some() {
                plan = fewer;
            } else {
                from += size;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    let outcome = run_plan(params.clone(), plan.clone(), true);
    (plan, outcome)
}
