//! A partition replica as owned by its shard: log, replication state machine, pending requests and
//! follower sessions.
//!
//! Each part of the state is a type with its own logic, which reads the rest through a
//! `Context` and returns what must happen next. [`Partition`] only coordinates the parts:
//!
//! | file | subject |
//! |---|---|
//! | this one | shard rounds and ticks |
//! | `env.rs`, `stream.rs` | everything that the replica needs from its broker |
//! | `policy.rs` | who may append, and what may be removed |
//! | `life_cycle.rs` | metadata, changes of role, opening the log and going offline |
//! | `as_leader.rs` | produces, followers' progress and DeleteRecords |
//! | `as_follower.rs` | the leader's frames |
//! | `import.rs` | appends of another log's batches |
//! | `reset.rs` | every truncation, emptying and quarantine of the log |
//! | `maintenance.rs` | flushes, retention, compaction and the move to another disk |
//!
//! # Invariants
//! * At most one flush per log is in flight. The next one covers all appends since (group commit).
//! * Changes are published once per shard round, before responses are sent or fetches are woken.

mod api;
mod append_condition;
mod as_follower;
mod as_leader;
mod cleaning;
mod completion;
mod confirm;
mod context;
mod damage;
mod divergence;
mod env;
mod flush;
mod follow;
mod handle;
mod idle;
mod import;
mod input;
mod lead;
mod life_cycle;
mod log;
mod log_start;
mod maintenance;
mod metadata;
mod owed_markers;
mod pending;
mod policy;
mod produce;
mod publish;
mod read_replica;
mod rejected;
mod reset;
mod retention;
mod role_log;
mod session;
mod strays;
mod stream;
mod transactions;
mod undecided;
mod view;
mod window;
mod write_group;

pub use api::{
    Acks, DeleteRecordsError, LeaderHint, NotServed, ProduceError, Produced, ReplicaRole,
    ReplicaStatus,
};
pub use append_condition::{AppendCondition, VerificationGuard};
pub use cleaning::Pass;
pub use completion::{Completion, PendingBatch, ProduceResult, Resend, Ticket};
pub use env::{
    Charge, CleanerShare, Config, DeferredFlush, Disk, Env, FinishChunk, Flush, LogSettings,
    Notice, ReadChunk, Report, Reserves, Writer,
};
pub use handle::{LogCounts, PartitionHandle, Watcher};
pub use idle::Activity;
pub use import::{CopyError, Import, Pulled};
pub use input::{
    AckInput, ChunkRead, Confirmation, DeleteRecordsInput, Frame, FrameRecords, LogStartPersisted,
    OpenedLog, ProduceInput, RecoveredLog, SubscribeInput,
};
pub use lead::SubscribeOutcome;
pub use log::{LocalLog, LogLimit};
pub use metadata::{Metadata, SettingsUpdate, Update};
pub use policy::{Appender, Deletion, FirstOffset, OwedMarker, OwedMarkers, Policy, Proposals};
pub use rejected::BatchTarget;
pub use rejected::{BatchSequence, UnclaimedBatches};
pub use role_log::RoleLog;
pub use stream::{
    Compacted, Control, Envelope, Grant, Progress, Rejection, Stream, THROTTLE_RETRY_MS,
};
pub use view::{PublishedView, ReadReplicas, TransactionView, View};
pub use window::Window;

use std::sync::Arc;

use ottla_replication::{Effect, Replica, Role, Settings, reset::Repair};
use ottla_stats::TopicMetrics;
use ottla_storage::PartitionOffsets;
use ottla_types::{MonotonicMs, StrayKind, SubscriptionId, WallClockMs};

use cleaning::Cleaning;
use context::Context;
use damage::DamageState;
use divergence::Divergence;
use flush::FlushState;
use follow::FollowerState;
use lead::Leading;
use log::log_offsets;
use log_start::LogStart;
use pending::PendingProduces;
use produce::BatchChecks;
use read_replica::Offers;
use retention::Retention;
use strays::StrayJob;
use transactions::Transactions;

/// The monotonic and wall-clock time at the start of a shard round.
#[derive(Clone, Copy)]
pub struct Now {
    pub at: MonotonicMs,
    /// The wall-clock time for record timestamps. It may be wrong, so retention uses
    /// [`Env::time`] instead.
    pub wall: WallClockMs,
}

