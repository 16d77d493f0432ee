//! Decides when and how a replica removes records from the end of its log, whatever the reason.
//!
//! Every [`Request`] takes the same steps: check the role, wait for a stalled disk, save a stray,
//! apply one [`Change`], and retry after a failure. `Request::plan` is the table of the ways in
//! which the requests differ. Retention and compaction, which remove old records, are not here.
//!
//! # Invariants
//! * A leader removes nothing, and no change is applied to a stalled disk (guarantee
//!   `disk-failure-isolation`).
//! * Records that must be kept are removed only after their stray is durable, or after their loss
//!   was reported. Either is reported once (guarantee `safe-truncation`).

use std::ops::Range;

use ottla_mutants::{Mutant, active};
use ottla_types::{LogGeneration, Offset, StrayKind};

use crate::{prepare::Fit, tail::Verdict};

/// Delay before a follower subscribes again after a stalled disk or a failed change.
pub const BACK_OFF_MS: u64 = 1_000;
/// Delay while the follower waits for its stray, or for the controller to compare logs.
const POLL_MS: u64 = 100;
/// Delay after the leader was reported for lacking committed records. Each attempt reports it again.
const STALE_LEADER_RETRY_MS: u64 = 500;
/// Delay after a stray could not be saved.
const SAVE_RETRY_MS: u64 = 5_000;

/// A reason to remove records from the end of the log, or all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// The leader lacks the records from `to` on.
    Diverged { to: Offset, verdict: Verdict },
    /// The log cannot be compared with the leader's, which begins at `start`.
    OutOfRange {
        start: Offset,
        keep_from: Option<Offset>,
    },
    /// The leader has compacted away tombstones or markers that this log never received
    /// (docs/internals/storage.md#compaction-marks).
    MissedTombstones,
    /// The log is corrupt, and another replica leads in a new epoch.
    Corruption,
    /// An earlier attempt to restart the log at `start` has failed halfway.
    Interrupted { start: Offset },
    /// An importer replaces the log with one that begins at `start`.
    Import {
        start: Offset,
        keep_from: Option<Offset>,
    },
    /// The log does not satisfy the bounds of the replica's next role.
    Bounds(Fit),
}

/// One row of the table in [`Request::plan`].
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    /// The role that the replica must have. `None` allows all but [`Standing::Untouchable`].
    role: Option<Standing>,
    change: Change,
    /// The first offset of the records that are saved as a stray before the change.
    keep_from: Option<Offset>,
    kind: StrayKind,
    without_stray: WithoutStray,
    pub(crate) retry: Retry,
}

/// What happens if the records are corrupt or the disk is full, so that no stray can be saved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WithoutStray {
    /// The records stay, because they may be the only copy of acknowledged ones.
    Wait,
    /// The records are removed, because an operator has accepted their loss.
    Proceed,
}

/// What repeats a request that has not succeeded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The follower's next subscription, or the leader's response to it.
    Subscription,
    Tick,
    Caller,
}

impl Request {
    #[rustfmt::skip]
    pub(crate) fn plan(self) -> Plan {
        use Change::{Quarantine, Refetch, RestartAt, Truncate};
        use Retry::{Caller, Subscription, Tick};
        use StrayKind::{PossibleLoss, Truncated};
        use WithoutStray::{Proceed, Wait};
        let follower = Some(Standing::Follower);
        let preparing = Some(Standing::Preparing);
        let row = |role, change, keep_from, kind, without_stray, retry| {
            Plan { role, change, keep_from, kind, without_stray, retry }
        };
        match self {
            //      role       change            keep from  as            else     retry
            Request::Diverged { to, verdict: Verdict::SetAside(kind) } =>
                row(follower,  Truncate(to),     Some(to),  kind,         Wait,    Subscription),
            Request::Diverged { to, .. } =>
                row(follower,  Truncate(to),     None,      Truncated,    Wait,    Subscription),
            Request::OutOfRange { start, keep_from } =>
                row(follower,  RestartAt(start), keep_from, Truncated,    Wait,    Subscription),
            Request::MissedTombstones =>
                row(follower,  Refetch(None),    None,      Truncated,    Wait,    Subscription),
            Request::Corruption =>
                row(follower,  Quarantine,       None,      Truncated,    Wait,    Subscription),
            Request::Interrupted { start } =>
                row(None,      RestartAt(start), None,      Truncated,    Wait,    Subscription),
            Request::Import { start, keep_from } =>
                row(None,      RestartAt(start), keep_from, PossibleLoss, Wait,    Caller),
            Request::Bounds(Fit::Truncate { to }) =>
                row(preparing, Truncate(to),     Some(to),  Truncated,    Proceed, Tick),
            Request::Bounds(Fit::RestartAt { offset: start }) =>
                row(preparing, RestartAt(start), None,      Truncated,    Wait,    Tick),
        }
    }
}

