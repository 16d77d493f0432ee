//! Models one partition's directory under any sequence of assignments, with disk jobs that take
//! time and may fail.
//!
//! The order is that of the broker's `shard/directories.rs`: a job is planned from the metadata at
//! its start, removes the old log before it opens a new one, and is compared with the metadata
//! again at its end.

use ottla_invariants::Violation;
use ottla_replication::slot::{Expectations, Placement, Remains, Removal, Removing, Retry, Slots};
use ottla_types::{LeaderEpoch, MonotonicMs, PartitionId, PartitionIndex, TopicId};

use super::{Model, ensure};

const EARLY: MonotonicMs = MonotonicMs(0);
const LATE: MonotonicMs = MonotonicMs(1);

const fn assigned(must_be_complete: bool, is_offline: bool) -> Placement {
    Placement::Assigned(Expectations {
        must_be_complete,
        is_offline,
    })
}

const PLACEMENTS: [Placement; 8] = [
    assigned(false, false),
    assigned(true, false),
    assigned(false, true),
    assigned(true, true),
    Placement::SoftDeleted,
    Placement::Deleted,
    Placement::Reassigned(LeaderEpoch::ZERO),
    Placement::Unknown,
];

fn id() -> PartitionId {
    let topic_id = TopicId::new(uuid::Uuid::from_u128(7)).expect("the id is not nil");
    PartitionId {
        topic_id,
        partition: PartitionIndex(0),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Directory {
    Absent,
    InPlace,
    /// The directory is in place, with a log that is newer than the deletion that the metadata
    /// shows.
    Newer,
    SoftDeleted,
    Stray,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Job {
    placement: Placement,
    removal: Option<Removal>,
    opens: bool,
    /// Set if the directory was known as unopened when the job was planned.
    retry: Option<Retry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opening {
    Works,
    FailsForNow,
    FailsForLong,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Metadata(Placement),
    Tick(MonotonicMs),
    JobEnds { removes: bool, opening: Opening },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Broker {
    slots: Slots<(), (), ()>,
    placement: Placement,
    directory: Directory,
    job: Option<Job>,
}

impl Broker {
    /// Returns one initial state for each kind of directory that the broker can find at startup,
    /// after its first metadata update.
    pub(super) fn all() -> Vec<Broker> {
        let mut hosted = Slots::default();
        let mut unopened = Slots::default();
        hosted.on_opened(id(), ());
        unopened.on_open_failed(id(), (), Retry::NextTick);
        let found = [
            (Slots::default(), Directory::Absent),
            (Slots::default(), Directory::SoftDeleted),
            (hosted.clone(), Directory::InPlace),
            (hosted, Directory::Newer),
            (unopened, Directory::InPlace),
        ];
        let mut all = Vec::new();
        for (slots, directory) in found {
            for placement in PLACEMENTS {
                let mut broker = Broker {
                    slots: slots.clone(),
                    placement,
                    directory,
                    job: None,
                };
                broker.assign();
                all.push(broker);
            }
        }
        all
    }

    fn is_assigned(&self) -> bool {
        matches!(self.placement, Placement::Assigned(_))
    }

    fn close_if_unassigned(&mut self) {
        if !self.is_assigned() && self.slots.on_unassigned(id()).is_some() {
            let remains = match (self.directory, self.placement) {
                (Directory::Newer, Placement::SoftDeleted | Placement::Deleted) => {
                    Remains::OutlivedDeletion
                }
                (_, Placement::SoftDeleted) => Remains::SoftDeleted,
                _ => Remains::Ordinary,
            };
            if remains != Remains::OutlivedDeletion {
                self.directory = Directory::InPlace;
            }
            self.slots.on_closed(
                id(),
                Removing {
                    place: (),
                    remains,
                    closed: (),
                },
            );
        }
    }

    fn assign(&mut self) {
        self.close_if_unassigned();
        let job = Job {
            placement: self.placement,
            removal: self.slots.removal(id(), self.placement),
            opens: self.slots.needs_opening(id(), self.placement),
            retry: self.slots.unopened(id()).map(|unopened| unopened.retry),
        };
        if self.job.is_none() && (job.opens || job.removal.is_some()) {
            self.job = Some(job);
        }
    }

    fn remove(&mut self, removal: Removal, planned_by: Placement) -> Result<(), Violation> {
        let is_in_place = matches!(self.directory, Directory::InPlace | Directory::Newer);
        self.directory = match removal {
            _ if !is_in_place => self.directory,
            Removal::Delete | Removal::DeleteUnlessNewer(_) => {
                let has_evidence =
                    matches!(planned_by, Placement::Deleted | Placement::Reassigned(_));
                ensure(
                    has_evidence,
                    "no-unrequested-deletion",
                    "a log is deleted without evidence",
                )?;
                ensure(
                    self.directory != Directory::Newer,
                    "no-unrequested-deletion",
                    "a log is deleted that outlived its deletion",
                )?;
                Directory::Absent
            }
            Removal::SoftDelete => Directory::SoftDeleted,
            Removal::KeepAsStray => Directory::Stray,
            Removal::Cancel => self.directory,
        };
        self.slots.retry_soon();
        self.slots.on_gone(id());
        Ok(())
    }

    fn open(
        &mut self,
        expected: Expectations,
        known: Option<Retry>,
        opening: Opening,
    ) -> Result<(), Violation> {
        let has_log = !matches!(self.directory, Directory::Absent | Directory::Stray);
        ensure(
            known.is_some() || !expected.is_offline,
            "disk-failure-isolation",
            "a log is created for an offline replica",
        )?;
        let is_refused = expected.must_be_complete && known == Some(Retry::WhenNotCountedOn);
        ensure(
            !is_refused,
            "complete-undelete",
            "an incomplete log is opened again",
        )?;
        let retry = match opening {
            Opening::FailsForNow => Retry::NextTick,
            Opening::FailsForLong => Retry::At(LATE),
            Opening::Works if expected.must_be_complete && !has_log => Retry::WhenNotCountedOn,
            Opening::Works => {
                self.directory = Directory::InPlace;
                self.slots.on_opened(id(), ());
                return Ok(());
            }
        };
        self.slots.on_open_failed(id(), (), retry);
        Ok(())
    }

    fn end_job(&mut self, job: Job, removes: bool, opening: Opening) -> Result<(), Violation> {
        ensure(
            self.slots.hosted(id()).is_none(),
            "epoch-fencing",
            "a job touches the directory of a hosted log",
        )?;
        if let Some(removal) = job.removal.filter(|_| removes) {
            self.remove(removal, job.placement)?;
        }
        if let (true, Placement::Assigned(expected)) = (job.opens, job.placement) {
            self.open(expected, job.retry, opening)?;
        }
        self.close_if_unassigned();
        let has_failed = self.slots.unopened(id()).is_some()
            || (self.slots.removing(id()).is_some() && (!job.opens || self.is_assigned()));
        if !has_failed {
            self.assign();
        }
        Ok(())
    }
}

impl Model for Broker {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::from(PLACEMENTS.map(Step::Metadata));
        steps.extend([EARLY, LATE].map(Step::Tick));
        for opening in [Opening::Works, Opening::FailsForNow, Opening::FailsForLong] {
            steps.extend([true, false].map(|removes| Step::JobEnds { removes, opening }));
        }
        steps
    }

    fn take(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::Metadata(placement) => {
                self.placement = placement;
                self.assign();
            }
            Step::Tick(now) if self.slots.due(now).next().is_some() => self.assign(),
            Step::Tick(_) => {}
            Step::JobEnds { removes, opening } => {
                if let Some(job) = self.job.take() {
                    self.end_job(job, removes, opening)?;
                }
            }
        }
        let is_hosted = self.slots.hosted(id()).is_some();
        ensure(
            !is_hosted || self.is_assigned(),
            "epoch-fencing",
            "a replica runs although it is not assigned",
        )
    }

    fn settle(mut self) -> Result<(), Violation> {
        for _ in 0..3 {
            self.take(Step::JobEnds {
                removes: true,
                opening: Opening::Works,
            })?;
            self.take(Step::Tick(LATE))?;
        }
        let is_hosted = self.slots.hosted(id()).is_some();
        let has_log = !matches!(self.directory, Directory::Absent | Directory::Stray);
        match self.placement {
            Placement::Assigned(expected) => {
                let must_wait = expected.is_offline || (expected.must_be_complete && !has_log);
                ensure(
                    is_hosted || must_wait,
                    "recovery-after-faults",
                    "an assigned replica is never opened",
                )
            }
            Placement::SoftDeleted
            | Placement::Deleted
            | Placement::Reassigned(_)
            | Placement::Unknown => {
                let is_left = matches!(self.directory, Directory::InPlace | Directory::Newer);
                ensure(
                    !is_left && self.slots.get(id()).is_none(),
                    "epoch-fencing",
                    "a directory is never removed",
                )
            }
        }
    }
}
