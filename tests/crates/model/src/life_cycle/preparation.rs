//! Models one replica that must truncate or reset its log before it leads or follows. It starts
//! with any short log and any required offsets, on a disk that may stall or fail.

use ottla_invariants::Violation;
use ottla_replication::{
    Assignment, Cut, Effect, Fit, LogBounds, LogMarks, Replica, Role, Settings, lineage::EpochStart,
};
use ottla_types::{BrokerId, FlushMode, LeaderEpoch, MonotonicMs, Offset, PartitionEpoch};

use super::{Model, ensure};
use crate::node::offset;

const NOW: MonotonicMs = MonotonicMs(0);
const LOCAL: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);
const END_MAX: usize = 3;
/// The leader epoch of records copied by a mirror. Records written in this cluster have the next
/// epoch.
const COPIED: LeaderEpoch = LeaderEpoch::ZERO;
const FIRST_EPOCH: i32 = 2;
const LAST_EPOCH: i32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    Works,
    Stalls,
    Fails,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Assign {
        epoch: i32,
        leader: Option<BrokerId>,
        bounds: LogBounds,
        disk: Disk,
    },
    Tick(Disk),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Broker {
    replica: Replica,
    start: Offset,
    /// The offset at which the copied records end and this cluster's own begin.
    own_from: Offset,
    end: Offset,
    /// The last leader epoch in which this replica began to lead.
    led_in: Option<LeaderEpoch>,
}

impl Broker {
    pub(super) fn all() -> Vec<Broker> {
        let settings = Settings {
            flush_mode: FlushMode::Fsync,
            min_insync_replicas: 1,
            replica_lag_time_ms_max: 1_000,
        };
        let mut all = Vec::new();
        for end in 0..=END_MAX {
            for own_from in 0..=end {
                for start in 0..=own_from {
                    let [start, own_from, end] = [start, own_from, end].map(offset);
                    let replica = Replica::new(LOCAL, settings, marks(start, end), start, 0);
                    all.push(Broker {
                        replica,
                        start,
                        own_from,
                        end,
                        led_in: None,
                    });
                }
            }
        }
        all
    }

    fn epochs(&self) -> Vec<EpochStart> {
        let copied = (self.start < self.own_from).then_some((COPIED, self.start));
        let own = (self.own_from < self.end).then_some((COPIED.next(), self.own_from));
        copied.into_iter().chain(own).collect()
    }

    fn has_copied_beyond(&self, cut: Cut) -> bool {
        cut.offset.max(self.start) < self.own_from
    }

    fn change_log(&mut self, fit: Fit, effects: &mut Vec<Effect>) -> Result<(), Violation> {
        let end = match fit {
            Fit::Truncate { to } => {
                ensure(
                    to.max(self.start) < self.own_from,
                    "consistent-mirror",
                    "a cut begins at a record that was not copied",
                )?;
                self.start = self.start.min(to);
                to
            }
            Fit::RestartAt { offset } => {
                ensure(
                    offset > self.end,
                    "upload-before-delete",
                    "a log restarts at offsets that it has used",
                )?;
                self.start = offset;
                offset
            }
        };
        self.own_from = end;
        self.end = end;
        self.replica.on_truncated(marks(self.start, end), effects);
        Ok(())
    }

