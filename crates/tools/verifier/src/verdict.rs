//! The result of verifying a history: the findings and the run's coverage.

use serde::Serialize;

use crate::{
    evidence::{self, Evidence},
    finding::{Findings, Group, RuleId, Severity},
    history::History,
    rules,
};

/// The overall result of verifying a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    /// No anomaly was found, and the run had enough coverage.
    Valid,
    /// At least one guarantee was violated.
    Anomalies,
    /// No anomaly was found, but the run had too little coverage to be conclusive.
    Unproven,
}

impl Decision {
    /// Returns the process exit code for this result. Code 2 is reserved for unreadable input.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Valid => 0,
            Self::Anomalies => 1,
            Self::Unproven => 3,
        }
    }
}

/// The complete result of verifying a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// The name of the test run.
    pub run: String,
    /// The overall result of verifying a history.
    pub decision: Decision,
    /// The grouped findings: anomalies first, then informational reports.
    pub groups: Vec<Group>,
    /// The reasons why the run is inconclusive.
    pub unproven: Vec<String>,
    /// The run's coverage statistics.
    pub evidence: Evidence,
}

/// Applies every rule to the history and checks the run's coverage.
pub fn verify(history: &History) -> Verdict {
    verify_without(history, &[])
}

/// Verifies a history with some rules disabled, for testing the rules themselves.
pub fn verify_without(history: &History, disabled: &[RuleId]) -> Verdict {
    let mut findings = Findings::without(disabled);
    rules::check(history, &mut findings);
    let evidence = evidence::check_coverage(history, &mut findings);
    let unproven = std::mem::take(&mut findings.unproven);
    let groups = findings.into_groups();
    let decision = if groups
        .iter()
        .any(|group| group.severity == Severity::Anomaly)
    {
        Decision::Anomalies
    } else if unproven.is_empty() {
        Decision::Valid
    } else {
        Decision::Unproven
    };
    Verdict {
        run: history.header.run.clone(),
        decision,
        groups,
        unproven,
        evidence,
    }
}
