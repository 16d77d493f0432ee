//! One replica with everything its shard owns of it: log, replication machine, waiters, sessions.
//!
//! # Invariants
//! * One flush in flight per log; its completion starts the next (group commit).
//! * Whatever changes is published once per round, before anybody is answered or woken.

mod cleaning;
mod confirm;
mod damage;
mod end;
mod flush;
mod follow;
mod lead;
mod log_start;
mod produce;
mod publish;

mod session;
mod stale_leader;

pub(crate) use lead::Subscribed;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use ottla_link::Report;
use ottla_metadata::Image;
use ottla_mutants::{Mutant, active};
use ottla_replication::{
    Assignment, Effect, FrameFacts, IsrAnswer, IsrProposal, LogMarks, Registered, Replica,
    Settings, lineage::EpochStart,
};
use ottla_storage::Log;
use ottla_types::{
    BrokerId, FlushMode, LeaderEpoch, MonotonicMs, PartitionEpoch, PartitionId, WallClockMs,
};
use tracing::info;

use crate::{
    api::{LeaderHint, ProduceError, ReplicaRole},
    config::TopicSettings,
    env::Env,
    mailbox::RecoveredLog,
    view::{PartitionHandle, View},
};

use confirm::Confirmations;
use damage::Damaged;
use log_start::LogStart;
use produce::Produces;
use publish::epoch_starts;

use session::Session;

/// The moment of a round, on both clocks.
#[derive(Clone, Copy)]
pub(crate) struct Now {
    pub(crate) at: MonotonicMs,
    pub(crate) wall: WallClockMs,
}

/// A replica hosted here.
pub(crate) struct Partition {
    id: PartitionId,
    /// The topic id as frames carry it.
    topic_id: Bytes,
    topic: Arc<str>,
    /// `None` once its directory failed.
    log: Option<Log>,
    replica: Replica,
    settings: TopicSettings,
    handle: Arc<PartitionHandle>,
    epochs: Arc<[EpochStart]>,
    leader_hint: LeaderHint,
    flush_mode: FlushMode,
    /// The leader counts what is flushed, whatever is set here.
    leader_flushes: bool,
    produces: Produces,
    sessions: BTreeMap<BrokerId, Session>,
    log_start: LogStart,
    /// Who must know whether this replica still leads.
    confirmations: Confirmations,
    /// Replicas that `min.insync.replicas` counts.
    replication_factor: usize,
    /// Replicas outside the ISR that may be elected (KIP-966).
    eligible_outside_isr: Vec<BrokerId>,
    /// As follower: the leader's newest round of confirmation seen on this subscription.
    confirm_seen: u64,
    /// The generation of the log whose flush is in flight.
    flushing: Option<u64>,
    /// The last flush lacked something that may come back; tried again at the next tick.
    flush_failed: bool,
    /// When the oldest unflushed byte was written, in mode `page`.
    unflushed_since: Option<MonotonicMs>,
    /// Whose stream it is counted on, as follower.
    following: Option<BrokerId>,
    /// The latest marks of the leader in the last subscription.
    told: Option<FrameFacts>,
    ack_due: bool,
    no_space: bool,
    /// The disk had stalled when that was last looked at.
    stalled: bool,
    /// It was cut for damage, by recovery or later; forgotten once it is back in the ISR.
    damaged: bool,
    /// It has to be cut before its damage, and could not be yet.
    anew_due: bool,
    /// Damage found since, for which nothing was done yet.
    damage: Option<Damaged>,
    truncation_guard: stale_leader::TruncationGuard,
    /// Set after a failed compaction pass.
    retry_cleaning_at: Option<MonotonicMs>,
    /// Something that the view shows has changed.
    dirty: bool,
    /// What can be read has changed.
    readable: bool,
    /// Followers have to hear of new marks.
    marks_due: bool,
    /// As [`Partition::rests`] found last.
    at_rest: bool,
    effects: Vec<Effect>,
}

