//! Partition teardown after a loss of leadership, a log failure, a shutdown or a deletion.

use ottla_replication::lineage;
use ottla_storage::{AppendError, Log};
use ottla_types::{LeaderEpoch, Offset};
use tracing::{error, warn};

use crate::{
    api::{DeleteRecordsError, NotServed, ProduceError},
    completion::Resend,
    env::Env,
};

use super::{Now, Partition};

impl Partition {
    /// Handles a failed log operation. Takes the replica offline if the log directory has failed.
    pub(super) fn on_log_error(&mut self, env: &Env, error: &ottla_storage::LogError) {
        if self.disk.log_dir.failed() {
            self.fail(env, error);
        } else {
            warn!(topic = %self.handle.topic, partition = %self.id.partition, %error, "log operation failed");
        }
    }

    /// Takes the replica offline after its log or the whole log directory failed (S-6), and reports
    /// the failure.
    pub(crate) fn fail(&mut self, env: &Env, error: &dyn std::error::Error) {
        if self.is_offline() {
            return;
        }
        error!(topic = %self.handle.topic, partition = %self.id.partition, %error, "log failed");
        self.take_offline(env, &ProduceError::Storage);
        if self.disk.log_dir.failed() {
            self.disk.failed.notify_one();
        } else {
            env.link.reregister_with_damage(&[self.id]);
        }
    }

    /// Takes the replica offline and returns its log for closing or deletion. Pending produces fail
    /// with `error`.
    pub(crate) fn end(&mut self, env: &Env, error: &ProduceError) -> Option<Box<Log>> {
        let log = self.take_offline(env, error);
        self.metadata.leader = None;
        self.publish();
        self.handle.wake();
        log
    }

    fn take_offline(&mut self, env: &Env, error: &ProduceError) -> Option<Box<Log>> {
        self.abort_requests(error);
        self.follow(env, None);
        self.replica.on_log_failed(&mut self.effects);
        self.effects.clear();
        self.changes.view = true;
        self.log.take_offline()
    }

    /// Fails every request that depends on this replica's leadership and drops the follower sessions.
    /// Pending produces get `error`, which must allow for their batches being stored.
    pub(super) fn abort_requests(&mut self, error: &ProduceError) {
        self.produces.abort(error);
        self.leading.sessions.clear();
        self.leading.confirmations.reject();
        self.log_start.reject(&match error {
            ProduceError::Storage => DeleteRecordsError::Storage,
            _ => NotServed::NotLeader(self.metadata.leader).into(),
        });
        self.changes.readable = true;
    }

    /// Fails all pending requests, except the appended batches that a retry would store twice.
    pub(super) fn on_leadership_ended(&mut self, now: Now) {
        let mut undecided = std::mem::take(&mut self.produces.undecided);
        for batch in std::mem::take(&mut self.produces.waiting) {
            match batch.ticket.resend {
                Resend::Duplicates => undecided.push(batch, now.at),
                Resend::Harmless => self.produces.waiting.push_back(batch),
            }
        }
        self.abort_requests(&ProduceError::OutcomeUnknown);
        self.produces.undecided = undecided;
    }

    /// Answers those of the excepted batches whose outcome is now known.
    pub(super) fn decide_undecided(&mut self, now: Now) {
        if self.produces.undecided.is_empty() {
            return;
        }
        let mut undecided = std::mem::take(&mut self.produces.undecided);
        undecided.decide(now.at, self.replica.high_watermark(), |offset| {
            self.epoch_of_record(offset)
        });
        self.produces.undecided = undecided;
    }

    fn epoch_of_record(&self, offset: Offset) -> Option<LeaderEpoch> {
        let log = self.log.get()?;
        let is_stored = (log.log_start_offset()..log.log_end_offset()).contains(&offset);
        lineage::epoch_at(&self.epochs, offset).filter(|_| is_stored)
    }

    /// Marks the disk as full, or takes the replica offline, if a failed append calls for it.
    pub(super) fn on_append_failed(&mut self, env: &Env, error: &AppendError) {
        match error {
            AppendError::Io(_) => self.fail(env, error),
            AppendError::NoSpace => self.disk.space.mark_full(),
            AppendError::Corrupt(_)
            | AppendError::TooManyFiles
            | AppendError::Busy
            | AppendError::BatchTooLarge { .. }
            | AppendError::OutOfOrder { .. }
            | AppendError::EpochRegressed { .. }
            | AppendError::OffsetsExhausted => {}
        }
    }
}