    fn perform(&mut self, mut effects: Vec<Effect>, disk: Disk) -> Result<(), Violation> {
        while !effects.is_empty() {
            match effects.remove(0) {
                Effect::FitLog(_) if disk == Disk::Stalls => {}
                Effect::FitLog(fit) => {
                    if disk == Disk::Works {
                        self.change_log(fit, &mut effects)?;
                    }
                    self.replica.on_fitted(NOW, &self.epochs(), &mut effects);
                }
                Effect::LogUnfit => self.replica.on_log_failed(&mut effects),
                Effect::BecameLeader { leader_epoch, .. }
                | Effect::LeadershipContinues { leader_epoch, .. } => {
                    let before = self.led_in.replace(leader_epoch);
                    ensure(
                        before < Some(leader_epoch),
                        "epoch-fencing",
                        "a leadership begins twice in one epoch",
                    )?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn assign(&mut self, assignment: &Assignment, disk: Disk) -> Result<(), Violation> {
        let led_before = self.replica.leader().map(|leader| leader.leader_epoch());
        let had_failed = *self.replica.role() == Role::Failed;
        let mut effects = Vec::new();
        self.replica
            .on_assignment(NOW, assignment, &self.epochs(), &mut effects);
        self.perform(effects, disk)?;
        let bounds = assignment.bounds;
        let epoch = assignment.leader_epoch;
        let has_surplus = bounds.cut.is_some_and(|cut| self.has_copied_beyond(cut));
        match self.replica.role() {
            Role::Leader(_) | Role::Follower(_) if has_surplus => Err(Violation::new(
                "consistent-mirror",
                "a replica has a role and records beyond the cut",
            )),
            Role::Leader(_) => {
                let continues = led_before.is_some_and(|led| led.next() >= epoch);
                let is_long_enough =
                    self.end >= bounds.source_start && (continues || self.end >= bounds.bucket_end);
                ensure(
                    is_long_enough,
                    "upload-before-delete",
                    "a leader would use offsets again",
                )
            }
            Role::Failed => {
                let has_cause = had_failed || led_before == Some(epoch);
                ensure(
                    has_cause,
                    "disk-failure-isolation",
                    "a healthy log is taken offline",
                )
            }
            Role::Follower(_) | Role::Preparing(_) | Role::Unassigned => Ok(()),
        }
    }
}

impl Model for Broker {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let disks = [Disk::Works, Disk::Stalls, Disk::Fails];
        let mut steps = Vec::from(disks.map(Step::Tick));
        let known = self.replica.leader_epoch().map(LeaderEpoch::get);
        for epoch in known.unwrap_or(FIRST_EPOCH)..=LAST_EPOCH {
            for leader in [Some(LOCAL), Some(OTHER)] {
                // Each leader epoch has only one leader.
                let led = self.led_in.map(LeaderEpoch::get) == Some(epoch);
                if led && leader != Some(LOCAL)
                    || Some(epoch) == known
                        && self.replica.follower().is_some()
                        && leader == Some(LOCAL)
                {
                    continue;
                }
                for bounds in all_bounds() {
                    steps.extend(disks.map(|disk| Step::Assign {
                        epoch,
                        leader,
                        bounds,
                        disk,
                    }));
                }
            }
        }
        steps
    }

    fn take(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Assign {
                epoch,
                leader,
                bounds,
                disk,
            } => {
                let assignment = Assignment {
                    replicas: vec![LOCAL, OTHER],
                    isr: vec![LOCAL, OTHER],
                    leader,
                    leader_epoch: LeaderEpoch::saturating(epoch),
                    partition_epoch: PartitionEpoch::default(),
                    recovering: false,
                    registered: Default::default(),
                    bounds,
                };
                self.assign(&assignment, disk)
            }
            Step::Tick(disk) => {
                let mut effects = Vec::new();
                let due = match self.replica.role() {
                    Role::Preparing(_) => self.replica.next_deadline(NOW),
                    _ => None,
                };
                self.replica.on_tick(due.unwrap_or(NOW), &mut effects);
                self.perform(effects, disk)
            }
        }
    }

    fn settle(mut self) -> Result<(), Violation> {
        if !matches!(self.replica.role(), Role::Preparing(_)) {
            return Ok(());
        }
        ensure(
            self.replica.next_deadline(NOW).is_some(),
            "recovery-after-faults",
            "a waiting replica asks for no tick",
        )?;
        self.take(Step::Tick(Disk::Works))?;
        let has_role = self.replica.leader().is_some() || self.replica.follower().is_some();
        ensure(
            has_role,
            "recovery-after-faults",
            "a replica takes no role although its disk works again",
        )
    }
}

/// Returns the bounds of a plain, a mirrored and a promoted partition, each with and without a
/// bucket.
fn all_bounds() -> Vec<LogBounds> {
    let mut all = Vec::new();
    for bucket_end in [0, 2].map(offset) {
        for source_start in [0, 1].map(offset) {
            let cuts = (source_start.get()..=2).map(|at| {
                Some(Cut {
                    offset: Offset::saturating(at),
                    last_epoch: COPIED,
                })
            });
            // The bucket never has records beyond the consistent cut, which a promotion would
            // remove.
            let cuts = cuts.filter(|cut| cut.is_some_and(|cut| cut.offset >= bucket_end));
            all.extend(cuts.chain([None]).map(|cut| LogBounds {
                cut,
                source_start,
                bucket_end,
            }));
        }
    }
    all
}

fn marks(start: Offset, end: Offset) -> LogMarks {
    LogMarks {
        log_start_offset: start,
        flushed_offset: end,
        log_end_offset: end,
    }
}