impl Partition {
    pub(crate) fn new(
        env: &Env,
        recovered: RecoveredLog,
        settings: TopicSettings,
        first_subscription: u64,
    ) -> Partition {
        let RecoveredLog {
            id,
            topic,
            log,
            high_watermark,
            damaged,
        } = recovered;
        env.metrics.damaged_replicas_found.add(u64::from(damaged));
        let marks = log_marks(&log);
        let replication = Settings {
            flush_mode: settings.flush_mode,
            min_insync_replicas: 1,
            replica_lag_time_ms_max: env.config.replica_lag_time_ms_max,
        };
        let replica = Replica::new(
            env.config.broker_id,
            replication,
            marks,
            high_watermark,
            first_subscription,
        );
        let epochs = epoch_starts(&log);
        let log_start = LogStart::new(&log);
        let view = View {
            role: ReplicaRole::Offline,
            failed: false,
            leader: None,
            leader_epoch: LeaderEpoch::ZERO,
            epoch_start_offset: None,
            log_start_offset: marks.log_start_offset,
            high_watermark: replica.high_watermark(),
            log_end_offset: marks.log_end_offset,
            flushed_offset: marks.flushed_offset,
            size_bytes: log.size_bytes(),
            epochs: Arc::clone(&epochs),
            isr: Arc::from([]),
            partition_epoch: PartitionEpoch::default(),
            min_isr: 1,
            reader: Some(log.reader()),
            has_lost_records: false,
        };
        Partition {
            id,
            topic_id: ottla_rpc::convert::uuid_bytes(id.topic_id.uuid()),
            handle: Arc::new(PartitionHandle::new(id, Arc::clone(&topic), view)),
            topic,
            log: Some(log),
            replica,
            flush_mode: settings.flush_mode,
            leader_flushes: false,
            settings,
            epochs,
            leader_hint: None,
            produces: Produces::default(),
            sessions: BTreeMap::new(),
            log_start,
            confirmations: Confirmations::default(),
            replication_factor: 0,
            eligible_outside_isr: Vec::new(),
            confirm_seen: 0,
            flushing: None,
            flush_failed: false,
            unflushed_since: None,
            following: None,
            told: None,
            ack_due: false,
            no_space: false,
            stalled: false,
            damaged,
            anew_due: false,
            damage: None,
            truncation_guard: stale_leader::TruncationGuard::default(),
            retry_cleaning_at: None,
            dirty: true,
            readable: false,
            marks_due: false,
            at_rest: false,
            effects: Vec::new(),
        }
    }

    pub(crate) fn handle(&self) -> &Arc<PartitionHandle> {
        &self.handle
    }

    pub(crate) fn last_subscription(&self) -> u64 {
        self.replica.last_subscription()
    }

    /// Metadata says what this replica is; settings before roles, because the configs of an update
    /// bind the leaders it names.
    pub(crate) fn on_image(
        &mut self,
        env: &Env,
        now: Now,
        image: &Image,
        settings: Option<TopicSettings>,
    ) {
        let Some(record) = image.partition(self.id) else {
            return;
        };
        let registered = record.replicas.iter().filter_map(|id| {
            let broker = image.brokers.get(id)?;
            let (epoch, eligible) = (broker.epoch, broker.in_service());
            Some((*id, Registered { epoch, eligible }))
        });
        let assignment = Assignment {
            replicas: record.replicas.clone(),
            isr: record.isr.clone(),
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            recovering: record.recovering,
            registered: registered.collect(),
        };
        let factor = record.replication_factor();
        if settings.is_some() || factor != self.replication_factor {
            self.replication_factor = factor;
            self.on_settings(
                env,
                image,
                settings.unwrap_or_else(|| self.settings.clone()),
            );
        }
        if self.damaged && record.isr.contains(&env.config.broker_id) {
            self.forget_damage(env, record);
        }
        self.leader_hint = record.leader.map(|leader| (leader, record.leader_epoch));
        let leader = record.leader.and_then(|leader| image.broker(leader));
        self.leader_flushes = leader.is_some_and(|leader| {
            let unset = leader.default_flush_mode;
            image.flush_mode(&self.topic, leader.broker_id, unset) == FlushMode::Ack
        });
        self.eligible_outside_isr.clone_from(&record.elr);
        self.truncation_guard.last_unclean_epoch = record.last_unclean_epoch;
        self.truncation_guard.is_electable = record.isr.contains(&env.config.broker_id)
            || record.elr.contains(&env.config.broker_id);
        self.sessions
            .retain(|follower, _| record.replicas.contains(follower));
        let start_anew = self.may_start_anew(env, record);
        self.replica
            .on_assignment(now.at, &assignment, &mut self.effects);
        if start_anew {
            self.start_anew(env, now);
        }
        self.dirty = true;
        self.perform(env, now);
        self.report_log(env, image, record);
    }

    fn on_settings(&mut self, env: &Env, image: &Image, settings: TopicSettings) {
        let replication = Settings {
            flush_mode: settings.flush_mode,
            min_insync_replicas: image.min_insync_replicas(&self.topic, self.replication_factor),
            replica_lag_time_ms_max: env.config.replica_lag_time_ms_max,
        };
        if let Some(log) = self.log.as_mut() {
            log.set_config(settings.log.clone());
        }
        self.flush_mode = settings.flush_mode;
        self.settings = settings;
        self.replica.on_settings(replication);
    }

    pub(crate) fn on_isr_answer(
        &mut self,
        env: &Env,
        now: Now,
        proposal: &IsrProposal,
        answer: &IsrAnswer,
    ) {
        if !matches!(answer, IsrAnswer::Committed { .. }) {
            env.metrics.failed_isr_updates.one();
        }
        self.replica
            .on_isr_answer(now.at, proposal, answer, &mut self.effects);
        self.perform(env, now);
    }

    /// The log's marks have moved: the machine judges what follows from it.
    fn on_log_changed(&mut self, env: &Env, now: Now) {
        let Some(log) = self.log.as_ref() else { return };
        self.replica
            .on_log(now.at, log_marks(log), &mut self.effects);
        self.dirty = true;
        self.perform(env, now);
    }

