//! The verdict on a history: what was found, and whether it was looked for hard enough.

use serde::Serialize;

use crate::{
    evidence::{self, Evidence},
    finding::{Findings, Group, RuleId, Severity},
    history::History,
    rules,
};

/// In one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    /// Nothing is wrong, and the run was hard enough to tell.
    Valid,
    /// Promises were broken.
    Anomalies,
    /// Nothing wrong was found, and too little was looked at.
    Unproven,
}

impl Decision {
    /// The exit code of the program; 2 is for input that cannot be read.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Valid => 0,
            Self::Anomalies => 1,
            Self::Unproven => 3,
        }
    }
}

/// Everything there is to say of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// What the run is called.
    pub run: String,
    /// In one word.
    pub decision: Decision,
    /// Broken promises first, then what is only reported.
    pub groups: Vec<Group>,
    /// Why the run proves too little.
    pub unproven: Vec<String>,
    /// What there was to look at.
    pub evidence: Evidence,
}

/// Applies every rule and weighs the evidence.
pub fn judge(history: &History) -> Verdict {
    judge_without(history, &[])
}

/// Leaves rules out: for tests of the rules, which must need each of them.
pub fn judge_without(history: &History, disabled: &[RuleId]) -> Verdict {
    let mut findings = Findings::without(disabled);
    rules::check(history, &mut findings);
    let evidence = evidence::weigh(history, &mut findings);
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