/// One durable change of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Remove the records from this offset on.
    Truncate(Offset),
    /// Remove all records, and continue at this offset.
    RestartAt(Offset),
    /// Remove all records, to fetch them again from the log start offset. The offset is set if this
    /// replaces a truncation, because compaction has removed older values in favor of the records
    /// from that offset on.
    Refetch(Option<Offset>),
    /// Rename the first corrupt segment and all later ones, to fetch their records again.
    Quarantine,
}

/// The replica's role, as far as a [`Request`] depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Unassigned,
    Preparing,
    Follower,
    /// The replica leads or has failed.
    Untouchable,
}

/// The state of the log, its disk and its partition at the time of a [`Request`].
#[derive(Clone, Debug, Default)]
pub struct Circumstances {
    pub generation: LogGeneration,
    /// From the log start offset to the log end offset.
    pub offsets: Range<Offset>,
    /// Compaction may have removed older values in favor of the records below this offset.
    pub touched: Offset,
    /// The change that has failed halfway. The log takes no writes until it is repeated.
    pub interrupted: Option<Change>,
    pub is_stalled: bool,
    /// Whether the replica is in the ISR or the ELR.
    pub is_electable: bool,
    pub has_other_leader: bool,
}

/// Records of one log generation that are copied to a stray.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stray {
    pub generation: LogGeneration,
    pub offsets: Range<Offset>,
    pub kind: StrayKind,
}

/// How an attempt to save a stray has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Saved {
    Durable,
    /// The records are corrupt, or the disk is full.
    Impossible,
    Failed,
}

/// Why a [`Change`] has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The disk is full, or file descriptors have run out.
    Transient,
    /// The change had to read a corrupt batch, so waiting does not help.
    Corrupt,
    Permanent,
}

/// What the broker does next for a [`Request`]. After any step but [`Step::Apply`] the log's end stays
/// as it is, and the request is repeated later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The replica's role does not allow the request now.
    Refused,
    DiskStalled,
    /// Ask the controller to replace the leader, which lacks committed records.
    RemoveLeader,
    /// Ask the controller for the leadership, because the leader's log is a prefix of this one.
    CompareLogs {
        leader_end: Offset,
    },
    /// Save these records in the background, and call `Replica::on_stray_saved`.
    Save(Stray),
    Saving,
    /// Report that these records could not be saved.
    SaveFailed(Stray),
    /// Report `removal`, apply `change`, and call `Replica::on_reset_applied`.
    Apply {
        change: Change,
        removal: Option<Removal>,
    },
}

/// What operators must learn about records that are about to be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    Kept(Stray),
    /// No copy of the records from this offset on could be saved.
    NotKept(Offset),
}

impl Step {
    /// Returns the milliseconds after which a follower subscribes again.
    pub(crate) fn delay_ms(&self) -> Option<u64> {
        match self {
            Step::Refused | Step::Apply { .. } => None,
            Step::DiskStalled => Some(BACK_OFF_MS),
            Step::RemoveLeader => Some(STALE_LEADER_RETRY_MS),
            Step::CompareLogs { .. } | Step::Save(_) | Step::Saving => Some(POLL_MS),
            Step::SaveFailed(_) => Some(SAVE_RETRY_MS),
        }
    }
}

/// The progress of the latest stray.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum StrayProgress {
    #[default]
    None,
    Saving(Stray),
    Ended(Stray, Saved),
    /// The stray is durable and was reported, so a repeated request goes ahead in silence.
    Reported(Stray),
    /// The loss of the records from this offset on was reported, but they are still in the log.
    GivenUp(Offset),
}

/// The progress of repairing a corrupt log (guarantee `corruption-detected`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Repair {
    #[default]
    NotNeeded,
    /// The corrupt segments must be quarantined before the replica subscribes to a leader.
    QuarantineDue,
    /// The corrupt segments were removed, and the replica has not rejoined the ISR yet (guarantee
    /// `leader-completeness`).
    Refetching,
}

/// What a replica remembers between the attempts of a [`Request`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Reset {
    stray: StrayProgress,
    pub(crate) repair: Repair,
}

impl Reset {
    pub(crate) fn step(&mut self, role: Standing, request: Request, log: &Circumstances) -> Step {
        let plan = request.plan();
        let is_allowed = plan
            .role
            .map_or(role != Standing::Untouchable, |needed| role == needed);
        let is_postponed = role == Standing::Preparing || (is_allowed && log.is_stalled);
        if request == Request::Corruption && is_postponed {
            self.repair = Repair::QuarantineDue;
        }
        if !is_allowed {
            return Step::Refused;
        }
        if log.is_stalled {
            return Step::DiskStalled;
        }
        match (request, log.interrupted) {
            (Request::Diverged { verdict, .. }, _) => match verdict {
                Verdict::RemoveLeader => return Step::RemoveLeader,
                Verdict::LogComparison { leader_end } => return Step::CompareLogs { leader_end },
                Verdict::Discard | Verdict::SetAside(_) => {}
            },
            (Request::Bounds(_), Some(change)) => {
                let removal = None;
                return Step::Apply { change, removal };
            }
            _ => {}
        }
        match self.keep(plan, log) {
            Ok(removal) => Step::Apply {
                change: self.change(role, plan.change, log),
                removal,
            },
            Err(step) => step,
        }
    }