    pub(crate) fn on_tick(&mut self, env: &Env, now: Now) {
        self.produces.drop_abandoned();
        self.log_start.on_tick();
        self.flush_failed = false;
        self.look_for_damage(env, now);
        if self.no_space && !env.disk.space.replication_blocked() {
            self.no_space = false;
            self.ack_due = true;
        }
        if self.stalled != env.disk.space.stalled() {
            self.stalled = env.disk.space.stalled();
            self.ack_due = true;
        }
        // Without room it would only ask for what it cannot keep.
        if !self.no_space {
            self.replica.on_tick(now.at, &mut self.effects);
        }
        self.perform(env, now);
        let wait_ms = self.settings.log.flush_ms;
        if self
            .unflushed_since
            .is_some_and(|since| now.at.ms_since(since) >= wait_ms)
        {
            self.start_flush(env);
        }
    }

    fn next_deadline(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        if self.no_space {
            return None;
        }
        self.replica.next_deadline(now)
    }

    /// Performs what the machine asked for.
    fn perform(&mut self, env: &Env, now: Now) {
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                self.perform_one(env, now, effect);
            }
        }
    }

    fn perform_one(&mut self, env: &Env, now: Now, effect: Effect) {
        match effect {
            Effect::BecameLeader {
                leader_epoch,
                start,
            } => {
                self.follow(env, None);
                self.no_space = false;
                self.begin_epoch(leader_epoch, start);
                env.metrics.became_leader.one();
                info!(topic = %self.topic, partition = %self.id.partition, %leader_epoch, %start,
                    "became leader");
                // Whatever is not flushed yet counts only once it is.
                self.start_flush_in_mode_ack(env);
            }
            Effect::LeadershipContinues {
                leader_epoch,
                start,
            } => {
                self.begin_epoch(leader_epoch, start);
                info!(topic = %self.topic, partition = %self.id.partition, %leader_epoch, %start,
                    "leads on in a new epoch");
            }
            Effect::LeadershipEnded => {
                self.abort_requests(&ProduceError::OutcomeUnknown);
            }
            Effect::BecameFollower {
                leader,
                leader_epoch,
            } => {
                info!(topic = %self.topic, partition = %self.id.partition, %leader_epoch, ?leader,
                    "became follower");
                self.drop_empty_epochs(env);
                if active(Mutant::TruncateToOwnHighWatermark) {
                    self.truncate(env, now, self.replica.high_watermark());
                }
                self.start_flush_in_mode_ack(env);
                self.follow(env, leader.filter(|leader| *leader != env.config.broker_id));
                self.readable = true;
            }
            Effect::HighWatermark(_) => {
                self.dirty = true;
                self.readable = true;
                self.marks_due = true;
            }
            Effect::ProposeIsr(proposal) => env.link.report(Report::Isr(self.id, proposal)),
            Effect::IsrChanged { joined, left } => {
                env.metrics.isr_expands.add_len(joined.len());
                env.metrics.isr_shrinks.add_len(left.len());
                info!(topic = %self.topic, partition = %self.id.partition, ?joined, ?left,
                    "isr changed");
                self.dirty = true;
            }
            Effect::Subscribe {
                leader,
                leader_epoch,
                subscription,
            } => {
                self.subscribe(env, now, leader, leader_epoch, subscription);
            }
            Effect::Acknowledge => self.ack_due = true,
        }
    }

    /// Whether it can do with fewer regular turns, as of the last round that had to do with it.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.at_rest
    }

    /// Whether nothing is under way that the passing of time could change.
    fn rests(&self, deadline: Option<MonotonicMs>) -> bool {
        let marks = self.replica.marks();
        let is_leader = self.replica.leader().is_some();
        let is_behind = is_leader && self.replica.high_watermark() < marks.log_end_offset;
        let waits = self.no_space || self.flush_failed || self.unflushed_since.is_some();
        let is_asked =
            !self.produces.is_idle() || !self.confirmations.is_idle() || !self.log_start.is_idle();
        deadline.is_none() && self.damage.is_none() && !(is_behind || waits || is_asked)
    }

    /// Ends the round for this partition: flush, frames, answers, publication, wake-ups. Says when it wants
    /// `on_tick` before its regular turn.
    pub(crate) fn settle(&mut self, env: &Env, now: Now) -> Option<MonotonicMs> {
        self.start_flush_in_mode_ack(env);
        if std::mem::take(&mut self.marks_due) {
            self.send_marks();
        }
        self.send_ack(env);
        // Whoever has an answer may read what it speaks of: publication first.
        if std::mem::take(&mut self.dirty) {
            self.publish();
        }
        self.answer_waiting();
        self.settle_confirmations(env);
        self.settle_log_start(env);
        if std::mem::take(&mut self.readable) {
            self.handle.wake();
        }
        let deadline = self.next_deadline(now.at);
        self.at_rest = self.rests(deadline);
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
