//! Finds the fewest faults of a failed run that still make it fail.
//!
//! Most bugs need no fault or a single fault, so those candidates are tried first. After that, ever
//! smaller chunks of the faults are removed, as in delta debugging (Zeller and Hildebrandt, 2002).

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use crate::{
    error::{ChaosError, Result},
    fault::Round,
    finding::FindingKind,
    history::EventKind,
    outcome::{NO_FAULT, Outcome, Shrinking, Verdict},
    run::{Faults, Hooks, Plan, run},
    scenario,
};

/// How often the smallest scenario is run in all.
const RUNS_OF_RESULT: usize = 3;
/// The search stops after this fraction of the time budget, which leaves time to repeat the
/// smallest scenario.
const SEARCH_SHARE: f64 = 0.8;
/// The longest that the first run without faults takes.
const FAULTLESS_MAX: Duration = Duration::from_secs(20);
/// If the rounds before a round were removed, it waits at least this long, so that it still comes
/// after the first automatic commit.
const WARM_UP: Duration = Duration::from_secs(6);

/// Runs `plan` again with subsets of the faults of `failed`, and returns the failed run with the
/// fewest.
///
/// No run starts after `budget` has elapsed or after an interrupt. A run that cannot start ends the
/// search.
pub async fn shrink(plan: &Plan, hooks: &Hooks, failed: Outcome, budget: Duration) -> Outcome {
    let began = Instant::now();
    let suspects = suspects(&failed);
    let mut shrinker = Shrinker {
        plan,
        hooks,
        rounds: failed.rounds.clone(),
        kind: failed.main_finding().map(|finding| finding.kind),
        faultless: Duration::from_millis(failed.duration_ms).min(FAULTLESS_MAX),
        deadline: began + budget.mul_f64(SEARCH_SHARE),
        tried: BTreeSet::new(),
        smallest: Vec::from_iter(0..failed.faults.len()),
        summary: Shrinking {
            faults_before: failed.faults.len(),
            faults_after: failed.faults.len(),
            runs: 1,
            failed_runs: 1,
            cut_short: None,
        },
        outcome: failed,
    };
    let mut searched = search(&suspects, async |subset| shrinker.try_subset(subset).await).await;
    // The remaining faults may matter only because they make the run longer, so also try an equally
    // long run without faults.
    let end_ms = shrinker
        .outcome
        .fault_windows()
        .last()
        .map_or(0, |window| window.end_ms);
    if searched.is_ok()
        && !shrinker.smallest.is_empty()
        && Duration::from_millis(end_ms) > shrinker.faultless
    {
        shrinker.faultless = Duration::from_millis(end_ms);
        searched = shrinker.try_subset(&[]).await.map(drop);
    }
    shrinker.summary.cut_short = searched.err().map(|error| error.0);
    shrinker.deadline = began + budget;
    (hooks.progress)("shrinking: repeating the result, to see how often it fails");
    let rounds = shrinker.select(&shrinker.smallest);
    while shrinker.summary.runs < RUNS_OF_RESULT
        && let Ok(outcome) = shrinker.run(&rounds).await
    {
        shrinker.summary.runs += 1;
        shrinker.summary.failed_runs += usize::from(shrinker.fails_alike(&outcome));
    }
    shrinker.outcome.shrinking = Some(shrinker.summary);
    shrinker.outcome
}

/// Returns the indexes of all faults, the most suspect first: the faults in the main finding's
/// story, and then the remaining faults from last to first.
fn suspects(failed: &Outcome) -> Vec<usize> {
    let story = failed
        .main_finding()
        .map_or(&[][..], |finding| &finding.story);
    let mut indexes = Vec::from_iter((0..failed.faults.len()).rev());
    indexes.sort_by_key(|index| {
        let start_ms = failed.faults[*index].start_ms;
        let position = story
            .iter()
            .position(|step| step.kind == EventKind::Fault && step.at_ms == start_ms);
        position.unwrap_or(usize::MAX)
    });
    indexes
}

/// Calls `fails` with ever smaller subsets of `suspects`. The last subset for which it returns
/// `true` is the result.
async fn search(
    suspects: &[usize],
    mut fails: impl AsyncFnMut(&[usize]) -> Result<bool>,
) -> Result {
    if suspects.is_empty() || fails(&[]).await? || suspects.len() == 1 {
        return Ok(());
    }
    for suspect in suspects {
        if fails(&[*suspect]).await? {
            return Ok(());
        }
    }
    let mut needed = suspects.to_vec();
    let mut size = needed.len() / 2;
    while size > 0 {
        // Remove chunks starting from the end, where the least suspect faults are.
        let mut end = needed.len();
        while end > 0 {
            let start = end.saturating_sub(size);
            let rest = [&needed[..start], &needed[end..]].concat();
            if rest.len() > 1 && fails(&rest).await? {
                needed = rest;
            }
            end = start;
        }
        size /= 2;
    }
    Ok(())
}

