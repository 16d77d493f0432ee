//! A partition replica as owned by its shard: log, replication state machine, pending requests and
//! follower sessions.
//!
//! # Invariants
//! * At most one flush per log is in flight. The next one covers all appends since (group commit).
//! * Changes are published once per shard round, before responses are sent or fetches are woken.

mod cleaning;
mod confirm;
mod copy;
mod damage;
mod divergence;
mod effects;
mod flush;
mod follow;
mod idle;
mod inherit;
mod lead;
mod log;
mod log_start;
mod metadata;
mod produce;
mod publish;
mod read_replica;
mod remote;
mod session;
mod teardown;
mod transactions;
mod undecided;

pub(crate) use idle::Activity;
pub(crate) use lead::SubscribeOutcome;

use std::sync::Arc;

use ottla_replication::{
    BrokerMap, Effect, IsrProposal, IsrResponse, LogMarks, Replica, Role, Settings,
    lineage::EpochStart,
};
use ottla_storage::Log;
use ottla_types::{MonotonicMs, PartitionId, StrayKind, WallClockMs};

use crate::{
    disk::Disk,
    env::Env,
    mailbox::RecoveredLog,
    metrics::TopicMetrics,
    settings::TopicSettings,
    throttle,
    view::{PartitionHandle, ReadReplicas},
};

use cleaning::LastPass;
use confirm::Confirmations;
use damage::{DamageState, Repair};
use flush::FlushState;
use follow::FollowerState;
use log::LogState;
use log_start::LogStart;
use metadata::Metadata;
use produce::Produces;
use publish::epoch_starts;
use session::Session;
use transactions::Transactions;

/// The monotonic and wall-clock time at the start of a shard round.
#[derive(Clone, Copy)]
pub(crate) struct Now {
    pub(crate) at: MonotonicMs,
    /// The time for timestamps. Nothing may be deleted by it: see [`ottla_link::Link::time`].
    pub(crate) wall: WallClockMs,
}

/// A hosted replica. [`Replica`] decides, and this type performs its effects on the log, the
/// streams and the pending requests.
pub(crate) struct Partition {
    id: PartitionId,
    handle: Arc<PartitionHandle>,
    disk: Arc<Disk>,
    settings: Arc<TopicSettings>,
    metadata: Metadata,
    log: LogState,
    /// Copy of the log's leader epoch cache, shared with the published views.
    epochs: Arc<[EpochStart]>,
    flush: FlushState,
    log_start: LogStart,
    damage: DamageState,
    cleaning: LastPass,
    replica: Replica,
    effects: Vec<Effect>,
    produces: Produces,
    transactions: Transactions,
    leading: Leading,
    follower: FollowerState,
    read_replicas: ReadReplicas,
    changes: Changes,
    pub(crate) activity: Activity,
}

/// A leader's state for its followers. It is emptied when a leader epoch ends.
#[derive(Default)]
struct Leading {
    sessions: BrokerMap<Session>,
    confirmations: Confirmations,
}

/// Changes in the current shard round that [`Partition::finish_round`] must announce.
#[derive(Default)]
struct Changes {
    /// The published partition view is out of date.
    view: bool,
    /// The readable range or the role changed, so waiting fetches must be woken.
    readable: bool,
    /// The high watermark or log start offset moved and must be sent to the followers.
    marks: bool,
}

impl Partition {
    pub(crate) fn new(
        env: &Env,
        disk: Arc<Disk>,
        recovered: RecoveredLog,
        settings: Arc<TopicSettings>,
        first_subscription: u64,
        topic_metrics: Arc<TopicMetrics>,
    ) -> Partition {
        let RecoveredLog {
            id,
            topic,
            log,
            high_watermark,
            damaged,
            lost_files,
        } = recovered;
        env.metrics.damaged_replicas_found.add(u64::from(damaged));
        let marks = log.as_deref().map(log_marks).unwrap_or_default();
        let replication = Settings {
            flush_mode: settings.flush_mode,
            min_insync_replicas: 1,
            replica_lag_time_ms_max: env.config.server.replication.replica_lag_time_max_ms,
        };
        let replica = Replica::new(
            env.config.broker_id,
            replication,
            marks,
            high_watermark,
            first_subscription,
        );
        let epochs = log.as_deref().map(epoch_starts).unwrap_or_default();
        let mut partition = Partition {
            id,
            handle: Arc::new(PartitionHandle::new(id, topic, disk.number, topic_metrics)),
            disk,
            settings,
            metadata: Metadata::default(),
            log_start: LogStart::new(log.as_deref()),
            log: log.map_or(LogState::Unwritten, LogState::Open),
            epochs,
            flush: FlushState::default(),
            damage: DamageState {
                repair: if damaged {
                    Repair::Refilling
                } else {
                    Repair::NotNeeded
                },
                report: None,
            },
            cleaning: LastPass::NONE,
            replica,
            effects: Vec::new(),
            produces: Produces::default(),
            transactions: Transactions::default(),
            leading: Leading::default(),
            follower: FollowerState::default(),
            read_replicas: ReadReplicas::default(),
            changes: Changes {
                view: true,
                ..Changes::default()
            },
            activity: Activity::Asleep,
        };
        partition.keep_lost_files(env, lost_files, StrayKind::PossibleLoss);
        partition.refresh_transactions();
        partition.publish();
        partition
    }

