//! Removes the faults that a failure does not need, and writes the rest as a scenario.

use crate::{Factor, Fault, Outcome, Params, run_plan};

/// Returns the traced outcome of the smallest fault plan found that still violates invariant `id`.
#[must_use]
pub fn shrink(params: &Params, id: &str, runs_max: usize) -> Outcome {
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
    run_plan(params.clone(), plan, true)
}

/// Returns the source code of a [`crate::Scenario`] that repeats a run, given its
/// [`Outcome::faults`].
#[must_use]
pub fn script(params: &Params, faults: &[Fault]) -> String {
    let mut lines = vec![format!("Scenario::random({})", params.seed)];
    for factor in Factor::all().filter(|factor| params.mix.has(*factor)) {
        lines.push(match factor {
            Factor::Feature(feature) => format!("    .with(Feature::{feature:?})"),
            Factor::Fault(kind) => format!("    .with(FaultKind::{kind:?})"),
            Factor::Recovery(step) => format!("    .with(Recovery::{step:?})"),
        });
    }
    if params.mix.has_recovery() {
        lines.push("    .run_recoveries();".to_owned());
        return lines.join("\n");
    }
    lines.push("    .run(|cluster| {".to_owned());
    let mut now = 0;
    for fault in faults {
        let Fault {
            kind,
            lasts,
            choice,
            ..
        } = fault;
        let broker = fault.node.map_or(0, |node| node + 1);
        lines.push(format!("        cluster.run_for({});", fault.at - now));
        lines.push(format!(
            "        cluster.inject(Fault::new(FaultKind::{kind:?}, {broker}, {lasts}).variant({choice}));"
        ));
        now = fault.at;
    }
    lines.push(format!(
        "        cluster.run_for({});",
        params.faults_until - now
    ));
    lines.push("    });".to_owned());
    lines.join("\n")
}
