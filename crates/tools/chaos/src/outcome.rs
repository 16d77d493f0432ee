//! The result of a run, which is also its JSON report.

use std::{cmp::Reverse, collections::BTreeSet, path::PathBuf, time::Duration};

use serde::Serialize;
use tempfile::TempDir;

use crate::{
    clock::{RunMs, seconds},
    error::ChaosError,
    fault::{Fault, Round},
    finding::{Finding, FindingKind, Policy, Severity, Step},
    observed::{Client, Series, Window},
    output::OutputLine,
    property::{Property, Status},
    starvation::Load,
};

/// The reason why a run without faults has no verdict. It is added only if there is no other reason
/// and no failure.
pub(crate) const NO_FAULT: &str = "no fault was injected";

/// Whether the cluster and the application passed a chaos run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Passed,
    Failed,
    /// Nothing failed, but the run lacks the evidence to pass. [`Outcome::gaps`] says why.
    #[default]
    #[serde(rename = "no_verdict")]
    Inconclusive,
}

/// The verdict of a chaos run with its evidence. It is serialized as the JSON report.
#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    pub verdict: Verdict,
    /// `None` if the faults came from a scenario.
    pub seed: Option<u64>,
    pub cluster: String,
    pub workload: String,
    pub duration_ms: RunMs,
    /// What the cluster did wrong.
    pub failures: Vec<String>,
    /// The time limits that the cluster exceeded. `decide` moves them to `failures`, or to `gaps`
    /// if the machine was overloaded.
    #[serde(skip)]
    pub(crate) timeouts: Vec<String>,
    #[serde(skip)]
    pub(crate) load: Load,
    /// Whether the application was stopped before it had done its work.
    #[serde(skip)]
    pub(crate) is_unfinished: bool,
    /// What was found about the application and its clients, the most important first.
    pub findings: Vec<Finding>,
    /// The properties that the run checked, with their results, and the properties that it could
    /// not check.
    pub properties: Vec<Property>,
    /// The faults that were not injected, as `--faults` names them.
    pub untried_faults: Vec<String>,
    /// The reasons why the run cannot pass even if nothing failed, such as missing evidence.
    pub gaps: Vec<String>,
    /// Remarks that do not affect the verdict.
    pub notes: Vec<String>,
    pub faults: Vec<Injected>,
    pub clients: Vec<Client>,
    pub leaders: Vec<Leaders>,
    /// The records that were written and delivered per second.
    pub throughput: Vec<Series>,
    /// For each group, its consumer lag in offsets over time.
    pub lag: Vec<Series>,
    /// What the instances did. Fetches, writes and commits are a sample.
    pub events: Vec<Step>,
    /// What the instances printed around the main finding, or else in the whole run, abridged.
    pub output: Vec<OutputLine>,
    /// What the command of `--check` printed, abridged.
    pub check_output: Vec<String>,
    /// The rounds that were started, in the format of `--scenario`.
    pub scenario: String,
    /// The rounds that were started. Their faults correspond one to one to `faults`.
    #[serde(skip)]
    pub(crate) rounds: Vec<Round>,
    /// The result of shrinking, if the run was repeated to find the fewest faults that fail.
    pub shrinking: Option<Shrinking>,
    /// For how long a node may stay demoted after the latest round.
    #[serde(skip)]
    pub(crate) healthy_period: Duration,
    /// The directory with the instances' output and the nodes' logs and data, if
    /// [`Outcome::keep_files`] has kept it.
    pub directory: Option<PathBuf>,
    /// The run's temporary directory, until [`Outcome::keep_files`] keeps or deletes it.
    #[serde(skip)]
    pub(crate) files: Option<TempDir>,
}

/// The result of the search for the fewest faults that still fail.
#[derive(Debug, Serialize)]
pub struct Shrinking {
    /// The number of faults in the first failed run.
    pub faults_before: usize,
    /// The fewest faults with which a run failed. If this is 0 and no `--reset` was given, the
    /// outcome still describes the first run.
    pub faults_after: usize,
    /// How often the smallest scenario was run. `failed_runs` of these runs had the same failure.
    pub runs: usize,
    pub failed_runs: usize,
    /// Why the search did not try all its candidates.
    pub cut_short: Option<String>,
}

