//! A replica's lifecycle: applying metadata, performing the effects of the replication state
//! machine, opening the log, and going offline after a failure, a shutdown or a deletion.

use std::sync::Arc;

use tracing::{error, warn};

use ottla_mutants::{Mutant, active};
use ottla_replication::{Assignment, Effect, Settings, reset::Request, tail::Verdict};
use ottla_storage::{AppendError, DiskError, Log, LogError};
use ottla_types::{BrokerId, LeaderEpoch, LogGeneration, Offset, with_causes};

use crate::{
    Now, Partition,
    api::{DeleteRecordsError, NotServed, ProduceError},
    context::Context,
    damage,
    env::{Env, Report},
    metadata::{Metadata, SettingsUpdate, Update},
    policy::{Appender, Policy},
    role_log::log_role,
};

/// The reason for which a replica goes offline instead of taking a role.
#[derive(Debug, thiserror::Error)]
#[error("cannot truncate the log as its next role requires")]
struct UnfitLog;

impl Partition {
    /// Applies a metadata update: stores it, and then takes the role that it gives the replica.
    pub fn on_update(&mut self, env: &dyn Env, now: Now, update: Update<'_>) {
        let Update {
            metadata,
            assignment,
            ..
        } = update;
        self.log.learn_owner(update.owner);
        self.log.record_readded(update.last_removal);
        if let Some(settings) = update.settings {
            self.on_settings(env, settings);
        }
        self.learn(env, now, metadata, &assignment);
        self.finish_interrupted_reset(env, now);
        let local = env.config().broker_id;
        if self.log.is_detached() && (assignment.leader == Some(local) || update.is_asked_for_log) {
            // An interrupted truncation has removed segment files that the log's offsets still
            // count. Such a replica must not lead or become a candidate for election.
            self.fail(env, &UnfitLog);
        }
        self.take_role(env, now, &assignment, update.is_candidate);
    }

    /// Replaces the metadata, and acts on what has changed. Does not append or truncate.
    fn learn(&mut self, env: &dyn Env, now: Now, metadata: Metadata, assignment: &Assignment) {
        let local = env.config().broker_id;
        if self.is_under_repair() && assignment.isr.contains(&local) {
            let log = &mut self.log;
            let replica = &mut self.replica;
            if let Err(error) = damage::forget(env, log, replica, &self.metadata, assignment) {
                self.on_log_error(env, &error);
            }
        }
        let will_lead = assignment.leader == Some(local);
        if will_lead && self.metadata.has_other_leader(local) {
            self.checks.rejected().on_takeover(now.at);
        }
        let before = std::mem::replace(&mut self.metadata, metadata).policy;
        let policy = &self.metadata.policy;
        if let Some(log) = self.log.get_mut() {
            log.set_imported_epoch(policy.last_foreign_epoch);
        }
        if before.tombstones_from.is_none() && policy.tombstones_from.is_some() {
            self.cleaning.on_tombstones_held();
        }
        let continues = will_lead && self.replica.leader().is_some();
        if !continues || policy.deletion.proposals.is_none() {
            self.changes.readable |= self.retention.withdraw_start();
        }
        let address = |policy: &Policy| {
            policy
                .origin
                .as_ref()
                .map(|origin| Arc::as_ptr(origin).addr())
        };
        self.changes.readable |= address(&before) != address(policy);
        self.leading.retain(&assignment.replicas);
    }

    fn on_settings(&mut self, env: &dyn Env, update: SettingsUpdate) {
        let settings = update.shared;
        let replication = Settings {
            flush_mode: settings.flush_mode,
            min_insync_replicas: update.min_insync_replicas,
            replica_lag_time_ms_max: env.config().replica_lag_time_max_ms,
        };
        if let Some(log) = self.log.get_mut() {
            log.set_config(settings.log.clone());
        }
        if settings.flush_mode != self.settings.flush_mode {
            // Without fsync, the flush that would have triggered the next acknowledgement may never
            // run. So acknowledge now.
            self.follower.request_ack();
        }
        self.settings = settings;
        self.replica.on_settings(replication);
    }

    fn finish_interrupted_reset(&mut self, env: &dyn Env, now: Now) {
        if let Some(request) = self.unfinished_reset().filter(|_| self.log.is_detached()) {
            self.reset(env, now, request);
            self.perform(env, now);
        }
    }

    /// Passes the assignment to the replication state machine, which makes the replica leader or
    /// follower once its log satisfies the assignment's bounds.
    fn take_role(&mut self, env: &dyn Env, now: Now, assignment: &Assignment, is_candidate: bool) {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let may_quarantine = !is_candidate && damage::may_quarantine(cx, assignment);
        self.replica
            .on_assignment(now.at, assignment, self.log.epochs(), &mut self.effects);
        if may_quarantine {
            self.reset(env, now, Request::Corruption);
        }
        self.changes.view = true;
        self.perform(env, now);
        self.enforce_policy(env, now);
    }