    /// Returns what to report if the records of `plan` may be removed now, or else the next step
    /// towards their stray.
    fn keep(&mut self, plan: Plan, log: &Circumstances) -> Result<Option<Removal>, Step> {
        let Some(from) = plan.keep_from else {
            return Ok(None);
        };
        let wanted = Stray {
            generation: log.generation,
            offsets: from.max(log.offsets.start)..log.offsets.end,
            kind: plan.kind,
        };
        if wanted.offsets.is_empty() {
            return Ok(None);
        }
        let is_wanted = |stray: &Stray| {
            stray.generation == wanted.generation && stray.offsets == wanted.offsets
        };
        let may_proceed = plan.without_stray == WithoutStray::Proceed;
        match self.stray.clone() {
            StrayProgress::GivenUp(lost) if may_proceed && lost == from => Ok(None),
            StrayProgress::Saving(_) => Err(Step::Saving),
            StrayProgress::Reported(stray) if is_wanted(&stray) => Ok(None),
            StrayProgress::Ended(stray, Saved::Durable) if is_wanted(&stray) => {
                if !active(Mutant::StrayReportedAgain) {
                    self.stray = StrayProgress::Reported(stray.clone());
                }
                Ok(Some(Removal::Kept(stray)))
            }
            StrayProgress::Ended(stray, Saved::Impossible) if is_wanted(&stray) && may_proceed => {
                self.stray = StrayProgress::GivenUp(from);
                Ok(Some(Removal::NotKept(from)))
            }
            StrayProgress::Ended(stray, _) if is_wanted(&stray) => {
                self.stray = StrayProgress::None;
                Err(Step::SaveFailed(stray))
            }
            StrayProgress::None
            | StrayProgress::Ended(..)
            | StrayProgress::Reported(_)
            | StrayProgress::GivenUp(_) => {
                self.stray = StrayProgress::Saving(wanted.clone());
                Err(Step::Save(wanted))
            }
        }
    }

    /// Returns the change that has the effect of `planned` on this log.
    fn change(&self, role: Standing, planned: Change, log: &Circumstances) -> Change {
        let Change::Truncate(to) = planned else {
            return planned;
        };
        let Range { start, end } = log.offsets;
        // Corruption can hide the position of `to`, so the corrupt segments go first. That needs
        // another leader, from which their records can be fetched again.
        let is_due = role == Standing::Preparing && self.repair == Repair::QuarantineDue;
        // A restart drops the state of producers whose batches are below the log start offset. An
        // electable replica must keep that state, because a leader with a lower log start offset
        // does not send it (guarantee `idempotent-writes`).
        let keeps_producers = log.is_electable && to < end;
        if is_due && log.has_other_leader {
            Change::Quarantine
        } else if to < start || (to == start && !keeps_producers) {
            Change::RestartAt(to)
        } else if to < log.touched.min(end) && !log.is_electable {
            // `touched` can exceed the high watermark after a restart. An electable replica is
            // exempt, because it truncates only uncommitted records.
            Change::Refetch(Some(to))
        } else {
            planned
        }
    }

    pub(crate) fn on_stray_saved(&mut self, saved: Saved) {
        if let StrayProgress::Saving(stray) = &self.stray {
            self.stray = StrayProgress::Ended(stray.clone(), saved);
        }
    }

    pub(crate) fn on_applied(&mut self, change: Change, failure: Option<Failure>) {
        if change == Change::Quarantine {
            self.repair = failure.map_or(Repair::Refetching, |_| Repair::QuarantineDue);
        }
    }

    /// Records that the log can grow again. A later request may then remove other records at the same
    /// offset, and must save or report those too.
    pub(crate) fn on_role_taken(&mut self) {
        if matches!(self.stray, StrayProgress::GivenUp(_))
            && !active(Mutant::GivenUpStrayRemembered)
        {
            self.stray = StrayProgress::None;
        }
    }

    /// Returns whether the latest stray is a durable copy of exactly these records.
    pub(crate) fn has_durable_stray(
        &self,
        generation: LogGeneration,
        offsets: &Range<Offset>,
    ) -> bool {
        match &self.stray {
            StrayProgress::Ended(stray, Saved::Durable) | StrayProgress::Reported(stray) => {
                stray.generation == generation && stray.offsets == *offsets
            }
            StrayProgress::None
            | StrayProgress::Saving(_)
            | StrayProgress::Ended(..)
            | StrayProgress::GivenUp(_) => false,
        }
    }

    /// Returns the offsets of the latest stray, whether or not it is durable.
    pub(crate) fn last_stray(&self) -> Option<&Range<Offset>> {
        match &self.stray {
            StrayProgress::Saving(stray)
            | StrayProgress::Ended(stray, _)
            | StrayProgress::Reported(stray) => Some(&stray.offsets),
            StrayProgress::None | StrayProgress::GivenUp(_) => None,
        }
    }
}
