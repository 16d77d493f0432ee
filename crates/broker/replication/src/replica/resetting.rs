//! Connects the replica's role to [`crate::reset`]: which role may remove records, who retries, and
//! when a replica that cannot change its log goes offline.

use std::ops::Range;

use ottla_mutants::{Mutant, active};
use ottla_types::{MonotonicMs, Offset};

use super::{FAILED_FIT_RETRY_MS, Replica, Role};
use crate::{
    Effect, Fit, LogOffsets,
    lineage::EpochStart,
    reset::{
        BACK_OFF_MS, Change, Circumstances, Failure, Repair, Request, Retry, Saved, Standing, Step,
    },
    tail::Verdict,
};

/// The result of applying a [`Change`].
#[derive(Clone, Copy, Debug)]
pub struct Applied<'a> {
    pub request: Request,
    pub change: Change,
    pub failure: Option<Failure>,
    /// The new offsets, which are durable. `None` if a failure has left the log's end as it was.
    pub offsets: Option<LogOffsets>,
    /// The log's leader epoch history.
    pub epochs: &'a [EpochStart],
}

/// Whether a replica can go on after a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum AfterReset {
    Continue,
    /// The replica can take no role with this log, and retrying would not help.
    GoOffline,
}

impl Replica {
    /// Returns the next step of a request to remove records.
    ///
    /// # Panics
    /// If the step would remove committed records although the request has judged them uncommitted,
    /// or records that must be kept before their stray is durable.
    pub fn on_reset(&mut self, now: MonotonicMs, request: Request, log: &Circumstances) -> Step {
        let standing = match self.role {
            Role::Unassigned => Standing::Unassigned,
            Role::Preparing(_) => Standing::Preparing,
            Role::Follower(_) => Standing::Follower,
            Role::Leader(_) | Role::Failed => Standing::Untouchable,
        };
        let step = self.reset.step(standing, request, log);
        if let Request::Diverged { to, verdict } = request {
            let first = to.max(self.offsets.log_start_offset);
            let high_watermark = self.high_watermark;
            assert!(
                verdict != Verdict::Discard || first >= high_watermark,
                "discarding the records from {first} on would cut below the high watermark {high_watermark}"
            );
            let kept = to.max(log.offsets.start)..log.offsets.end;
            if let (Verdict::SetAside(_), Step::Apply { change, .. }) = (verdict, &step) {
                assert!(
                    kept.is_empty() || self.reset.has_durable_stray(log.generation, &kept),
                    "{change:?} would remove the records {kept:?} without a copy: {:?}",
                    self.reset
                );
            }
        }
        match (request.plan().retry, &mut self.role, step.delay_ms()) {
            (Retry::Subscription, _, Some(delay_ms)) => self.back_off(now, delay_ms),
            // An elected leader gets more time while it saves a stray, but not while its disk hangs.
            (Retry::Tick, Role::Preparing(preparation), Some(_)) if step != Step::DiskStalled => {
                preparation.since = now;
            }
            (Retry::Subscription | Retry::Tick | Retry::Caller, ..) => {}
        }
        step
    }

    /// Records the end of the work for [`Step::Save`]. Has no effect if it is recorded already.
    pub fn on_stray_saved(&mut self, saved: Saved) {
        self.reset.on_stray_saved(saved);
    }

    /// Continues after [`Step::Apply`]. A follower subscribes again, and a preparing replica takes
    /// its role or requests the next change.
    pub fn on_reset_applied(
        &mut self,
        now: MonotonicMs,
        applied: Applied<'_>,
        effects: &mut Vec<Effect>,
    ) -> AfterReset {
        // A full disk can get space again, and a corrupt log can be repaired from another replica.
        let is_permanent = match applied.failure {
            None => false,
            Some(Failure::Transient) => active(Mutant::FullDiskEndsPreparation),
            Some(Failure::Corrupt) => active(Mutant::CorruptionEndsPreparation),
            Some(Failure::Permanent) => true,
        };
        match applied.offsets {
            Some(offsets) => self.on_truncated(offsets, effects),
            None if is_permanent && matches!(self.role, Role::Preparing(_)) => {
                return AfterReset::GoOffline;
            }
            None => self.back_off(now, BACK_OFF_MS),
        }
        self.reset.on_applied(applied.change, applied.failure);
        if let Request::Bounds(fit) = applied.request {
            self.continue_preparation(now, fit, applied, effects);
        }
        AfterReset::Continue
    }

    /// Takes the role, or requests the next change of the log. A failed change is retried without
    /// limit, except that an elected leader goes offline in time if corruption is the cause: that can
    /// be repaired only while another replica leads.
    fn continue_preparation(
        &mut self,
        now: MonotonicMs,
        fit: Fit,
        applied: Applied<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let Role::Preparing(preparation) = &self.role else {
            return;
        };
        let assignment = preparation.assignment.clone();
        let is_corrupt = match applied.failure {
            Some(Failure::Corrupt) => !active(Mutant::CorruptLeaderWaitsForever),
            Some(Failure::Transient) => active(Mutant::FullDiskCountsAsCorruption),
            Some(Failure::Permanent) | None => false,
        };
        let log_end = self.offsets.log_end_offset;
        let is_blocked =
            is_corrupt && matches!(applied.change, Change::Truncate(to) if to < log_end);
        if !is_blocked && self.next_fit(&assignment, applied.epochs) != Some(fit) {
            return self.on_assignment(now, &assignment, applied.epochs, effects);
        }
        if let Role::Preparing(preparation) = &mut self.role {
            preparation.retry_at = now.plus_ms(FAILED_FIT_RETRY_MS);
            if !is_blocked {
                preparation.since = preparation.retry_at;
            }
        }
    }

    /// Subscribes again after the emptied log has adopted its leader's producer state. `offsets` is
    /// `None` if that has failed.
    pub fn on_producers_adopted(
        &mut self,
        now: MonotonicMs,
        offsets: Option<LogOffsets>,
        effects: &mut Vec<Effect>,
    ) {
        // A subscription that is still queued from emptying the log would ask for that state again.
        effects.retain(|effect| !matches!(effect, Effect::Subscribe { .. }));
        match offsets {
            Some(offsets) => self.on_truncated(offsets, effects),
            None => self.back_off(now, BACK_OFF_MS),
        }
    }

    /// Returns the offsets of the stray that the last request has saved, or is saving.
    pub fn last_stray(&self) -> Option<&Range<Offset>> {
        self.reset.last_stray()
    }

    pub fn repair(&self) -> Repair {
        self.reset.repair
    }

    /// Records that recovery has removed corrupt segments, before the replica was created.
    pub fn on_damage_removed(&mut self) {
        self.reset.repair = Repair::Refetching;
    }

    /// Records that the replica is in the ISR again after a repair.
    pub fn on_repaired(&mut self) {
        self.reset.repair = Repair::NotNeeded;
    }
}
