//! The result of a run, which is also its JSON report.

use std::path::PathBuf;

use serde::Serialize;

use crate::{clock::RunMs, observed::Client};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Passed,
    Failed,
    /// Nothing failed, but the run does not show that nothing would.
    #[default]
    #[serde(rename = "no_verdict")]
    Inconclusive,
}

#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    pub verdict: Verdict,
    /// `None` if the faults came from a scenario.
    pub seed: Option<u64>,
    pub cluster: String,
    pub workload: String,
    pub duration_ms: RunMs,
    /// What failed, apart from the findings of each client.
    pub failures: Vec<String>,
    /// Why the run cannot pass.
    pub gaps: Vec<String>,
    /// The checks that passed, and other remarks that do not affect the verdict.
    pub notes: Vec<String>,
    pub faults: Vec<Injected>,
    pub clients: Vec<Client>,
    pub leaders: Vec<Leaders>,
    /// The rounds that were started, in the format of `--scenario`.
    pub scenario: String,
    /// The nodes' logs and data and the workload's history, if they were kept.
    pub directory: Option<PathBuf>,
}

/// A fault as it happened.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Injected {
    pub kind: &'static str,
    /// The nodes and their role, such as "node 2 (controller)".
    pub target: String,
    pub nodes: Vec<i32>,
    pub start_ms: RunMs,
    pub end_ms: RunMs,
    /// When the cluster was healthy again. `None` if that was not seen.
    pub recovered_ms: Option<RunMs>,
    /// What showed that the fault took effect. `None` if nothing did.
    pub evidence: Option<String>,
}

/// Who led a partition or the controller quorum over time.
#[derive(Clone, Debug, Serialize)]
pub struct Leaders {
    pub name: String,
    /// (time, node) at each change. `None` if there was no leader, or it is unknown.
    pub changes: Vec<(RunMs, Option<i32>)>,
}

impl Outcome {
    /// Sets the verdict. A failure stands even if the run is incomplete.
    pub(crate) fn decide(&mut self) {
        for fault in self.faults.iter().filter(|fault| fault.evidence.is_none()) {
            let (kind, target) = (fault.kind, &fault.target);
            let gap = format!("nothing shows that {kind} of {target} took effect");
            self.gaps.push(gap);
        }
        if self.faults.is_empty() && self.gaps.is_empty() {
            self.gaps.push("no fault was injected".to_owned());
        }
        let mut findings = self.clients.iter().flat_map(|client| &client.findings);
        self.verdict = if !self.failures.is_empty() || findings.any(|found| found.is_failure) {
            Verdict::Failed
        } else if self.gaps.is_empty() {
            Verdict::Passed
        } else {
            Verdict::Inconclusive
        };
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
        let (time, seed) = (seconds(self.duration_ms), seed.unwrap_or_default());
        format!("{word}: {count} fault{plural} in {time}{seed}")
    }
}

impl Injected {
    pub fn held(&self) -> String {
        seconds(self.end_ms.saturating_sub(self.start_ms))
    }

    /// Returns the time from the end of the fault until the cluster was healthy.
    pub fn recovery(&self) -> String {
        let recovery = |at: RunMs| seconds(at.saturating_sub(self.end_ms));
        self.recovered_ms.map_or("unknown".to_owned(), recovery)
    }
}

/// Formats milliseconds as, for example, "2.5 s".
pub fn seconds(millis: u64) -> String {
    format!("{:.1} s", millis as f64 / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::Finding;

    fn verdict(change: impl FnOnce(&mut Outcome)) -> Verdict {
        let finding = Finding {
            kind: "redelivered",
            is_failure: false,
            count: 1,
            description: String::new(),
            fix: String::new(),
            at_ms: 0,
        };
        let mut outcome = Outcome {
            faults: vec![Injected {
                evidence: Some("the process had exited".to_owned()),
                ..Injected::default()
            }],
            clients: vec![Client {
                findings: vec![finding],
                ..Client::default()
            }],
            ..Outcome::default()
        };
        change(&mut outcome);
        outcome.decide();
        outcome.verdict
    }

    #[test]
    fn a_run_passes_only_with_evidence() {
        assert_eq!(verdict(|_| {}), Verdict::Passed);
        assert_eq!(verdict(|o| o.faults.clear()), Verdict::Inconclusive);
        assert_eq!(
            verdict(|o| o.faults[0].evidence = None),
            Verdict::Inconclusive
        );
        assert_eq!(verdict(|o| o.gaps.push("x".into())), Verdict::Inconclusive);
    }

    #[test]
    fn a_failure_stands_without_evidence() {
        let lost = |outcome: &mut Outcome| {
            outcome.faults.clear();
            outcome.clients[0].findings[0].is_failure = true;
        };
        assert_eq!(verdict(lost), Verdict::Failed);
        assert_eq!(verdict(|o| o.failures.push("x".into())), Verdict::Failed);
    }
}