/// A hosted replica. [`Replica`] decides, and this type performs its effects on the log, the
/// streams and the pending requests.
pub struct Partition {
    settings: Arc<LogSettings>,
    metadata: Metadata,
    log: LocalLog,
    flush: FlushState,
    log_start: LogStart,
    retention: Retention,
    damage: DamageState,
    cleaning: Cleaning,
    replica: Replica,
    effects: Vec<Effect>,
    checks: BatchChecks,
    produces: PendingProduces,
    transactions: Transactions,
    leading: Leading,
    follower: FollowerState,
    divergence: Divergence,
    stray: StrayJob,
    offers: Offers,
    /// Whether this leader has ended the transactions that were open at the policy's cut.
    has_closed_cut: bool,
    changes: Changes,
    pub activity: Activity,
    /// Whether the shard will call [`Partition::finish_round`] at the end of this round.
    pub is_touched: bool,
}

/// Changes in the current shard round that [`Partition::finish_round`] must announce.
#[derive(Default)]
struct Changes {
    /// The published partition view is out of date.
    view: bool,
    /// The readable range or the role changed, so waiting fetches must be woken.
    readable: bool,
    /// The high watermark or log start offset moved and must be sent to the followers.
    offsets: bool,
}

impl Partition {
    pub fn new(
        env: &dyn Env,
        disk: Arc<dyn Disk>,
        recovered: RecoveredLog,
        settings: Arc<LogSettings>,
        first_subscription: SubscriptionId,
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
        env.metrics().damaged_replicas_found.add(u64::from(damaged));
        let offsets = log.as_deref().map(log_offsets).unwrap_or_default();
        let replication = Settings {
            flush_mode: settings.flush_mode,
            min_insync_replicas: 1,
            replica_lag_time_ms_max: env.config().replica_lag_time_max_ms,
        };
        let mut replica = Replica::new(
            env.config().broker_id,
            replication,
            offsets,
            high_watermark,
            first_subscription,
        );
        if damaged {
            replica.on_damage_removed();
        }
        let handle = PartitionHandle::new(id, topic, disk.number(), topic_metrics);
        let mut partition = Partition {
            settings,
            metadata: Metadata::default(),
            log_start: LogStart::new(log.as_deref()),
            log: LocalLog::new(handle, disk, log),
            flush: FlushState::new(env),
            retention: Retention::new(),
            damage: DamageState::default(),
            cleaning: Cleaning::new(),
            replica,
            effects: Vec::new(),
            checks: BatchChecks::default(),
            produces: PendingProduces::default(),
            transactions: Transactions::default(),
            leading: Leading::default(),
            follower: FollowerState::default(),
            divergence: Divergence::default(),
            stray: StrayJob::default(),
            offers: Offers::default(),
            has_closed_cut: true,
            changes: Changes {
                view: true,
                ..Changes::default()
            },
            activity: Activity::Asleep,
            is_touched: false,
        };
        strays::keep_lost_files(env, &partition.log, lost_files, StrayKind::PossibleLoss);
        partition.refresh_transactions();
        partition.publish(env);
        partition
    }

    pub fn handle(&self) -> &Arc<PartitionHandle> {
        self.log.handle()
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        self.log.disk()
    }

