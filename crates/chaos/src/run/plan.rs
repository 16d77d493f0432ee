//! What a run is asked to do, and whether it may.

use std::{collections::BTreeSet, ffi::OsString, path::PathBuf, time::Duration};

use ottla_client::NewTopic;

use crate::{
    cluster::{Cluster, Halt, Rig},
    error::{ChaosError, Result},
    fault::{Action, KINDS, Kind, Loss, Round, Target},
    outcome::Injected,
    safety::{Facts, risk},
    schedule::{Choice, Schedule},
};

pub struct Plan {
    pub nodes: Nodes,
    pub faults: Faults,
    /// `None` runs the built-in workload.
    pub command: Option<Command>,
    /// Created unless they exist, and never deleted.
    pub topics: Vec<NewTopic>,
    /// Allows faults that the cluster does not promise to survive.
    pub is_unsafe: bool,
}

pub enum Nodes {
    /// Three new processes, whose data is temporary.
    Processes {
        binary: PathBuf,
        overrides: Vec<(String, String)>,
        /// The number of log directories of each.
        log_dirs: u8,
    },
    /// A running cluster with the user's data.
    Compose {
        file: PathBuf,
        project: Option<String>,
    },
    /// The cluster of a test. It gets a harsh schedule.
    Rig(Rig),
}

impl Nodes {
    /// Returns the kinds of faults that can be named for these nodes.
    pub fn kinds(&self) -> &'static [Kind] {
        match self {
            Nodes::Processes { .. } | Nodes::Compose { .. } => KINDS,
            Nodes::Rig(rig) => rig.kinds,
        }
    }
}

pub enum Faults {
    Seeded {
        /// `None` draws one.
        seed: Option<u64>,
        /// Empty for all that the cluster supports.
        choices: Vec<Choice>,
        hold: Option<Duration>,
        /// No round starts later than this after the first traffic.
        duration: Duration,
    },
    /// The rounds, each with its line number.
    Scenario(Vec<(usize, Round)>),
}

/// The user's application.
pub struct Command {
    pub words: Vec<OsString>,
    /// Whether it ends by itself after the faults. Otherwise it is stopped.
    pub waits_for_exit: bool,
    pub stdout_to_stderr: bool,
}

pub(super) type Rounds = Box<dyn Iterator<Item = Round>>;

impl Plan {
    /// Refuses faults that are unsafe by the arguments alone.
    pub fn check(&self) -> Result {
        let overrides = match &self.nodes {
            Nodes::Processes { overrides, .. } => &overrides[..],
            Nodes::Compose { .. } | Nodes::Rig(_) => &[],
        };
        self.check_safety(&Facts::of_new_cluster(overrides))
    }

    /// Returns whether the user has named a fault that destroys a disk.
    pub fn wipes(&self) -> bool {
        let named = self.named().into_iter();
        let mut faults = named.flat_map(|(_, round)| round.faults);
        faults.any(|fault| fault.kind.loss == Loss::Disk)
    }

    pub(super) fn has_user_data(&self) -> bool {
        matches!(self.nodes, Nodes::Compose { .. })
    }

    /// Returns the faults that the user has named, each with where that was.
    fn named(&self) -> Vec<(String, Round)> {
        match &self.faults {
            Faults::Seeded { choices, .. } => (choices.iter())
                .map(|choice| (format!("--faults {}", choice.kind.name), choice.example()))
                .collect(),
            Faults::Scenario(rounds) => (rounds.iter())
                .map(|(line, round)| (format!("line {line} ({round})"), round.clone()))
                .collect(),
        }
    }

    pub(super) fn risk(&self, round: &Round, facts: &Facts) -> Option<String> {
        risk(round, facts).filter(|_| !self.is_unsafe)
    }

    pub(super) fn check_safety(&self, facts: &Facts) -> Result {
        self.refuse(|round| Some(self.risk(round, facts)? + "; --unsafe allows it"))
    }

