//! A partition replica as owned by its shard: log, replication state machine, pending requests and
//! follower sessions.
//!
//! # Invariants
//! * At most one flush per log is in flight. The next one covers all appends since (group commit).
//! * Changes are published once per shard round, before responses are sent or fetches are woken.

mod cleaning;
mod confirm;
mod damage;
mod divergence;
mod download;
mod effects;
mod flush;
mod follow;
mod idle;
mod lead;
mod log_start;
mod mirror;
mod moving;
mod produce;
mod publish;
mod read_replica;
mod remote;
mod resign;
mod teardown;
mod throttling;
mod transactions;
mod undecided;
mod unwritten;
mod written;

mod session;

pub(crate) use lead::SubscribeOutcome;

use std::sync::Arc;

use bytes::Bytes;

use ottla_metadata::{Bounds, Image, Promotion};
use ottla_replication::{
    Assignment, BrokerMap, Effect, IsrProposal, IsrResponse, LogMarks, Registered, Replica,
    Settings, lineage::EpochStart, tail::Elections,
};
use ottla_storage::Log;
use ottla_types::{
    BrokerId, FlushMode, LeaderEpoch, Level, MonotonicMs, Offset, PartitionId, StrayKind,
    WallClockMs,
};

use crate::{
    api::LeaderHint,
    disk::Disk,
    env::Env,
    mailbox::RecoveredLog,
    metrics::TopicMetrics,
    settings::TopicSettings,
    throttle,
    view::{PartitionHandle, ReadReplicas, RemoteState},
};

use confirm::Confirmations;
use damage::{DamageState, Health};
use flush::FlushState;
use follow::FollowerState;
use log_start::LogStart;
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

pub(crate) struct Partition {
    id: PartitionId,
    /// The topic id, pre-encoded for replication messages.
    topic_id: Bytes,
    handle: Arc<PartitionHandle>,
    disk: Arc<Disk>,
    settings: Arc<TopicSettings>,
    metadata: Metadata,
    /// The replica's log, or `None` while it is unwritten and after it has failed or was closed.
    log: Option<Box<Log>>,
    /// Whether the log has never had a record, and is not open yet.
    is_unwritten: bool,
    /// Copy of the log's leader epoch cache, shared with the published views.
    epochs: Arc<[EpochStart]>,
    flush: FlushState,
    log_start: LogStart,
    health: Health,
    /// Reporting state for corruption that is still present in the log.
    damage: Option<DamageState>,
    /// Earliest time of the next compaction pass, if the last one failed.
    retry_cleaning_at: Option<MonotonicMs>,
    replica: Replica,
    effects: Vec<Effect>,
    produces: Produces,
    transactions: Transactions,
    /// Follower subscriptions, while this replica is the leader.
    sessions: BrokerMap<Session>,
    confirmations: Confirmations,
    follower: FollowerState,
    read_replicas: ReadReplicas,
    remote: Option<Arc<RemoteState>>,
    /// The bound on tombstone removal in the last compaction pass.
    purge_end: Offset,
    changes: Changes,
    idle: bool,
    /// Whether the shard has the partition among those that get timer ticks.
    pub(crate) is_awake: bool,
}

/// Partition metadata that the replication state machine does not track.
#[derive(Default)]
struct Metadata {
    leader: LeaderHint,
    /// Whether the leader counts only flushed offsets. If so, followers must flush every append too.
    leader_flushes: bool,
    /// The replica count that caps `min.insync.replicas`.
    replication_factor: usize,
    /// Eligible leader replicas: outside the ISR, but electable without data loss (KIP-966).
    elr: Vec<BrokerId>,
    elections: Elections,
    /// Whether a leader has been alone in the ISR since this replica left it. Set only at level 1, at
    /// which the controllers record no outage.
    may_follow_outage: bool,
    /// The last leader epoch of the imported records, if the partition was imported.
    imported_epoch: Option<LeaderEpoch>,
    /// Whether this replica is in the ISR or the ELR, and so must keep every committed record.
    is_electable: bool,
    /// Whether this replica may serve consumers as a follower.
    may_serve: bool,
    /// Whether the topic is internal, and so replicates on a nearly full disk (G-11).
    is_internal: bool,
    /// Whether the partition waits for a replica to download it from a restore point.
    is_restoring: bool,
    /// Set while only a mirror appends to the log.
    mirror: Option<Box<Bounds>>,
    promotion: Option<Box<Promotion>>,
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
            topic_id: ottla_rpc::convert::uuid_bytes(id.topic_id.uuid()),
            handle: Arc::new(PartitionHandle::new(id, topic, disk.number, topic_metrics)),
            disk,
            settings,
            metadata: Metadata::default(),
            log_start: LogStart::new(log.as_deref()),
            is_unwritten: log.is_none(),
            log,
            epochs,
            flush: FlushState::default(),
            health: if damaged {
                Health::Refilling
            } else {
                Health::Healthy
            },
            damage: None,
            retry_cleaning_at: None,
            replica,
            effects: Vec::new(),
            produces: Produces::default(),
            transactions: Transactions::default(),
            sessions: BrokerMap::default(),
            confirmations: Confirmations::default(),
            follower: FollowerState::default(),
            read_replicas: ReadReplicas::default(),
            remote: None,
            purge_end: Offset::MAX,
            changes: Changes {
                view: true,
                ..Changes::default()
            },
            idle: false,
            is_awake: false,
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

