//! Rule violations, each with the history lines that demonstrate it.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

/// The number of findings kept in full per rule and subject. Further findings are only counted.
const KEPT: usize = 4;

macro_rules! rules {
    ($($id:ident = $name:literal;)+) => {
        /// A rule of `crates/tools/verifier/README.md`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RuleId { $($id,)+ }

        impl RuleId {
            /// All verifier rules, in the order in which findings are printed.
            pub const ALL: &[Self] = &[$(Self::$id,)+];

            /// Returns the rule's name as used in the documentation, such as `inconsistent-offset`.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$id => $name,)+ }
            }
        }
    };
}

rules! {
    InconsistentOffset = "inconsistent-offset";
    DuplicateRecord = "duplicate-record";
    LostWrite = "lost-write";
    MissingFromFinalRead = "missing-from-final-read";
    AbortedOrPhantomRead = "aborted-or-phantom-read";
    ReadOwnWrite = "read-own-write";
    SkipWithinPoll = "skip-within-poll";
    RewindWithinPoll = "rewind-within-poll";
    SkipBetweenPolls = "skip-between-polls";
    RewindBetweenPolls = "rewind-between-polls";
    InterleavedTransaction = "interleaved-transaction";
    ReorderedWithinSend = "reordered-within-send";
    ReorderedSends = "reordered-sends";
    WriteCycle = "write-cycle";
    ReadCycle = "read-cycle";
    ReadBeforeCommit = "read-before-commit";
    TornTransaction = "torn-transaction";
    OffsetGap = "offset-gap";
    LogEndWentBack = "log-end-went-back";
    CommittedOffsetWentBack = "committed-offset-went-back";
    TwoOwners = "two-owners";
    AckedAtOtherOffset = "acked-at-other-offset";
    LeaderEpochsOutOfOrder = "leader-epochs-out-of-order";
    NotExactlyOnce = "not-exactly-once";
    AdminNotLinearizable = "admin-not-linearizable";
    LagRemains = "lag-remains";
    LatestValueLost = "latest-value-lost";
    DeletedKeyCameBack = "deleted-key-came-back";
    TwoLocks = "two-locks";
    FinishedRecordRedelivered = "finished-record-redelivered";
    RecordNeverFinished = "record-never-finished";
}

impl RuleId {
    /// Returns whether the rule describes allowed behaviour, and so never finds an anomaly.
    pub const fn is_informational(self) -> bool {
        matches!(self, Self::InterleavedTransaction | Self::WriteCycle)
    }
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

/// Whether a finding violates a guarantee or is only informational.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// The finding violates a guarantee.
    Anomaly,
    /// The behaviour is allowed but worth reporting.
    Report,
}

/// A history line that is evidence for a finding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Witness {
    /// The line number in the history file.
    pub line: u32,
    /// A human-readable description of the line.
    pub says: String,
}

/// One violation of a verifier rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// A one-line description of the violation.
    pub summary: String,
    /// The history lines that demonstrate the violation, in file order.
    pub witness: Vec<Witness>,
}

/// All findings of one rule for one partition, resource or consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Group {
    /// The rule that produced the findings.
    pub rule: RuleId,
    /// Whether the findings violate a guarantee.
    pub severity: Severity,
    /// The affected partition, resource or group, such as `topic-3`.
    pub subject: String,
    /// The total number of findings, including those not kept.
    pub count: u64,
    /// The first few findings, in full.
    pub findings: Vec<Finding>,
}

/// Collects the findings of all rules, grouped by rule and subject.
#[derive(Debug, Default)]
pub struct Findings {
    groups: BTreeMap<(Severity, RuleId, String), Group>,
    disabled: Vec<RuleId>,
    /// The reasons why the run is inconclusive.
    pub(crate) unproven: Vec<String>,
}

impl Findings {
    pub(crate) fn without(disabled: &[RuleId]) -> Self {
        Self {
            disabled: disabled.to_vec(),
            ..Self::default()
        }
    }

    /// Records a violated guarantee. The closure builds the description only if the finding is
    /// kept.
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

    /// Returns the grouped findings: anomalies first, then ordered by rule and subject.
    pub(crate) fn into_groups(self) -> Vec<Group> {
        self.groups.into_values().collect()
    }
}