    /// Refuses faults that `cluster` cannot inject.
    pub(super) fn check_support(&self, cluster: &dyn Cluster) -> Result {
        let is_known = |id| cluster.nodes().iter().any(|node| node.id == id);
        self.refuse(|round| {
            round.faults.iter().find_map(|fault| match fault.target {
                Target::Node(id) if !is_known(id) => Some(format!("there is no node {id}")),
                _ => obstacle(fault.kind, cluster),
            })
        })
    }

    fn refuse(&self, reason: impl Fn(&Round) -> Option<String>) -> Result {
        let mut named = self.named().into_iter();
        let refusal = named.find_map(|(at, round)| Some(format!("{at}: {}", reason(&round)?)));
        refusal.map_or(Ok(()), |refusal| Err(ChaosError(refusal)))
    }

    /// Returns the seed, if there is one, and the schedule. Adds to `notes` which kinds it lacks.
    pub(super) fn rounds(
        &self,
        cluster: &dyn Cluster,
        notes: &mut Vec<String>,
    ) -> (Option<u64>, Rounds) {
        let (seed, mut choices, hold) = match &self.faults {
            Faults::Scenario(rounds) => {
                let rounds = rounds.clone().into_iter();
                return (None, Box::new(rounds.map(|(_, round)| round)));
            }
            Faults::Seeded {
                seed,
                choices,
                hold,
                ..
            } => (*seed, choices.clone(), *hold),
        };
        if choices.is_empty() {
            choices = Choice::defaults(self.nodes.kinds().iter().filter(|kind| {
                let is_rig = matches!(self.nodes, Nodes::Rig(_));
                let must_be_named = (kind.action == Action::Offered && !is_rig)
                    || (kind.loss != Loss::Nothing && self.has_user_data());
                if must_be_named {
                    return false;
                }
                let obstacle = obstacle(kind, cluster);
                notes.extend(
                    (obstacle.iter()).map(|why| format!("{} is left out: {why}", kind.name)),
                );
                obstacle.is_none()
            }));
        }
        let seed = seed.unwrap_or_else(|| rand::random_range(0..1_000_000));
        let nodes: Vec<_> = cluster.nodes().iter().map(|node| node.id).collect();
        let mut schedule = Schedule::new(seed, choices, &nodes, hold);
        schedule.is_harsh = matches!(self.nodes, Nodes::Rig(_));
        (Some(seed), Box::new(schedule))
    }

    /// Says which kinds of `--faults` were never injected.
    pub(super) fn missed(&self, injected: &[Injected]) -> Option<String> {
        let Faults::Seeded { choices, .. } = &self.faults else {
            return None;
        };
        let mut kinds = BTreeSet::from_iter(choices.iter().map(|choice| choice.kind.name));
        kinds.retain(|kind| injected.iter().all(|fault| fault.kind != *kind));
        let kinds = Vec::from_iter(kinds).join(", ");
        (!kinds.is_empty()).then(|| format!("the run ended without testing {kinds}"))
    }

    /// Returns the length of the run without its recoveries.
    pub(super) fn duration(&self) -> Duration {
        match &self.faults {
            Faults::Seeded { duration, hold, .. } => *duration + hold.unwrap_or_default(),
            Faults::Scenario(rounds) => {
                let times = rounds.iter().flat_map(|(_, round)| {
                    let faults = round.faults.iter();
                    faults.map(|it| it.after + it.duration).chain([round.wait])
                });
                times.sum()
            }
        }
    }
}

/// Says why `cluster` cannot inject this kind.
fn obstacle(kind: &Kind, cluster: &dyn Cluster) -> Option<String> {
    match kind.action {
        Action::Halt(Halt::PowerLoss) if !cluster.supports_disk_faults() => {
            Some("only the nodes that ottla chaos starts itself can lose power".to_owned())
        }
        Action::Offered if !cluster.supports_disk_faults() => {
            Some("only the nodes that ottla chaos starts itself have this fault".to_owned())
        }
        Action::Cut { .. } if cluster.nodes().len() < 2 => {
            Some("the cluster has only one node".to_owned())
        }
        Action::Cut { .. } => cluster.cut_obstacle(),
        Action::Wipe => cluster.wipe_obstacle(),
        Action::Halt(_) | Action::Freeze | Action::Delay | Action::Offered => None,
    }
}
