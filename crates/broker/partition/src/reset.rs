//! Removes records from the end of the log, or all of them. [`ottla_replication::reset`] decides,
//! and lists the reasons.
//!
//! # Invariant
//! [`Partition::remove_records`] is the only function that truncates, empties or quarantines a log.

use tracing::{info, warn};

use ottla_replication::{
    AfterReset, Applied,
    reset::{Change, Circumstances, Failure, Repair, Request, Step},
};
use ottla_storage::{Log, LogError};
use ottla_types::Offset;

use crate::{Now, Partition, context::Context, env::Env, log::log_offsets, strays};

impl Partition {
    /// Takes the next step of `request`, and returns it. The caller must ask the controller for
    /// [`Step::RemoveLeader`] and [`Step::CompareLogs`].
    pub(crate) fn reset(&mut self, env: &dyn Env, now: Now, request: Request) -> Step {
        if let Some(saved) = self.stray.result() {
            self.replica.on_stray_saved(saved);
        }
        let circumstances = self.circumstances(env);
        let step = self.replica.on_reset(now.at, request, &circumstances);
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        match &step {
            Step::Refused
            | Step::DiskStalled
            | Step::RemoveLeader
            | Step::CompareLogs { .. }
            | Step::Saving => {}
            Step::Save(stray) => self.stray.save(cx, stray),
            Step::SaveFailed(stray) => self.stray.report_failure(cx, stray),
            Step::Apply { change, removal } => {
                if let Some(removal) = removal {
                    self.stray.report_removal(cx, removal);
                }
                strays::report_restart(cx, request);
                self.apply(env, now, request, *change);
            }
        }
        step
    }

    /// Returns the request that has failed or was postponed, and must succeed before the replica
    /// subscribes or leads.
    pub(crate) fn unfinished_reset(&self) -> Option<Request> {
        let is_due = self.replica.repair() == Repair::QuarantineDue || self.log.is_detached();
        match self.log.get().and_then(Log::unfinished_restart) {
            Some(start) => Some(Request::Interrupted { start }),
            None => is_due.then_some(Request::Corruption),
        }
    }

    fn circumstances(&self, env: &dyn Env) -> Circumstances {
        let log = self.log.get();
        let interrupted = |log: &Log| match log.unfinished_restart() {
            Some(start) => Some(Change::RestartAt(start)),
            None => log.is_detached().then_some(Change::Quarantine),
        };
        Circumstances {
            generation: log.map(Log::generation).unwrap_or_default(),
            offsets: log
                .map(|log| log.log_start_offset()..log.log_end_offset())
                .unwrap_or_default(),
            touched: log.map_or(Offset::ZERO, |log| log.cleaner_marks().touched),
            interrupted: log.and_then(interrupted),
            is_stalled: self.disk().is_stalled(),
            is_electable: self.metadata.is_electable,
            has_other_leader: self.metadata.has_other_leader(env.config().broker_id),
        }
    }

    fn apply(&mut self, env: &dyn Env, now: Now, request: Request, change: Change) {
        let mut error = None;
        let failure = if let Err(error) = self.open_log(env) {
            let (topic, partition) = self.log.name();
            warn!(%topic, %partition, %error, "could not open log");
            Some(Failure::Transient)
        } else {
            self.record_change(env, change);
            error = self.remove_records(change).err();
            error.as_ref().map(classify)
        };
        if let Some(error) = &error {
            self.on_log_error(env, error);
        }
        // A change that has failed may still have shortened the log.
        let known_end = self.replica.offsets().log_end_offset;
        let offsets = self.log.get().map(log_offsets);
        let offsets =
            offsets.filter(|offsets| failure.is_none() || offsets.log_end_offset < known_end);
        if offsets.is_some() {
            self.flush.on_truncated();
            let _ = self.log.refresh_epochs();
            self.produces
                .decide_undecided(now.at, &self.log, &self.replica);
            self.changes.view = true;
            self.changes.readable = true;
        }
        let applied = Applied {
            request,
            change,
            failure,
            offsets,
            epochs: self.log.epochs(),
        };
        let after = self
            .replica
            .on_reset_applied(now.at, applied, &mut self.effects);
        if let (AfterReset::GoOffline, Some(error)) = (after, &error) {
            self.fail(env, error);
        }
    }

    /// Applies `change` to the log, durably.
    ///
    /// # Panics
    /// If the replica leads, because its followers would keep records that it no longer has.
    fn remove_records(&mut self, change: Change) -> Result<(), LogError> {
        let id = self.log.id();
        assert!(
            self.replica.leader().is_none(),
            "{id}: a leader would apply {change:?}"
        );
        let saved = self.log.disk().log_dir().saved_high_watermark(id);
        let Some(log) = self.log.get_mut() else {
            return Ok(());
        };
        let start = match change {
            Change::Truncate(to) => return log.truncate_to(to),
            Change::Quarantine => {
                log.remember_committed(saved.map(|saved| saved.max(self.replica.high_watermark())));
                let outcome = log.quarantine_damage();
                let end = log.log_end_offset();
                let (topic, partition) = self.log.name();
                info!(%topic, %partition, %end, "re-replicating corrupt replica from its leader");
                return outcome;
            }
            Change::RestartAt(start) => start,
            Change::Refetch(_) => log.log_start_offset(),
        };
        log.truncate_fully_and_start_at(start)?;
        self.log_start.persist_reset(&self.log, start)
    }

    /// Logs and counts a change that is about to be applied.
    fn record_change(&self, env: &dyn Env, change: Change) {
        let (topic, partition) = self.log.name();
        let end = self.replica.offsets().log_end_offset;
        let high_watermark = self.replica.high_watermark();
        let to = match change {
            Change::Truncate(to) | Change::Refetch(Some(to)) => Some(to),
            Change::RestartAt(to) => (!self.log.is_detached()).then_some(to),
            Change::Refetch(None) | Change::Quarantine => None,
        };
        if let Some(to) = to {
            info!(%topic, %partition, %to, %end, "truncating log");
            env.metrics().truncations.inc();
            if to < high_watermark {
                warn!(%topic, %partition, %to, %high_watermark, "truncation below the high watermark");
                env.metrics().truncations_below_high_watermark.inc();
            }
        }
        if let Change::Refetch(to) = change {
            let reason = match to {
                Some(_) => "records that replaced older values are truncated",
                None => "the follower missed expired tombstones or markers",
            };
            warn!(%topic, %partition, %end, reason, "re-replicating compacted replica from its leader");
            env.metrics().cleaner_rereplications.inc();
        }
        // Corruption that was found at startup is quarantined before a tick has counted it.
        let is_new = !self.damage.is_known() && self.replica.repair() == Repair::NotNeeded;
        if change == Change::Quarantine && is_new {
            env.metrics().damaged_replicas_found.inc();
        }
    }
}

fn classify(error: &LogError) -> Failure {
    match error {
        LogError::Corrupt { .. } => Failure::Corrupt,
        _ if error.is_transient() => Failure::Transient,
        _ => Failure::Permanent,
    }
}