/// A fault that was injected, with its times and the evidence of its effect.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Injected {
    pub kind: &'static str,
    /// The fault as a sentence, such as "node 2 (controller) is killed".
    pub description: String,
    /// The nodes that the fault hit. Empty for a fault of the application.
    pub nodes: Vec<i32>,
    pub start_ms: RunMs,
    pub end_ms: RunMs,
    /// When the cluster was healthy again. `None` if that was not seen.
    pub recovered_ms: Option<RunMs>,
    /// What showed that the fault took effect. `None` if nothing did.
    pub evidence: Option<String>,
    /// The result of the probe writes during the fault. `None` if there were none.
    pub progress: Option<Progress>,
}

/// How long the probe writes of `ottla chaos` waited while a fault lasted (guarantee
/// `majority-stays-writable`).
#[derive(Clone, Debug, Serialize)]
pub struct Progress {
    pub longest_wait_ms: u64,
    /// The partitions that acknowledged no probe write within the time limit.
    pub stalled: Vec<String>,
}

/// Who led a partition or the controller quorum over time.
#[derive(Clone, Debug, Serialize)]
pub struct Leaders {
    pub name: String,
    /// The changes of the leader, as (time, node). The node is `None` if there was no leader, or
    /// the leader is unknown.
    pub changes: Vec<(RunMs, Option<i32>)>,
}

impl Outcome {
    /// Returns the outcome of a run that could not begin, or has not ended.
    pub fn not_run(seed: Option<u64>, error: ChaosError) -> Outcome {
        Outcome {
            seed,
            gaps: vec![error.0],
            ..Outcome::default()
        }
    }

