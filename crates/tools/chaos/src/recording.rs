//! Everything that was observed in one run. The run writes it, and the judge reads it
//! (docs/internals/testing.md#the-judge).
//!
//! # Invariant
//! A recording holds observations and the user's options, and no judgement of them. Where the run
//! has waited for something in vain, the end of that wait is the observation.

mod faults;
mod file;

use std::time::Duration;

use ottla_client::TopicPartition;
use serde::{Deserialize, Serialize};

pub(crate) use self::faults::{Injected, Leaders, Progress};
use crate::{
    audit::{Offsets, Tally, Topics},
    checks::{Checks, Subject},
    clock::RunMs,
    diagnosis::log::Logs,
    fault::{Fault, Round},
    finding::FindingKind,
    history::History,
    observed::{Series, Window},
    output::OutputLine,
    starvation::Load,
};

/// One run, from which its verdict follows. [`Recording::save`] writes it to a file.
#[derive(Default, Serialize, Deserialize)]
pub struct Recording {
    /// The options by which the run is judged.
    pub checks: Checks,
    pub(crate) subject: Subject,
    /// Whether the run was meant to have no faults.
    pub(crate) is_faultless: bool,
    /// `None` if the faults came from a scenario.
    pub(crate) seed: Option<u64>,
    /// The cluster and the workload, in words.
    pub(crate) cluster: String,
    pub(crate) workload: String,
    pub(crate) duration_ms: RunMs,
    pub(crate) load: Load,
    /// The errors of the run itself, each of which leaves it without a verdict.
    pub(crate) errors: Vec<String>,
    /// Remarks that do not affect the verdict.
    pub(crate) notes: Vec<String>,

    pub(crate) faults: Vec<Injected>,
    /// The rounds that were started, in the format of `--scenario`.
    pub(crate) scenario: String,
    /// The rounds that were started. Their faults correspond one to one to `faults`.
    #[serde(skip)]
    pub(crate) rounds: Vec<Round>,
    /// The faults that were not injected, as `--faults` names them.
    pub(crate) untried_faults: Vec<String>,
    /// For how long a node may stay demoted after the latest round.
    #[serde(skip)]
    pub(crate) healthy_period: Duration,

    /// The exits and panics of nodes that no fault has caused.
    pub(crate) node_crashes: Vec<String>,
    /// The time limits that the cluster exceeded after a fault.
    pub(crate) timeouts: Vec<String>,
    /// Why the cluster was not probed with writes during a fault.
    pub(crate) probe_error: Option<String>,
    pub(crate) leaders: Vec<Leaders>,
    /// For each group, its consumer lag in offsets over time.
    pub(crate) lag: Vec<Series>,

    pub(crate) history: History,
    pub(crate) logs: Logs,
    /// Why some logs are missing from `logs`.
    pub(crate) log_errors: Vec<String>,

    pub(crate) incidents: Vec<Incident>,
    pub(crate) work: Work,
    /// Whether the run has waited for every instance to exit after SIGTERM.
    pub(crate) has_stopped_instances: bool,
    /// What the groups had left to consume when the application had stopped.
    pub(crate) backlogs: Vec<Backlog>,
    /// Why the cluster found groups stuck before the application was stopped, with what to change.
    #[serde(default)]
    pub(crate) stuck_groups: Vec<String>,
    /// The groups that have never committed.
    pub(crate) uncommitted_groups: Vec<String>,
    /// The topics of each rule of `checks`, in the same order.
    pub(crate) audits: Vec<Topics>,
    /// `None` if the command of `--check` has not run to its end.
    pub(crate) check: Option<CheckRun>,
    /// All that the application wrote, for `--baseline`.
    pub(crate) outputs: Option<Tally>,
    /// What it wrote in runs without faults: one, and a second if `outputs` differs from the first.
    pub(crate) baselines: Vec<Tally>,
    /// What the instances printed around the main finding, or else in the whole run, abridged.
    pub(crate) output: Vec<OutputLine>,

    /// The operations of the built-in workload, in the verifier's format.
    pub(crate) operations: Option<String>,
    pub(crate) replicas: Option<ReplicaCheck>,
}

/// Something that the application did or failed to do, which its requests do not show.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Incident {
    pub at_ms: RunMs,
    pub kind: IncidentKind,
    /// What was seen, as a sentence.
    pub description: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum IncidentKind {
    /// An instance exited with an error, or while it still had input.
    Exit,
    /// An instance exited after it was fenced, or while it started during a node's fault.
    ExitAfterFault,
    /// An instance still ran at the end of its time after SIGTERM.
    IgnoredSigterm,
    /// A client made no progress on a healthy cluster for the drain timeout.
    Silence,
}

impl IncidentKind {
    /// Returns the kind by which `--allow` and the reports name the incident.
    pub(crate) fn finding_kind(self) -> FindingKind {
        match self {
            IncidentKind::Exit => FindingKind::Crashed,
            IncidentKind::ExitAfterFault => FindingKind::Restarted,
            IncidentKind::IgnoredSigterm => FindingKind::Unstoppable,
            IncidentKind::Silence => FindingKind::Stuck,
        }
    }
}

/// How far the application got with its work.
#[derive(Default, Serialize, Deserialize)]
pub(crate) enum Work {
    /// The run ended before the application could finish.
    #[default]
    Interrupted,
    /// The application had time to finish, but a group has a backlog.
    Behind,
    /// The groups have consumed the inputs below these offsets.
    Finished(Offsets),
}

/// Records that a group has yet to consume.
#[derive(Serialize, Deserialize)]
pub(crate) struct Backlog {
    pub group: String,
    pub partition: TopicPartition,
    pub position: i64,
    pub end: i64,
    /// Whether the user's test has closed the group's consumers, as it may do at any time.
    pub is_closed_by_test: bool,
}

/// The result of the command of `--check`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct CheckRun {
    /// How the command failed, such as "exited with code 1". `None` if it succeeded.
    pub failure: Option<String>,
    /// What the command printed, abridged.
    pub output: Vec<String>,
    /// The records of `--feed`, which the output may name. Empty if the command succeeded.
    pub inputs: Tally,
}

/// The result of comparing replicas. They are consistent if both lists are empty.
#[derive(Default, Serialize, Deserialize)]
pub struct ReplicaCheck {
    pub violations: Vec<String>,
    pub unchecked: Vec<String>,
}

impl Recording {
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
}

/// Formats backlogs as, for example, "billing is at offset 5 of 20 in orders-0".
pub(crate) fn describe_backlogs<'a>(backlogs: impl IntoIterator<Item = &'a Backlog>) -> String {
    const SHOWN_MAX: usize = 6;
    let places = backlogs.into_iter().take(SHOWN_MAX).map(|backlog| {
        let Backlog {
            group,
            partition,
            position,
            end,
            ..
        } = backlog;
        format!("{group} is at offset {position} of {end} in {partition}")
    });
    Vec::from_iter(places).join(", ")
}