struct Shrinker<'a> {
    plan: &'a Plan,
    hooks: &'a Hooks,
    /// The rounds of the first run. A subset is a list of indexes into the sequence of all their
    /// faults.
    rounds: Vec<Round>,
    /// The kind of finding to reproduce. `None` if the cluster failed, and not the application.
    kind: Option<FindingKind>,
    /// The length of the run without faults.
    faultless: Duration,
    deadline: Instant,
    /// The scenarios that have been run.
    tried: BTreeSet<String>,
    /// The smallest subset that has failed so far. `outcome` is the result of its run.
    smallest: Vec<usize>,
    outcome: Outcome,
    summary: Shrinking,
}

impl Shrinker<'_> {
    async fn try_subset(&mut self, subset: &[usize]) -> Result<bool> {
        let rounds = self.select(subset);
        if !self.tried.insert(scenario::print(&rounds)) {
            return Ok(false);
        }
        let outcome = self.run(&rounds).await?;
        if !self.fails_alike(&outcome) {
            return Ok(false);
        }
        self.smallest = subset.to_vec();
        self.summary.faults_after = subset.len();
        // Without `--reset`, a run without faults may fail only because of what the first run left
        // in a database, so keep the earlier outcome.
        if !subset.is_empty() || self.plan.reset.is_some() {
            self.outcome = Outcome {
                seed: self.outcome.seed,
                ..outcome
            };
        }
        Ok(true)
    }

    fn fails_alike(&self, outcome: &Outcome) -> bool {
        match self.kind {
            Some(kind) => outcome
                .failed_findings()
                .any(|finding| finding.kind.is_like(kind)),
            None => !outcome.failures.is_empty(),
        }
    }

    fn select(&self, subset: &[usize]) -> Vec<Round> {
        if subset.is_empty() {
            return vec![Round {
                wait: self.faultless,
                faults: Vec::new(),
            }];
        }
        let mut selected = Vec::new();
        let mut indexes = 0..;
        for (position, mut round) in self.rounds.iter().cloned().enumerate() {
            round
                .faults
                .retain(|_| indexes.next().is_some_and(|index| subset.contains(&index)));
            if selected.is_empty() && position > 0 {
                round.wait = round.wait.max(WARM_UP);
            }
            if !round.faults.is_empty() {
                selected.push(round);
            }
        }
        selected
    }

    async fn run(&self, rounds: &[Round]) -> Result<Outcome> {
        let interrupted = || ChaosError("it was interrupted".to_owned());
        if self.hooks.is_interrupted() {
            return Err(interrupted());
        }
        if Instant::now() >= self.deadline {
            return Err(ChaosError("its time was up".to_owned()));
        }
        let faults = match Vec::from_iter(rounds.iter().map(Round::to_string))
            .join("; ")
            .as_str()
        {
            "" => "no fault".to_owned(),
            list => format!("`{list}`"),
        };
        (self.hooks.progress)(&format!("shrinking: running with {faults}"));
        let plan = Plan {
            faults: Faults::Scenario((1..).zip(rounds.iter().cloned()).collect()),
            ..self.plan.clone()
        };
        let outcome = run(&plan, self.hooks).await?;
        if self.hooks.is_interrupted() {
            return Err(interrupted());
        }
        let result = match outcome.verdict {
            Verdict::Failed if self.fails_alike(&outcome) => "fails",
            Verdict::Failed => "fails in another way",
            Verdict::Inconclusive if outcome.gaps != [NO_FAULT] => "has no verdict",
            Verdict::Passed | Verdict::Inconclusive => "does not fail",
        };
        (self.hooks.progress)(&format!("shrinking: it {result} with {faults}"));
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_search_ends_at_exactly_the_faults_that_a_bug_needs() {
        let suspects = Vec::from_iter(0..7);
        for mask in 0..1 << suspects.len() {
            let needed = Vec::from_iter((0..7).filter(|index| mask >> index & 1 == 1));
            let mut smallest = suspects.clone();
            let fails = async |subset: &[usize]| {
                let fails = needed.iter().all(|index| subset.contains(index));
                if fails {
                    smallest = subset.to_vec();
                }
                Ok(fails)
            };
            search(&suspects, fails).await.unwrap();
            assert_eq!(smallest, needed);
        }
    }
}