    /// Returns the findings that fail the run.
    pub fn failed_findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings
            .iter()
            .filter(|finding| finding.severity == Severity::Failure)
    }

    /// Returns the finding that most likely caused the run's other failed findings.
    pub fn main_finding(&self) -> Option<&Finding> {
        self.failed_findings().next()
    }

    /// Keeps the run's directory if it can explain the verdict. Otherwise it is deleted now.
    pub fn keep_files(&mut self) {
        let is_needed = match self.verdict {
            Verdict::Passed => false,
            Verdict::Failed => true,
            Verdict::Inconclusive => !self.output.is_empty(),
        };
        self.directory = self.files.take().filter(|_| is_needed).map(TempDir::keep);
    }

    /// Says what shrinking has found, if it was asked for.
    pub fn shrinking_summary(&self) -> Option<String> {
        let Shrinking {
            faults_before,
            faults_after,
            runs,
            failed_runs,
            cut_short,
        } = self.shrinking.as_ref()?;
        let faults = Vec::from_iter(self.rounds.iter().map(|round| format!("`{round}`")));
        let caveat = "unless this run has left bad state behind, which --reset must remove";
        let result = match faults_after {
            0 if self.faults.is_empty() => "It needs no fault at all".to_owned(),
            0 => format!("It needs no fault at all, {caveat}"),
            count => format!(
                "Shrinking left {count} of the {faults_before} faults: {}",
                faults.join(", then ")
            ),
        };
        let ending = cut_short
            .as_ref()
            .map(|reason| format!(" The search for fewer ended early: {reason}."));
        Some(format!(
            "{result}. That failed in {failed_runs} of {runs} runs.{}",
            ending.unwrap_or_default()
        ))
    }

    pub(crate) fn played(&self) -> impl Iterator<Item = &Fault> {
        self.rounds.iter().flat_map(|round| &round.faults)
    }

    pub(crate) fn fault_windows(&self) -> Vec<Window> {
        let window = |fault: &Injected| Window {
            start_ms: fault.start_ms,
            end_ms: fault.recovered_ms.unwrap_or(self.duration_ms),
        };
        self.faults.iter().map(window).collect()
    }

    /// Sets the verdict. A failure counts even if the run is incomplete, unless it is a missed time
    /// limit on an overloaded machine.
    pub(crate) fn decide(&mut self, policy: &Policy) {
        let mut excused = BTreeSet::new();
        for finding in &mut self.findings {
            finding.severity = match policy.get(&finding.kind) {
                Some(Severity::Failure) => Severity::Failure,
                Some(highest) => finding.severity.min(*highest),
                None => finding.severity,
            };
            let may_be_starved =
                finding.kind.depends_on_time() && !matches!(self.load, Load::Normal);
            if may_be_starved && finding.severity == Severity::Failure {
                finding.severity = Severity::Warning;
                excused.insert(finding.kind);
            }
        }
        self.findings
            .sort_by_key(|finding| (Reverse(finding.severity), finding.kind));
        self.decide_properties(&excused);
        let is_late = !self.timeouts.is_empty() || !excused.is_empty();
        match &self.load {
            Load::Busy(_) if !is_late => {}
            Load::Busy(evidence) | Load::Starved(evidence) => {
                self.gaps
                    .push(format!("the machine was starved: {evidence}"));
                self.gaps.append(&mut self.timeouts);
            }
            Load::Normal => self.failures.append(&mut self.timeouts),
        }
        for fault in self.faults.iter().filter(|fault| fault.evidence.is_none()) {
            let gap = format!(
                "nothing shows that this fault took effect: {}",
                fault.description
            );
            self.gaps.push(gap);
        }
        let has_failed = !self.failures.is_empty() || self.main_finding().is_some();
        if self.faults.is_empty() && self.gaps.is_empty() && !has_failed {
            self.gaps.push(NO_FAULT.to_owned());
        }
        if self.is_unfinished && !has_failed {
            self.gaps.push(
                "the application did not finish its work, so its results were not checked"
                    .to_owned(),
            );
        }

        self.verdict = if has_failed {
            Verdict::Failed
        } else if self.gaps.is_empty() {
            Verdict::Passed
        } else {
            Verdict::Inconclusive
        };
    }

    /// Sets the status of each property that a finding refutes. `excused` has the kinds of findings
    /// that an overloaded machine may have caused.
    fn decide_properties(&mut self, excused: &BTreeSet<FindingKind>) {
        for property in &mut self.properties {
            let mut findings = self.findings.iter();
            let Some(worst) = findings.find(|found| property.refuted_by.contains(&found.kind))
            else {
                continue;
            };
            if worst.severity == Severity::Failure {
                property.status = Status::Failed;
                property.remark = None;
            } else if excused.contains(&worst.kind) {
                property.status = Status::NotChecked;
                property.remark = Some("the machine was starved".to_owned());
            } else {
                property.status = Status::Allowed;
                property.remark = Some(format!("it does not hold: {}", worst.kind));
            }
        }
    }

    /// Returns the verdict in one line, such as "PASSED: 7 faults in 64.2 s, seed 5".
    pub fn headline(&self) -> String {
        let word = match self.verdict {
            Verdict::Passed => "PASSED",
            Verdict::Failed => "FAILED",
            Verdict::Inconclusive => "NO VERDICT",
        };
        let count = self.faults.len();
        let plural = if count == 1 { "" } else { "s" };
        let seed = self.seed.map(|seed| format!(", seed {seed}"));
        let time = seconds(self.duration_ms);
        let seed = seed.unwrap_or_default();
        let failed = self.failed_findings();
        let kinds =
            Vec::from_iter(BTreeSet::from_iter(failed.map(|found| found.kind.name()))).join(", ");
        let kinds = if kinds.is_empty() {
            kinds
        } else {
            format!(" ({kinds})")
        };
        format!("{word}{kinds}: {count} fault{plural} in {time}{seed}")
    }
}

impl Injected {
    pub fn held(&self) -> String {
        seconds(self.end_ms.saturating_sub(self.start_ms))
    }

    /// Says which partitions took no write while the fault lasted, if there were any.
    pub(crate) fn stall(&self) -> Option<String> {
        let progress = self
            .progress
            .as_ref()
            .filter(|found| !found.stalled.is_empty())?;
        Some(format!(
            "{} took no write for {}, although only one node had a fault (guarantee majority-stays-writable): {}",
            progress.stalled.join(", "),
            seconds(progress.longest_wait_ms),
            self.description
        ))
    }

