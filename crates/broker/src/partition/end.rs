//! How a partition ends on this broker: its disk failed, or it is closed or deleted.

use ottla_storage::Log;
use tracing::{error, warn};

use crate::{
    api::{DeleteRecordsError, NotServed, ProduceError},
    env::Env,
};

use super::Partition;

impl Partition {
    /// An operation failed: if the disk is to blame, the replica is gone until the next start.
    pub(super) fn on_log_error(&mut self, env: &Env, error: &ottla_storage::LogError) {
        if env.disk.log_dir.failed() {
            self.fail(env, error);
        } else {
            warn!(topic = %self.topic, partition = %self.id.partition, %error, "log operation");
        }
    }

    /// The log directory failed (S-6), or what belongs to this partition alone: nothing is served or
    /// acknowledged from here any more.
    pub(crate) fn fail(&mut self, env: &Env, error: &dyn std::error::Error) {
        if self.log.is_none() {
            return;
        }
        error!(topic = %self.topic, partition = %self.id.partition, %error, "log failed");
        for queued in self.queued.drain(..) {
            queued.refuse(ProduceError::Storage);
        }
        self.answer_ready();
        for waiting in self.waiting.drain(..) {
            waiting.refuse(ProduceError::Storage);
        }
        self.follow(env, None);
        self.replica.on_log_failed(&mut self.effects);
        self.effects.clear();
        self.sessions.clear();
        self.confirmations.refuse();
        self.log_start.refuse(&DeleteRecordsError::Storage);
        self.log = None;
        self.dirty = true;
        self.readable = true;
        if env.disk.log_dir.failed() {
            env.disk.failed.notify_one();
        } else {
            env.link.reregister_with_damage(&[self.id]);
        }
    }

    /// Ends all business and gives the log up, to be closed or deleted.
    pub(crate) fn end(&mut self, env: &Env, why: &ProduceError) -> Option<Log> {
        for queued in self.queued.drain(..) {
            queued.refuse(why.clone());
        }
        self.answer_ready();
        for waiting in self.waiting.drain(..) {
            // Appended records survive on other replicas, unless the topic is deleted.
            waiting.refuse(match why {
                ProduceError::NotServed(NotServed::UnknownPartition) => {
                    ProduceError::DeletedAfterAppend
                }
                _ => ProduceError::OutcomeUnknown,
            });
        }
        self.follow(env, None);
        self.sessions.clear();
        self.confirmations.refuse();
        self.log_start
            .refuse(&NotServed::NotLeader(self.leader_hint).into());
        let log = self.log.take();
        self.replica.on_log_failed(&mut self.effects);
        self.effects.clear();
        self.leader_hint = None;
        self.publish();
        self.handle.wake();
        log
    }
}
