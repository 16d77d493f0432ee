//! What the rules find, each with the lines of the history that show it.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

/// Findings of one rule about one subject that are kept with their witness; more are only counted.
const KEPT: usize = 4;

macro_rules! rules {
    ($($id:ident = $number:literal, $title:literal;)+) => {
        /// A rule of `docs/internals/verifier.md`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "the titles say it")]
        pub enum RuleId { $($id,)+ }

        impl RuleId {
            /// All rules, in order.
            pub const ALL: &[Self] = &[$(Self::$id,)+];

            /// What has gone wrong where the rule fires.
            pub const fn title(self) -> &'static str {
                match self { $(Self::$id => $title,)+ }
            }

            /// As the documentation calls it, such as `K-1`.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$id => concat!("K-", $number),)+ }
            }
        }
    };
}

rules! {
    K1 = 1, "inconsistent offset";
    K2 = 2, "duplicate";
    K3 = 3, "lost write";
    K4 = 4, "unseen";
    K5 = 5, "read of what was never written";
    K7 = 7, "skip within a poll";
    K8 = 8, "step back within a poll";
    K9 = 9, "skip between polls";
    K10 = 10, "step back between polls";
    K12 = 12, "records of one send out of order";
    K13 = 13, "sends out of order";
    K18 = 18, "gap";
    K19 = 19, "log end went back";
    K20 = 20, "committed offset went back";
    K21 = 21, "two owners";
    K22 = 22, "acknowledged elsewhere";
    K23 = 23, "leader epochs out of order";
    K25 = 25, "admin operations not linearizable";
    K26 = 26, "lag remains";
    K27 = 27, "latest value lost";
    K28 = 28, "deleted key came back";
}

impl fmt::Display for RuleId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl Serialize for RuleId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Whether a finding breaks a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// It does.
    Anomaly,
    /// It is allowed, and worth knowing.
    Report,
}

/// One line of the history, in words.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Witness {
    /// Its number in the file.
    pub line: u32,
    /// What it says about the finding.
    pub says: String,
}

/// One breach of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// What is wrong, in one line.
    pub summary: String,
    /// The lines that show it, in the order of the file.
    pub witness: Vec<Witness>,
}

/// All findings of one rule about one partition, name or group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Group {
    /// The rule.
    pub rule: RuleId,
    /// Whether it breaks a promise.
    pub severity: Severity,
    /// What it is about, such as `topic-3`.
    pub subject: String,
    /// How many there are.
    pub count: u64,
    /// The first of them.
    pub findings: Vec<Finding>,
}

/// Collects findings.
#[derive(Debug, Default)]
pub struct Findings {
    groups: BTreeMap<(Severity, RuleId, String), Group>,
    disabled: Vec<RuleId>,
    /// Why the history does not prove what it could.
    pub(crate) unproven: Vec<String>,
}

impl Findings {
    pub(crate) fn without(disabled: &[RuleId]) -> Self {
        Self {
            disabled: disabled.to_vec(),
            ..Self::default()
        }
    }

    /// Something that breaks a promise; what is said of it is put together only if it is kept.
    pub(crate) fn anomaly(
        &mut self,
        rule: RuleId,
        subject: &str,
        finding: impl FnOnce() -> Finding,
    ) {
        self.add(Severity::Anomaly, rule, subject, finding);
    }

    pub(crate) fn add(
        &mut self,
        severity: Severity,
        rule: RuleId,
        subject: &str,
        finding: impl FnOnce() -> Finding,
    ) {
        if self.disabled.contains(&rule) {
            return;
        }
        let group = self.groups.entry((severity, rule, subject.to_owned()));
        let group = group.or_insert_with(|| Group {
            rule,
            severity,
            subject: subject.to_owned(),
            count: 0,
            findings: Vec::new(),
        });
        group.count += 1;
        if group.findings.len() < KEPT {
            let mut finding = finding();
            finding.witness.sort();
            finding.witness.dedup();
            group.findings.push(finding);
        }
    }

    /// All groups: anomalies first, then by rule and subject.
    pub(crate) fn into_groups(self) -> Vec<Group> {
        self.groups.into_values().collect()
    }
}
