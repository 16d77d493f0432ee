//! What a run can find wrong with an application, and which of it fails the run.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Serialize, Serializer};

use crate::clock::RunMs;

macro_rules! kinds {
    ($($variant:ident = $name:literal, $fails:literal, $help:literal;)*) => {
        /// A class of findings. Its name is stable, for `--allow`, `--deny` and scripts.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FindingKind {
            $(#[doc = $help] $variant,)*
        }

        impl FindingKind {
            /// Every kind, those that fail a run first.
            pub const ALL: &[FindingKind] = &[$(FindingKind::$variant,)*];

            /// Returns the name in options and reports.
            pub const fn name(self) -> &'static str {
                match self { $(FindingKind::$variant => $name,)* }
            }

            /// Returns whether it fails a run unless it is allowed.
            pub const fn fails_by_default(self) -> bool {
                match self { $(FindingKind::$variant => $fails,)* }
            }

            /// Returns its meaning in one line.
            pub const fn help(self) -> &'static str {
                match self { $(FindingKind::$variant => $help,)* }
            }
        }
    };
}

kinds! {
    Lost = "lost", true, "acknowledged records are not in the log";
    Duplicated = "duplicated", true, "a client's retry stored records twice";
    Reordered = "reordered", true, "a client's retry changed the order of records (a warning if their keys differ)";
    Skipped = "skipped", true, "a group committed past records that it never got";
    AbortedDelivered = "aborted-delivered", true, "a consumer got records of aborted transactions";
    HangingTransaction = "hanging-transaction", true, "no coordinator will end a transaction";
    Missing = "missing", true, "an input has no output";
    Repeated = "repeated", true, "an input has more outputs than it should";
    Changed = "changed", true, "an output does not occur in a run without faults";
    CheckFailed = "check-failed", true, "the check command failed";
    Behind = "behind", true, "a group did not catch up";
    Stuck = "stuck", true, "a client neither worked again nor closed";
    Crashed = "crashed", true, "the application exited with an error";
    Unstoppable = "unstoppable", true, "the application had to be killed after SIGTERM";
    Restarted = "restarted", false, "the application exited with an error after it was fenced";
    Unexpected = "unexpected", false, "an output has no input";
    Redelivered = "redelivered", false, "a group got records again";
    Abandoned = "abandoned", false, "a client gave up on records";
    Resent = "resent", false, "the application wrote equal records among unique ones";
    WriteGap = "write-gap", false, "a steady producer has no records from several seconds";
    OffsetsOutsideTransaction = "offsets-outside-transaction", false, "a process's transactions lack its offsets";
    OpenTransaction = "open-transaction", false, "a transaction was open at the end";
    Stalled = "stalled", false, "a client waited long after the failover";
    RiskySetting = "risky-setting", false, "a setting can lose or repeat records, and did not in this run";
}

impl FindingKind {
    /// Returns whether a time limit decides it, so that a starved machine can cause it.
    pub(crate) fn depends_on_time(self) -> bool {
        matches!(
            self,
            FindingKind::Behind
                | FindingKind::Stuck
                | FindingKind::Unstoppable
                | FindingKind::Crashed
                | FindingKind::Stalled
                | FindingKind::WriteGap
        )
    }
}

impl FromStr for FindingKind {
    type Err = String;

    fn from_str(name: &str) -> Result<FindingKind, String> {
        let kinds = || FindingKind::ALL.iter().copied();
        kinds().find(|kind| kind.name() == name).ok_or_else(|| {
            format!(
                "the kinds are {}",
                Vec::from_iter(kinds().map(FindingKind::name)).join(", ")
            )
        })
    }
}

impl fmt::Display for FindingKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for FindingKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// All occurrences of one problem.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    /// Whether the run fails. Otherwise it is a warning.
    pub is_failure: bool,
    pub count: u64,
    /// What happened and why, with the count and one example (partition, offset).
    pub description: String,
    /// What prevents it. Settings are spelled as the client's library does.
    pub fix: String,
    /// When it first happened, or was found.
    pub at_ms: RunMs,
    /// What happened to the example, one step per line. May be empty.
    pub story: Vec<String>,
}

impl Finding {
    pub(crate) fn new(kind: FindingKind, at_ms: RunMs, description: String, fix: &str) -> Finding {
        Finding {
            kind,
            is_failure: kind.fails_by_default(),
            count: 1,
            description,
            fix: fix.to_owned(),
            at_ms,
            story: Vec::new(),
        }
    }
}

/// The user's decision on a kind of finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// It is only a warning.
    Allow,
    /// It fails the run.
    Deny,
}

/// The kinds for which the default does not apply.
pub type Policy = BTreeMap<FindingKind, Ruling>;