    pub(crate) fn last_subscription(&self) -> u64 {
        self.replica.last_subscription()
    }

    /// Applies a metadata update. `settings` is set if the topic's configuration may have changed.
    /// Settings are applied before the role, so that a new leader starts with them.
    pub(crate) fn on_image(
        &mut self,
        env: &Env,
        now: Now,
        image: &Image,
        settings: Option<Arc<TopicSettings>>,
    ) {
        let Some(record) = image.partition(self.id) else {
            return;
        };
        let registered = record.replicas().iter().filter_map(|id| {
            let broker = image.brokers.get(id)?;
            let (epoch, eligible) = (
                broker.epoch,
                broker.in_service() && !record.is_offline_on(*id),
            );
            Some((*id, Registered { epoch, eligible }))
        });
        let assignment = Assignment {
            replicas: record.replicas().to_vec(),
            isr: record.isr().to_vec(),
            leader: record.leader(),
            leader_epoch: record.leader_epoch(),
            partition_epoch: record.partition_epoch(),
            recovering: record.recovering(),
            registered: registered.collect(),
        };
        let factor = record.replication_factor();
        if settings.is_some() || factor != self.metadata.replication_factor {
            self.metadata.replication_factor = factor;
            self.on_settings(
                env,
                image,
                settings.unwrap_or_else(|| Arc::clone(&self.settings)),
            );
        }
        if self.health != Health::Healthy && record.isr().contains(&env.config.broker_id) {
            self.forget_damage(env, record);
        }
        let local = env.config.broker_id;
        if record.leader() == Some(local)
            && self
                .metadata
                .leader
                .is_some_and(|(previous, _)| previous != local)
        {
            self.produces.rejected.on_takeover(now.at);
        }
        self.metadata.leader = record
            .leader()
            .map(|leader| (leader, record.leader_epoch()));
        let leader = record.leader().and_then(|leader| image.broker(leader));
        self.metadata.leader_flushes = leader.is_some_and(|leader| {
            let unset = leader.default_flush_mode;
            image.flush_mode(&self.handle.topic, leader.broker_id, unset) == FlushMode::Ack
        });
        self.metadata.imported_epoch = record.inherited().imported_epoch;
        if let Some(log) = &mut self.log {
            log.set_imported_epoch(record.inherited().imported_epoch);
        }
        self.metadata.is_internal = image.internal_topics.contains_key(&*self.handle.topic);
        self.transactions
            .missed
            .clone_from(&record.inherited().missed_markers);
        self.metadata.elr = record.elr().to_vec();
        self.metadata.elections = divergence::elections(record, local);
        let is_still_out = self.metadata.may_follow_outage && !record.isr().contains(&local);
        self.metadata.may_follow_outage =
            (record.isr().len() == 1 || is_still_out) && image.level() < Level::V2;
        self.metadata.is_electable = record.isr().contains(&env.config.broker_id)
            || record.elr().contains(&env.config.broker_id);
        self.metadata.may_serve = read_replica::may_serve(image, record, env.config.broker_id);
        self.sessions
            .retain(|follower, _| record.replicas().contains(follower));
        self.on_mirror(env, now, image, record, &assignment);
        self.on_remote_log(env, now, image, record);
        let quarantine_damage = self.may_quarantine_damage(env, record);
        self.replica
            .on_assignment(now.at, &assignment, &mut self.effects);
        if quarantine_damage {
            self.quarantine_damage(env, now);
        }
        self.changes.view = true;
        self.perform(env, now);
        self.follow_remote_start(env, now);
        self.follow_source_start(env, now);
        self.append_missed_markers(env, now);
        self.report_log(env, image, record);
        self.answer_challenge(env, record);
    }

    fn on_settings(&mut self, env: &Env, image: &Image, settings: Arc<TopicSettings>) {
        let replication = Settings {
            flush_mode: settings.flush_mode,
            min_insync_replicas: image
                .min_insync_replicas(&self.handle.topic, self.metadata.replication_factor),
            replica_lag_time_ms_max: env.config.server.replication.replica_lag_time_max_ms,
        };
        if let Some(log) = self.log.as_mut() {
            log.set_config(settings.log.clone());
        }

        self.settings = settings;
        self.replica.on_settings(replication);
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
        let Some(log) = self.log.as_ref() else { return };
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
        if !self.follower.no_space {
            self.replica.on_tick(now.at, &mut self.effects);
        }
        self.perform(env, now);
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
        self.idle = self.has_no_work(deadline);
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