    pub fn log(&self) -> &LocalLog {
        &self.log
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Returns the offsets to checkpoint, if the log is open.
    pub fn offsets(&self) -> Option<PartitionOffsets> {
        let log = self.log.get()?;
        Some(PartitionOffsets {
            topic: self.handle().topic.to_string(),
            id: self.log.id(),
            recovery_point: log.flushed_offset(),
            log_start_offset: log.log_start_offset(),
            high_watermark: self.replica.high_watermark(),
            truncations: log.truncations(),
        })
    }

    /// Returns whether any metadata image has assigned the partition since the broker started.
    pub fn has_metadata(&self) -> bool {
        self.replica.leader_epoch().is_some()
    }

    fn is_under_repair(&self) -> bool {
        self.replica.repair() != Repair::NotNeeded
    }

    fn is_preparing(&self) -> bool {
        matches!(self.replica.role(), Role::Preparing(_))
    }

    pub fn last_subscription(&self) -> SubscriptionId {
        self.replica.last_subscription()
    }

    /// Returns whether the partition needs no tick until its next input.
    pub fn may_sleep(&self) -> bool {
        self.activity
            .may_sleep(&self.log, &self.replica, &self.metadata.policy)
    }

    /// Reports the log's new offsets to the replication state machine and performs the resulting
    /// effects.
    fn on_log_changed(&mut self, env: &dyn Env, now: Now) {
        let Some(log) = self.log.get() else { return };
        self.replica
            .on_log(now.at, log_offsets(log), &mut self.effects);
        self.changes.view = true;
        self.perform(env, now);
    }

    pub fn on_tick(&mut self, env: &dyn Env, now: Now) {
        self.produces.drop_abandoned();
        self.produces
            .decide_undecided(now.at, &self.log, &self.replica);
        self.log_start.on_tick();
        self.flush.on_tick();
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        self.changes.view |= self.damage.check(cx, now.at);
        self.append_owed_markers(env, now);
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        self.follower.on_tick(cx);
        // Do not resubscribe while the disk is full, because the records could not be stored.
        let is_preparing = self.is_preparing();
        if !self.follower.is_paused() || is_preparing {
            self.replica.on_tick(now.at, &mut self.effects);
        }
        self.perform(env, now);
        if is_preparing {
            self.enforce_policy(env, now);
        }
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        self.leading.advance_throttled(cx);
        if self.has_queued() {
            self.append_queued(env, now);
        }
        if self.flush.is_overdue(now.at, &self.settings) {
            self.flush.start(env, &mut self.log);
        }
    }

    /// Finishes a shard round: starts a flush if one is needed, then calls
    /// [`Partition::announce_changes`]. Returns the deadline of the next retry, if any.
    pub fn finish_round(&mut self, env: &dyn Env, now: Now) -> Option<MonotonicMs> {
        self.start_flush_if_fsync(env);
        self.announce_changes(env, now)
    }

    /// Notifies peers, publishes the view, wakes fetches and sends responses, without a call to the
    /// disk. Returns the deadline of the next retry, if any.
    pub fn announce_changes(&mut self, env: &dyn Env, now: Now) -> Option<MonotonicMs> {
        if std::mem::take(&mut self.changes.offsets) {
            let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
            self.leading.send_offsets(cx);
        }
        self.refresh_offers(env);
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let serves_from = self.offers.view().serves_from;
        self.follower
            .send_ack(cx, self.log_start.persisted(), serves_from);
        self.refresh_transactions();
        // Publish and wake before responding, so that a client can immediately read its acknowledged
        // records. A fetch session reads only the partitions that have woken it.
        if std::mem::take(&mut self.changes.view) {
            self.publish(env);
        }
        if std::mem::take(&mut self.changes.readable) {
            self.handle().wake();
        }
        self.produces.complete_committed(&self.replica);
        self.produces
            .decide_undecided(now.at, &self.log, &self.replica);
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        self.leading.advance_confirmations(cx);
        self.log_start.persist_advanced(&self.log);
        self.log_start
            .complete_deletions(&self.log, &mut self.replica, &self.metadata);
        let deadline = self.next_deadline(now.at);
        self.activity = Activity::after_round(deadline.is_some() || self.has_work(), &self.replica);
        deadline
    }

    /// On a follower, updates whether it offers to serve consumers (KIP-392). On a leader, updates
    /// the list of followers that offer to.
    fn refresh_offers(&mut self, env: &dyn Env) {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let is_healthy = !self.damage.is_known() && !self.follower.was_demoted();
        if self.offers.update_own(cx, is_healthy) {
            self.follower.request_ack();
            self.changes.view = true;
            self.changes.readable = true;
        }
        if env.config().is_rack_aware {
            self.changes.view |= self.offers.update_followers(|| self.leading.offers());
        }
    }

    fn refresh_transactions(&mut self) {
        if let Some(log) = self.log.get_mut() {
            self.transactions
                .refresh(log, &self.replica, &mut self.changes);
        }
    }

    fn publish(&self, env: &dyn Env) {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let has_lost_records = self.damage.is_last_copy();
        publish::publish_view(
            cx,
            self.transactions.view(),
            self.offers.view(),
            has_lost_records,
            self.retention.proposed_start(),
        );
    }

    fn next_deadline(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        if self.follower.is_paused() {
            return None;
        }
        let retry = self
            .leading
            .has_throttled()
            .then(|| now.plus_ms(THROTTLE_RETRY_MS));
        retry
            .into_iter()
            .chain(self.replica.next_deadline(now))
            .min()
    }

    /// Returns whether a request, a retry or a report of damage is pending.
    pub fn has_work(&self) -> bool {
        let has_retries = self.follower.is_paused() || !self.flush.is_idle(&self.settings);
        let has_requests =
            !self.produces.is_idle() || !self.leading.is_idle() || !self.log_start.is_idle();
        has_retries || has_requests || self.damage.is_known()
    }
}
