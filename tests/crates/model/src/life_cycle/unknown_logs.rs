//! Three brokers whose logs the controller knows to be complete or incomplete, or does not know
//! (docs/internals/replication.md#unknown-logs).
//!
//! The controller is the production state machine. Replication is reduced to its result: a replica has all
//! committed records or not. Messages are not delayed, so states that differ only in their epochs are equal.

use std::{
    fmt,
    hash::{Hash, Hasher},
};

use ottla_invariants::Violation;
use ottla_metadata::Registration;
use ottla_replication::IsrProposal;
use ottla_types::{FlushMode, Level};

use super::{Model, ensure};
use crate::{
    cluster::{BROKERS, Loss},
    controller::{Controller, Event, partition},
    rules::{Bounds, Rules},
};

const RULES: Rules = Rules {
    bounds: Bounds::new(FlushMode::Fsync, [0; 5]),
    without: None,
};
const MIN_ISR: usize = 2;

/// A rule for a broker's reports, which a search can disable to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportRule {
    /// A log that cannot be opened is reported as unknown, and not as damaged.
    UnopenedIsNotDamaged,
    /// The damage in a log that opens late is reported before the log is reported as found.
    DamageComesFirst,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Process {
    Down,
    Serving,
    /// The broker runs, and could not open the log.
    Unopened,
    /// The broker runs, and its disk has failed. The disk works again at the next start.
    DiskFailed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Log {
    /// The log has every committed record.
    Complete,
    /// Records were committed without this replica.
    Behind,
    /// The log has lost records, which its recovery will show.
    Damaged,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Commit,
    Kill(usize),
    FailDisk(usize),
    Start(usize),
    /// The broker starts, and has never created the log.
    StartUnwritten(usize),
    StartUnopened(usize),
    /// A running broker opens the log at last.
    Open(usize),
    LoseRecords(usize),
    Rejoin(usize),
}

#[derive(Clone)]
pub(super) struct Cluster {
    controller: Controller,
    without: Option<ReportRule>,
    processes: [Process; 3],
    logs: [Log; 3],
    has_records: bool,
    /// Whether a replica has lost records. No guarantee covers a second loss.
    has_had_loss: bool,
}

impl Cluster {
    pub(super) fn new(level: Level, without: Option<ReportRule>) -> Cluster {
        Cluster {
            controller: Controller::new(&RULES, level),
            without,
            processes: [Process::Serving; 3],
            logs: [Log::Complete; 3],
            has_records: false,
            has_had_loss: false,
        }
    }

    /// Returns everything that distinguishes two states.
    fn key(&self) -> impl fmt::Debug + Eq + Hash + use<> {
        let record = self.controller.record();
        let replicas = BROKERS.map(|id| {
            let sets = [
                record.isr(),
                record.elr(),
                record.last_known_elr(),
                record.rereplicating(),
            ];
            (sets.map(|set| set.contains(&id)), record.is_offline_on(id))
        });
        let history = (self.has_records, self.has_had_loss);
        (
            record.leader(),
            replicas,
            self.processes,
            self.logs,
            history,
        )
    }

    fn is_in_sync(&self, at: usize) -> bool {
        self.controller.record().isr().contains(&BROKERS[at])
    }

    fn can_rejoin(&self, at: usize) -> bool {
        self.processes[at] == Process::Serving
            && self.controller.record().leader().is_some()
            && !self.is_in_sync(at)
    }

    fn register(&mut self, at: usize, report: impl FnOnce(&mut Registration)) {
        let id = BROKERS[at];
        let mut registration = self.controller.registration(&RULES, id, Loss::Nothing);
        report(&mut registration);
        self.controller.register(registration);
        self.controller.handle(&RULES, &Event::Unfence(id));
    }

    /// Opens the log, and reports what recovery has found. `starts` is false if the broker already runs.
    fn open(&mut self, at: usize, starts: bool) {
        let is_damaged = self.logs[at] == Log::Damaged;
        let reports_damage = starts || self.without != Some(ReportRule::DamageComesFirst);
        if is_damaged && reports_damage {
            self.register(at, |found| found.damaged = [partition()].into());
        } else if starts {
            self.register(at, |_| {});
        }
        if is_damaged {
            self.logs[at] = Log::Behind;
        }
        self.processes[at] = Process::Serving;
        if self.controller.record().is_offline_on(BROKERS[at]) {
            self.controller
                .handle(&RULES, &Event::ReportOpened(BROKERS[at]));
        }
    }

    fn kill(&mut self, at: usize) {
        self.processes[at] = Process::Down;
        self.controller.handle(&RULES, &Event::Fence(BROKERS[at]));
    }

    fn rejoin(&mut self, at: usize) {
        self.logs[at] = Log::Complete;
        let record = self.controller.record();
        let leader = record.leader().expect("a follower needs a leader");
        let members = record.isr().iter().copied().chain([BROKERS[at]]);
        let proposal = IsrProposal {
            leader_epoch: record.leader_epoch(),
            partition_epoch: record.partition_epoch(),
            isr: Vec::from_iter(members.map(|id| (id, Some(self.controller.incarnation(id))))),
            recovered: true,
        };
        let event = Event::Alter(leader, self.controller.incarnation(leader), proposal);
        self.controller.handle(&RULES, &event);
    }

    /// Ends the faults of these brokers with at most one start each, and returns the size of the ISR that
    /// then has a leader.
    fn heal(mut self, brokers: impl Iterator<Item = usize> + Clone) -> usize {
        for at in brokers.clone() {
            match self.processes[at] {
                Process::Serving => {}
                Process::Unopened => self.open(at, false),
                Process::Down | Process::DiskFailed => self.open(at, true),
            }
        }
        for at in brokers {
            if self.can_rejoin(at) {
                self.rejoin(at);
            }
        }
        let record = self.controller.record();
        record.leader().map_or(0, |_| record.isr().len())
    }
}

impl Model for Cluster {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let record = self.controller.record();
        let mut steps = Vec::new();
        if record.leader().is_some() && record.isr().len() >= MIN_ISR {
            steps.push(Step::Commit);
        }
        for (at, process) in self.processes.into_iter().enumerate() {
            steps.extend(match process {
                Process::Down => [Step::Start(at), Step::StartUnopened(at)],
                Process::Serving => [Step::Kill(at), Step::FailDisk(at)],
                Process::Unopened => [Step::Kill(at), Step::Open(at)],
                Process::DiskFailed => [Step::Kill(at), Step::StartUnopened(at)],
            });
            let is_unwritten = !self.has_records
                && record.is_complete_on(BROKERS[at])
                && !record.is_offline_on(BROKERS[at]);
            if process == Process::Down && is_unwritten {
                steps.push(Step::StartUnwritten(at));
            }
            if process != Process::Serving && self.has_records && !self.has_had_loss {
                steps.push(Step::LoseRecords(at));
            }
            if self.can_rejoin(at) {
                steps.push(Step::Rejoin(at));
            }
        }
        steps
    }

    fn take(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Commit => {
                self.has_records = true;
                for at in 0..BROKERS.len() {
                    if !self.is_in_sync(at) && self.logs[at] == Log::Complete {
                        self.logs[at] = Log::Behind;
                    }
                }
            }
            Step::Kill(at) => self.kill(at),
            Step::FailDisk(at) => {
                self.processes[at] = Process::DiskFailed;
                self.controller
                    .handle(&RULES, &Event::FailDisk(BROKERS[at]));
            }
            Step::Start(at) => self.open(at, true),
            Step::StartUnwritten(at) => {
                self.processes[at] = Process::Serving;
                self.register(at, |found| {
                    found.missing = [partition()].into();
                    found.unwritten = [partition()].into();
                });
            }
            Step::StartUnopened(at) => {
                self.processes[at] = Process::Unopened;
                if self.without == Some(ReportRule::UnopenedIsNotDamaged) {
                    self.register(at, |found| found.damaged = [partition()].into());
                } else {
                    self.register(at, |found| found.unopened = [partition()].into());
                }
            }
            Step::Open(at) => self.open(at, false),
            Step::LoseRecords(at) => {
                self.logs[at] = Log::Damaged;
                self.has_had_loss = true;
            }
            Step::Rejoin(at) => self.rejoin(at),
        }
        let leader = self.controller.record().leader();
        let leader = BROKERS.iter().position(|id| Some(*id) == leader);
        ensure(
            leader.is_none_or(|at| {
                self.processes[at] == Process::Serving && self.logs[at] == Log::Complete
            }),
            "leader-completeness",
            "the leader has no open log with every committed record",
        )
    }

    fn settle(self) -> Result<(), Violation> {
        let all = 0..BROKERS.len();
        let absentees = all
            .clone()
            .filter(|at| self.processes[*at] == Process::Down);
        for absent in absentees.filter(|_| !self.has_had_loss) {
            let others = all.clone().filter(move |at| *at != absent);
            ensure(
                self.clone().heal(others) >= MIN_ISR,
                "majority-stays-writable",
                "two healthy brokers wait for the third, although no record is lost",
            )?;
        }
        ensure(
            self.heal(all) == BROKERS.len(),
            "recovery-after-faults",
            "all faults have ended, and the partition needs an unclean election",
        )
    }
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Cluster) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Cluster {}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.key().hash(hasher);
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key().fmt(f)
    }
}
