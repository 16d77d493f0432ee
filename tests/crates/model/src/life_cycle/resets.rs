//! Models every reason for which one replica removes records, on a disk that stalls and fills up, and
//! with a log that may have a corrupt record.

use ottla_invariants::Violation;
use ottla_replication::{
    Cut, LogBounds, Role,
    reset::{Change, Repair, Request},
    tail::Verdict,
};
use ottla_types::{BrokerId, LeaderEpoch, LogGeneration, MonotonicMs, Offset, StrayKind};

use super::{
    Model, ensure,
    host::{COPIED, Disk, Host, LAG_MS_MAX, LOCAL, OTHER},
};

const NOW: MonotonicMs = MonotonicMs(0);
const CUT: Offset = Offset::saturating(1);
const END: Offset = Offset::saturating(3);
const LAST_EPOCH: LeaderEpoch = LeaderEpoch::saturating(3);
/// The search ends after this many changes of the log.
const GENERATION_MAX: u64 = 2;
const DISKS: [Disk; 4] = [Disk::Works, Disk::Stalls, Disk::Full, Disk::FillsUp];

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// A new leader epoch begins, in which the partition is a promoted mirror or not.
    Elect {
        leader: BrokerId,
        is_cut: bool,
        disk: Disk,
    },
    Tick(Disk),
    Request(Request, Disk),
    /// The follower copies its leader's records.
    Append,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Broker {
    host: Host,
    bounds: LogBounds,
}

impl Broker {
    pub(super) fn all() -> Vec<Broker> {
        let broker = |corrupt| {
            let mut host = Host::new(Offset::ZERO, END, END);
            host.corrupt = Offset::new(corrupt);
            let bounds = LogBounds::default();
            Broker { host, bounds }
        };
        Vec::from_iter((-1..END.get()).map(broker))
    }

    fn is_preparing(&self) -> bool {
        matches!(self.host.replica.role(), Role::Preparing(_))
    }

    fn elect(&mut self, now: MonotonicMs, leader: BrokerId, disk: Disk) -> Result<(), Violation> {
        let epoch = self.host.replica.leader_epoch().unwrap_or(COPIED).next();
        self.host.assign(now, leader, epoch, self.bounds, disk)
    }

    /// Returns the request that must succeed before the follower subscribes.
    fn unfinished(&self) -> Option<Request> {
        match self.host.interrupted {
            Some(Change::RestartAt(start)) => Some(Request::Interrupted { start }),
            _ if self.host.replica.repair() == Repair::QuarantineDue => Some(Request::Corruption),
            _ => None,
        }
    }

    fn requests(&self) -> Vec<Request> {
        if let Some(request) = self.unfinished() {
            let is_follower = self.host.replica.follower().is_some();
            return Vec::from_iter(is_follower.then_some(request));
        }
        let start = Offset::ZERO;
        let mut all = vec![Request::MissedTombstones];
        for keep_from in [None, Some(CUT)] {
            all.push(Request::OutOfRange { start, keep_from });
            // An importer replaces a log only before any replica has had a role.
            all.extend(
                self.host
                    .leader
                    .is_none()
                    .then_some(Request::Import { start, keep_from }),
            );
        }
        let verdicts = [
            Verdict::Discard,
            Verdict::RemoveLeader,
            Verdict::LogComparison { leader_end: CUT },
            Verdict::SetAside(StrayKind::PossibleLoss),
        ];
        if self.host.replica.high_watermark() <= CUT && CUT < self.host.end {
            all.extend(verdicts.map(|verdict| Request::Diverged { to: CUT, verdict }));
        }
        all
    }

    /// Lets twice the lag limit pass, with a tick every second from `from` on. Returns the time.
    fn wait(&mut self, from: MonotonicMs, disk: Disk) -> Result<MonotonicMs, Violation> {
        let mut now = from;
        while self.is_preparing() && now.ms_since(from) < 2 * LAG_MS_MAX {
            now = now.plus_ms(1_000);
            self.host.tick(now, now, disk)?;
        }
        Ok(now)
    }
}

impl Model for Broker {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let host = &self.host;
        let mut steps = Vec::new();
        if host.generation >= LogGeneration(GENERATION_MAX) {
            return steps;
        }
        for disk in DISKS {
            steps.extend(self.is_preparing().then_some(Step::Tick(disk)));
            steps.extend(
                self.requests()
                    .into_iter()
                    .map(|request| Step::Request(request, disk)),
            );
            // The broker takes a replica offline that is elected with a half-removed log.
            let may_lead = |leader: &BrokerId| *leader != LOCAL || host.interrupted.is_none();
            for leader in [LOCAL, OTHER].into_iter().filter(may_lead) {
                if host.replica.leader_epoch() < Some(LAST_EPOCH) {
                    steps.extend([false, true].map(|is_cut| Step::Elect {
                        leader,
                        is_cut,
                        disk,
                    }));
                }
            }
        }
        let is_subscribed = host.replica.follower().is_some() && self.unfinished().is_none();
        if is_subscribed && self.bounds.cut.is_none() && host.end < END {
            steps.push(Step::Append);
        }
        steps
    }

    fn take(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Elect {
                leader,
                is_cut,
                disk,
            } => {
                self.bounds.cut = is_cut.then_some(Cut {
                    offset: CUT,
                    last_epoch: COPIED,
                });
                self.elect(NOW, leader, disk)?;
            }
            Step::Tick(disk) => {
                let due = self.host.replica.next_deadline(NOW).unwrap_or(NOW);
                self.host.tick(NOW, due, disk)?;
            }
            Step::Request(request, disk) => self.host.request(NOW, request, disk)?,
            Step::Append => self.host.append(NOW, END),
        }
        ensure(
            *self.host.replica.role() != Role::Failed,
            "recovery-after-faults",
            "a replica goes offline for a fault that can heal",
        )
    }

    fn settle(mut self) -> Result<(), Violation> {
        if !self.is_preparing() {
            return Ok(());
        }
        let is_stuck = self.host.corrupt == Some(CUT);
        let now = self.wait(NOW, Disk::Full)?;
        let is_offline = *self.host.replica.role() == Role::Failed;
        if is_stuck && self.host.leader == Some(LOCAL) {
            return ensure(
                is_offline,
                "majority-stays-writable",
                "a leader that cannot truncate its corrupt log stays elected",
            );
        }
        ensure(
            !is_offline,
            "full-disk-tolerance",
            "a full disk takes a replica offline",
        )?;
        if is_stuck {
            // The controller starts a new epoch after a report of corruption.
            self.elect(now, OTHER, Disk::Works)?;
        }
        self.wait(now, Disk::Works)?;
        let replica = &self.host.replica;
        ensure(
            replica.leader().is_some() || replica.follower().is_some(),
            "recovery-after-faults",
            "a replica takes no role although its disk works again",
        )
    }
}
