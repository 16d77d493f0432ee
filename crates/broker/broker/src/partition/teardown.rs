//! Partition teardown after a loss of leadership, a log failure, a shutdown or a deletion.

use ottla_storage::Log;
use tracing::{error, warn};

use crate::{
    api::{DeleteRecordsError, NotServed, ProduceError},
    env::Env,
};

use super::Partition;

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
        self.is_unwritten = false;
        self.log.take()
    }

    /// Fails every request that depends on this replica's leadership and drops the follower sessions.
    /// Pending produces get `error`, which must allow for their batches being stored.
    pub(super) fn abort_requests(&mut self, error: &ProduceError) {
        self.produces.abort(error);
        self.sessions.clear();
        self.confirmations.reject();
        self.log_start.reject(&match error {
            ProduceError::Storage => DeleteRecordsError::Storage,
            _ => NotServed::NotLeader(self.metadata.leader).into(),
        });
        self.changes.readable = true;
    }
}