    /// Performs the effects of the replication state machine, including those that they cause in
    /// turn.
    pub(crate) fn perform(&mut self, env: &dyn Env, now: Now) {
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                self.perform_one(env, now, effect);
            }
        }
    }

    fn perform_one(&mut self, env: &dyn Env, now: Now, effect: Effect) {
        match effect {
            Effect::BecameLeader {
                leader_epoch,
                start,
            } => {
                self.follow(env, None);
                self.follower.on_became_leader();
                self.produces.on_became_leader();
                self.begin_epoch(leader_epoch, start);
                env.metrics().became_leader.inc();
                let (topic, partition) = self.log.name();
                log_role!(env.role_log(), %topic, %partition, %leader_epoch, %start, "became leader");
                // Records appended as a follower cannot be committed until they are flushed.
                self.start_flush_if_fsync(env);
            }
            Effect::LeadershipContinues {
                leader_epoch,
                start,
            } => {
                self.begin_epoch(leader_epoch, start);
                let (topic, partition) = self.log.name();
                log_role!(env.role_log(), %topic, %partition, %leader_epoch, %start, "continuing as leader in a new epoch");
            }
            Effect::LeadershipEnded => {
                let is_demoted = self.metadata.is_demoted || self.disk().is_demoted();
                self.produces.on_leadership_ended(now.at, is_demoted);
                self.stop_leading(&ProduceError::OutcomeUnknown);
            }
            Effect::BecameFollower {
                leader,
                leader_epoch,
            } => self.on_became_follower(env, now, leader, leader_epoch),
            Effect::FitLog(fit) => {
                self.changes.view = true;
                self.reset(env, now, Request::Bounds(fit));
            }
            Effect::LogUnfit => self.fail(env, &UnfitLog),
            Effect::HighWatermark(_) => {
                self.changes.view = true;
                self.changes.readable = true;
                self.changes.offsets = true;
            }
            Effect::ProposeIsr(proposal) => env.report(self.handle(), Report::Isr(proposal)),
            Effect::IsrChanged { joined, left } => {
                env.metrics().isr_expands.add_len(joined.len());
                env.metrics().isr_shrinks.add_len(left.len());
                let (topic, partition) = self.log.name();
                log_role!(env.role_log(), %topic, %partition, ?joined, ?left, "isr changed");
                self.changes.view = true;
            }
            Effect::Subscribe {
                leader,
                leader_epoch,
                subscription,
            } => {
                self.subscribe(env, now, leader, leader_epoch, subscription);
            }
            Effect::Acknowledge => self.follower.request_ack(),
        }
    }

    /// Starts a new leader epoch and drops the subscriptions and confirmations of the previous one.
    fn begin_epoch(&mut self, leader_epoch: LeaderEpoch, start: Offset) {
        self.leading.end_epoch();
        self.transactions.begin_epoch();
        self.has_closed_cut = false;
        let has_own_epochs = self.metadata.policy.appender != Appender::ExtendingImporter;
        self.log.begin_epoch(leader_epoch, start, has_own_epochs);
        self.changes.view |= self.log.refresh_epochs();
        self.changes.readable = true;
    }

    /// Drops the follower sessions, and fails the pending leadership confirmations and
    /// DeleteRecords requests. `error` is the error with which the pending produces have failed.
    fn stop_leading(&mut self, error: &ProduceError) {
        self.leading.end_epoch();
        self.log_start.reject(&match error {
            ProduceError::Storage => DeleteRecordsError::Storage,
            _ => NotServed::NotLeader(self.metadata.leader).into(),
        });
        self.changes.readable = true;
    }

    fn on_became_follower(
        &mut self,
        env: &dyn Env,
        now: Now,
        leader: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
    ) {
        let (topic, partition) = self.log.name();
        log_role!(env.role_log(), %topic, %partition, %leader_epoch, ?leader, "became follower");
        match self.log.drop_empty_epochs() {
            Ok(()) => self.changes.view |= self.log.refresh_epochs(),
            Err(error) => self.on_log_error(env, &error),
        }
        if active(Mutant::TruncateToOwnHighWatermark) && !self.log.is_unwritten() {
            let to = self.replica.high_watermark();
            let verdict = Verdict::Discard;
            self.reset(env, now, Request::Diverged { to, verdict });
        }
        self.start_flush_if_fsync(env);
        self.follow(
            env,
            leader.filter(|leader| *leader != env.config().broker_id),
        );
        self.changes.readable = true;
    }

    fn follow(&mut self, env: &dyn Env, leader: Option<BrokerId>) {
        self.follower
            .follow(env, leader, &mut self.replica, &mut self.effects);
    }

    /// Opens the log if it is unwritten, which means that it never had a record and has no files.
    ///
    /// # Errors
    /// After a transient error the log stays unwritten. Any other error takes the replica offline.
    pub(crate) fn open_log(&mut self, env: &dyn Env) -> Result<(), AppendError> {
        if !self.log.is_unwritten() {
            return Ok(());
        }
        let imported_epoch = self.metadata.policy.last_foreign_epoch;
        let error = match self.log.open(env, &self.settings, imported_epoch) {
            Ok(generation) => {
                self.log_start.on_log_opened(LogGeneration(generation));
                self.changes.view = true;
                return Ok(());
            }
            Err(error) => error,
        };
        match &error {
            DiskError::NoSpace => self.disk().mark_full(),
            DiskError::TooManyFiles | DiskError::Busy => {
                self.record_error(env, format_args!("cannot open the log: {error}"));
            }
            DiskError::DirectoryFailed | DiskError::Io { .. } => self.fail(env, &error),
        }
        Err(error.into())
    }

    /// Marks the disk as full, or takes the replica offline, if a failed append calls for it.
    pub(crate) fn on_append_failed(&mut self, env: &dyn Env, error: &AppendError) {
        match error {
            AppendError::Io(_) => self.fail(env, error),
            AppendError::NoSpace => self.disk().mark_full(),
            // On a leader, a corrupt or oversized batch is one producer's fault, not the replica's.
            AppendError::Corrupt(_) | AppendError::BatchTooLarge { .. }
                if self.replica.leader().is_some() => {}
            AppendError::Corrupt(_)
            | AppendError::TooManyFiles
            | AppendError::Busy
            | AppendError::BatchTooLarge { .. }
            | AppendError::OutOfOrder { .. }
            | AppendError::EpochRegressed { .. }
            | AppendError::OffsetsExhausted => {
                self.record_error(env, format_args!("cannot append: {error}"));
            }
        }
    }

    /// See [`Context::record_error`].
    pub(crate) fn record_error(&self, env: &dyn Env, reason: impl std::fmt::Display) {
        Context::new(env, &self.log, &self.replica, &self.metadata).record_error(reason);
    }

    /// Handles a failed log operation. Takes the replica offline if the log directory has failed.
    pub(crate) fn on_log_error(&mut self, env: &dyn Env, error: &LogError) {
        if self.disk().log_dir().failed() {
            self.fail(env, error);
        } else {
            let (topic, partition) = self.log.name();
            warn!(%topic, %partition, error = with_causes(error), "log operation failed");
            if self.replica.leader().is_none() {
                self.record_error(
                    env,
                    format_args!("cannot change the log: {}", with_causes(error)),
                );
            }
        }
    }

    /// Takes the replica offline after its log or the whole log directory failed (guarantee
    /// `disk-failure-isolation`), and reports the failure.
    pub fn fail(&mut self, env: &dyn Env, error: &dyn std::error::Error) {
        if self.log.is_offline() {
            return;
        }
        let (topic, partition) = self.log.name();
        error!(%topic, %partition, error = with_causes(error), "log failed");
        self.take_offline(env, &ProduceError::Storage);
        if self.disk().log_dir().failed() {
            self.disk().on_failed();
        } else {
            self.record_error(
                env,
                format_args!("cannot use the log: {}", with_causes(error)),
            );
            if lacks_permission(error) {
                // The log is as after a crash, and the next start finds out whether it is whole.
                env.report(self.handle(), Report::Unopened);
            } else {
                env.report(self.handle(), Report::Failed);
            }
        }
    }

    /// Takes the replica offline and returns its log for closing or deletion. Pending produces fail
    /// with `error`. Their batches may be stored, so `error` must not claim that nothing was
    /// written.
    pub fn end(&mut self, env: &dyn Env, error: &ProduceError) -> Option<Box<Log>> {
        let log = self.take_offline(env, error);
        self.metadata.leader = None;
        self.publish(env);
        self.handle().wake();
        log
    }

    fn take_offline(&mut self, env: &dyn Env, error: &ProduceError) -> Option<Box<Log>> {
        self.produces.abort(error);
        self.stop_leading(error);
        self.follow(env, None);
        self.replica.on_log_failed(&mut self.effects);
        self.effects.clear();
        self.changes.view = true;
        self.log.take_offline()
    }
}

/// Returns whether a missing permission has caused `error`, which says nothing about the log's records.
fn lacks_permission(error: &dyn std::error::Error) -> bool {
    let mut causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.any(|cause| {
        let cause = cause.downcast_ref::<std::io::Error>();
        cause.is_some_and(|cause| cause.kind() == std::io::ErrorKind::PermissionDenied)
    })
}