    pub(crate) fn handle(&self) -> &Arc<PartitionHandle> {
        &self.handle
    }

    pub(crate) fn disk(&self) -> &Arc<Disk> {
        &self.disk
    }

    /// Returns whether any metadata image has assigned the partition since the broker started.
    pub(crate) fn has_metadata(&self) -> bool {
        self.replica.leader_epoch().is_some()
    }

    /// Returns whether retention and compaction may change the log. The topic's settings are unknown
    /// before the first metadata (P-22), and a log that does not fit yet has records that must not count.
    fn may_apply_policies(&self) -> bool {
        self.has_metadata() && !self.is_preparing()
    }

    fn is_preparing(&self) -> bool {
        matches!(self.replica.role(), Role::Preparing(_))
    }

    pub(crate) fn last_subscription(&self) -> u64 {
        self.replica.last_subscription()
    }

    pub(crate) fn on_isr_response(
        &mut self,
        env: &Env,
        now: Now,
        proposal: &IsrProposal,
        response: &IsrResponse,
    ) {
        if !matches!(response, IsrResponse::Committed { .. }) {
            env.metrics.failed_isr_updates.inc();
        }
        self.replica
            .on_isr_response(now.at, proposal, response, &mut self.effects);
        self.perform(env, now);
    }

    /// Reports the log's new offsets to the replication state machine and performs the resulting
    /// effects.
    fn on_log_changed(&mut self, env: &Env, now: Now) {
        let Some(log) = self.log.get() else { return };
        self.replica
            .on_log(now.at, log_marks(log), &mut self.effects);
        self.changes.view = true;
        self.perform(env, now);
    }

    pub(crate) fn on_tick(&mut self, env: &Env, now: Now) {
        self.produces.drop_abandoned();
        self.decide_undecided(now);
        self.log_start.on_tick();
        self.flush.failed = false;
        self.check_damage(env, now);
        self.append_missed_markers(env, now);
        if self.follower.no_space && !self.is_replication_blocked() {
            self.follower.no_space = false;
            self.follower.ack_due = true;
        }
        if self.follower.stalled != self.disk.space.stalled() {
            self.follower.stalled = self.disk.space.stalled();
            self.follower.ack_due = true;
        }
        // Do not resubscribe while the disk is full, because the records could not be stored.
        let is_preparing = self.is_preparing();
        if !self.follower.no_space || is_preparing {
            self.replica.on_tick(now.at, &mut self.effects);
        }
        self.perform(env, now);
        if is_preparing {
            self.complete_inheritance(env, now);
        }
        for follower in Vec::from_iter(self.throttled_followers()) {
            self.advance_session(env, follower);
        }
        let wait_ms = self.settings.log.flush_ms;
        if self
            .flush
            .unflushed_since
            .is_some_and(|since| now.at.ms_since(since) >= wait_ms)
        {
            self.start_flush(env);
        }
    }

    fn next_deadline(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        if self.follower.no_space {
            return None;
        }
        let retry = (self.throttled_followers().next()).map(|_| now.plus_ms(throttle::RETRY_MS));
        retry
            .into_iter()
            .chain(self.replica.next_deadline(now))
            .min()
    }

    /// Finishes a shard round: starts a flush, notifies peers, publishes the view, sends responses
    /// and wakes fetches. Returns the deadline of the next retry, if any.
    pub(crate) fn finish_round(&mut self, env: &Env, now: Now) -> Option<MonotonicMs> {
        self.start_flush_in_mode_ack(env);
        if std::mem::take(&mut self.changes.marks) {
            self.send_marks();
        }
        self.refresh_read_replicas(env);
        self.send_ack(env);
        self.refresh_transactions();
        // Publish before responding, so that a client can immediately read its acknowledged
        // records.
        if std::mem::take(&mut self.changes.view) {
            self.publish();
        }
        self.complete_committed();
        self.decide_undecided(now);
        self.advance_confirmations(env);
        self.advance_log_start();
        if std::mem::take(&mut self.changes.readable) {
            self.handle.wake();
        }
        let deadline = self.next_deadline(now.at);
        self.activity = if self.has_no_work(deadline) {
            Activity::Idle
        } else {
            Activity::Busy
        };
        deadline
    }
}

pub(crate) fn log_marks(log: &Log) -> LogMarks {
    LogMarks {
        log_start_offset: log.log_start_offset(),
        flushed_offset: log.flushed_offset(),
        log_end_offset: log.log_end_offset(),
    }
}