    /// Returns the time from the end of the fault until the cluster was healthy.
    pub fn recovery(&self) -> String {
        let recovery = |at: RunMs| seconds(at.saturating_sub(self.end_ms));
        self.recovered_ms.map_or("unknown".to_owned(), recovery)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(kind: FindingKind) -> Finding {
        Finding::new(kind, 0, String::new())
    }

    fn verdict(change: impl FnOnce(&mut Outcome)) -> Verdict {
        let finding = found(FindingKind::Redelivered);
        let mut outcome = Outcome {
            faults: vec![Injected {
                evidence: Some("the process had exited".to_owned()),
                ..Injected::default()
            }],
            findings: vec![finding],
            ..Outcome::default()
        };
        change(&mut outcome);
        outcome.decide(
            &[
                (FindingKind::Reordered, Severity::Warning),
                (FindingKind::Resent, Severity::Failure),
            ]
            .into(),
        );
        outcome.verdict
    }

    #[test]
    fn a_run_passes_only_with_evidence_that_its_faults_took_effect() {
        assert_eq!(verdict(|_| {}), Verdict::Passed);
        assert_eq!(verdict(|o| o.faults.clear()), Verdict::Inconclusive);
        assert_eq!(
            verdict(|o| o.faults[0].evidence = None),
            Verdict::Inconclusive
        );
        assert_eq!(verdict(|o| o.gaps.push("x".into())), Verdict::Inconclusive);
    }

    #[test]
    fn a_run_that_ended_early_does_not_pass() {
        assert_eq!(verdict(|o| o.is_unfinished = true), Verdict::Inconclusive);
    }

    #[test]
    fn a_property_with_an_allowed_or_excused_finding_has_not_passed() {
        let kinds = [
            FindingKind::Lost,
            FindingKind::Duplicated,
            FindingKind::Stuck,
            FindingKind::Skipped,
        ];
        let mut outcome = Outcome {
            properties: kinds.map(|kind| Property::new("", &[kind])).into(),
            findings: kinds[..3].iter().copied().map(found).collect(),
            load: Load::Busy(String::new()),
            ..Outcome::default()
        };
        outcome.decide(&[(FindingKind::Duplicated, Severity::Warning)].into());
        assert_eq!(
            Vec::from_iter(outcome.properties.iter().map(|property| property.status)),
            [
                Status::Failed,
                Status::Allowed,
                Status::NotChecked,
                Status::Passed
            ]
        );
    }

    #[test]
    fn the_policy_decides_which_kinds_of_findings_fail_the_run() {
        assert_eq!(
            verdict(|o| o.findings.push(found(FindingKind::Reordered))),
            Verdict::Passed
        );
        assert_eq!(
            verdict(|o| o.findings.push(found(FindingKind::Resent))),
            Verdict::Failed
        );
    }

    #[test]
    fn an_overloaded_machine_excuses_a_missed_time_limit_but_not_lost_records() {
        let starved = |kind| {
            verdict(|outcome| {
                outcome.load = Load::Busy(String::new());
                outcome.findings.push(found(kind));
            })
        };
        assert_eq!(starved(FindingKind::Behind), Verdict::Inconclusive);
        assert_eq!(starved(FindingKind::Lost), Verdict::Failed);
        assert_eq!(starved(FindingKind::Stalled), Verdict::Passed);
        assert_eq!(
            verdict(|o| o.load = Load::Starved(String::new())),
            Verdict::Inconclusive
        );
        assert_eq!(verdict(|o| o.timeouts.push("x".into())), Verdict::Failed);
    }

    #[test]
    fn a_failure_fails_the_run_even_without_evidence_that_a_fault_took_effect() {
        let lost = |outcome: &mut Outcome| {
            outcome.faults.clear();
            outcome.findings[0].severity = Severity::Failure;
        };
        assert_eq!(verdict(lost), Verdict::Failed);
        assert_eq!(verdict(|o| o.failures.push("x".into())), Verdict::Failed);
    }
}
