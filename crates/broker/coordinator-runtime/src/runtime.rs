//! The sans-IO core, which routes events to the local partitions of one internal topic.
//!
//! It never blocks and reads no clock. A driver performs the work that each step returns and feeds
//! the results back as events.

mod checkpointer;
mod poller;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use tracing::warn;

use ottla_broker::ReplicaStatus;
use ottla_coordinator::{CoordinatorError, Now, StateBudget};
use ottla_metadata::Image;
use ottla_types::{BrokerId, LeaderEpoch, MonotonicMs, Offset, PartitionId};

use crate::{
    batch::write_error,
    call::{AnyCall, Request, RequestKind},
    checkpoint::{DiskJob, DiskOutcome, DiskResult},
    config::TopicSpec,
    machine::{Context, StateMachine},
    partition::{Env, Partition, Role},
    work::{Event, Work},
};

use self::{
    checkpointer::{Checkpointer, final_checkpoint},
    poller::Poller,
};

/// Interval at which the local replicas are polled for role changes.
const POLL_IDLE_MS: u64 = 200;
/// Interval at which the local replicas are polled while a partition is loading.
const POLL_LOADING_MS: u64 = 5;
const METRICS_INTERVAL_MS: u64 = 2_000;
/// The first scan for expired state runs at most this long after the start, so that a broker that
/// restarts more often than the expiry interval still expires state.
const FIRST_EXPIRY_MS: u64 = 600_000;
/// Minimum interval between log lines about tenants that exceed their share of state memory.
const REFUSAL_LOG_MS: u64 = 30_000;
/// A wake-up that is late by more than this counts as a process stall.
const STALL_MS: u64 = 1_000;
/// How long a call waits for its partition to load. A warm standby loads in one round trip, whereas
/// a rejected client backs off for longer and may drop or reorder its commit.
const LOAD_WAIT_MS: u64 = 500;
/// Maximum number of calls that wait for a partition to load; further calls are rejected.
const AWAITING_LOAD_MAX: usize = 1_024;

/// A partition of the internal topic for which this broker is the active coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActivePartition {
    pub id: PartitionId,
    /// The leader epoch in which the coordinator was activated.
    pub leader_epoch: LeaderEpoch,
    /// All records below this offset have been applied.
    pub applied: Offset,
}

/// The coordinators and standbys of one internal topic on one broker.
pub struct Runtime<S: StateMachine> {
    env: Env<S>,
    partitions: BTreeMap<PartitionId, Partition<S>>,
    /// Calls that wait for their partition to load, with their deadlines, oldest first.
    awaiting_load: VecDeque<(MonotonicMs, Box<dyn AnyCall<S>>)>,
    checkpointer: Checkpointer,
    poller: Poller,
    next_expiry: MonotonicMs,
    is_expiry_held: Box<dyn Fn() -> bool + Send>,
    next_refusal_log: MonotonicMs,
    next_poll: MonotonicMs,
    next_metrics: MonotonicMs,
    next_wake: MonotonicMs,
}

impl<S: StateMachine> Runtime<S> {
    /// Creates a runtime without partitions. `replica_status` must return the last published state
    /// of a local replica without blocking.
    pub fn new(
        broker_id: BrokerId,
        replica_status: impl Fn(PartitionId) -> Option<ReplicaStatus> + Send + 'static,
        machine_config: S::Config,
        now: Now,
    ) -> Runtime<S> {
        let config = S::runtime_config(&machine_config);
        let start = now.monotonic;
        Runtime {
            is_expiry_held: Box::new(|| false),
            partitions: BTreeMap::new(),
            awaiting_load: VecDeque::new(),
            checkpointer: Checkpointer::Idle(start.plus_ms(config.checkpoint_interval_ms)),
            poller: Poller::default(),
            next_expiry: start.plus_ms(config.expiry_interval_ms.clamp(1, FIRST_EXPIRY_MS)),
            next_refusal_log: start,
            next_poll: start,
            next_metrics: start,
            next_wake: start,
            env: Env {
                broker_id,
                budget: StateBudget::new(config.resources, config.state_bytes_max),
                batch_bytes_max: config.batch_bytes_max,
                write_bytes_max: config.batch_bytes_max,
                config,
                machine_config,
                replica_status: Box::new(replica_status),
                image: Arc::default(),
                now,
                step: 0,
                last_number: 0,
                work: Vec::new(),
            },
        }
    }

    /// Handles one event and all due timers, and returns the work to start, in order.
    pub fn step(&mut self, now: Now, event: Event<S>) -> Vec<Work<S>> {
        self.env.now = now;
        self.env.step += 1;
        self.on_event(event);
        self.fire_timers();
        self.poll_replicas();
        for (deadline, call) in std::mem::take(&mut self.awaiting_load) {
            self.serve_or_await_load(call, deadline);
        }
        for partition in self.partitions.values_mut() {
            partition.finish_step(&mut self.env);
        }
        self.checkpointer
            .advance(&mut self.env, &mut self.partitions);
        if std::mem::take(&mut self.poller.needs_update) {
            let is_loading = self.is_loading();
            self.poller
                .update(&mut self.env, self.partitions.values(), is_loading);
        }
        // A wake-up time in the past would make the next step look like a process stall.
        self.next_wake = self.next_deadline().max(now.monotonic);
        std::mem::take(&mut self.env.work)
    }

    /// Returns when the driver must deliver [`Event::Time`] if no other event arrives first.
    pub fn next_wake(&self) -> MonotonicMs {
        self.next_wake
    }

    pub fn topic(&self) -> &TopicSpec {
        &self.env.config.topic
    }

    /// Suspends the expiry of state, such as old offsets, for as long as `is_held` returns true.
    #[must_use]
    pub fn hold_expiry(mut self, is_held: impl Fn() -> bool + Send + 'static) -> Self {
        self.is_expiry_held = Box::new(is_held);
        self
    }

    /// Returns the memory limit that all local partitions share.
    pub fn budget(&self) -> &StateBudget {
        &self.env.budget
    }

    /// Returns the state machine for a coordinator key if this broker is its active coordinator.
    pub fn machine(&self, key: &str) -> Option<&S> {
        self.partitions.get(&self.led_partition(key)?)?.active()
    }

    pub fn active_partitions(&self) -> impl Iterator<Item = ActivePartition> {
        self.partitions
            .values()
            .filter_map(|partition| match partition.role {
                Role::Active(leader_epoch, _) => Some(ActivePartition {
                    id: partition.id,
                    leader_epoch,
                    applied: partition.state.offset(),
                }),
                Role::Standby | Role::Loading(_) => None,
            })
    }

    /// Fails all outstanding calls and returns the final checkpoints, which are encoded lazily. The
    /// driver must not run them concurrently with an earlier [`DiskJob`].
    pub fn shut_down(mut self) -> impl Iterator<Item = DiskJob> {
        for partition in self.partitions.values_mut() {
            partition.resign(&self.env);
        }
        let partitions = self.partitions.into_values();
        partitions.filter_map(move |mut partition| final_checkpoint(&self.env, &mut partition))
    }

    fn on_event(&mut self, event: Event<S>) {
        let env = &mut self.env;
        match event {
            Event::Image(image) => self.on_image(image),
            Event::Appended(ticket, result) => {
                let result = result.map(|produced| produced.base_offset);
                let result = result.map_err(|error| write_error(&error));
                if let Some(partition) = self.partitions.get_mut(&ticket.partition) {
                    self.poller.needs_update |= partition.on_appended(env, ticket, result);
                }
                if result.is_err() {
                    self.refresh_roles();
                }
            }
            Event::Confirmed(ticket, leads) => {
                if let Some(partition) = self.partitions.get_mut(&ticket.partition) {
                    partition.on_confirmed(ticket, leads);
                }
            }
            Event::Completed(ticket, completion) => {
                if let Some(partition) = self.partitions.get_mut(&ticket.partition) {
                    partition.on_completed(env, ticket, completion);
                }
            }
            Event::Disk(DiskResult(DiskOutcome::Read(id, checkpoint))) => {
                if let Some(partition) = self.partitions.get_mut(&id) {
                    partition.on_checkpoint_read(env, checkpoint);
                    self.poller.needs_update = true;
                }
            }
            Event::Disk(DiskResult(DiskOutcome::Written)) => {
                self.checkpointer = Checkpointer::Idle(env.now.monotonic);
            }
            Event::Replayed(results) => {
                self.poller.in_flight = None;
                for result in results {
                    if let Some(partition) = self.partitions.get_mut(&result.id) {
                        self.poller.needs_update |= partition.on_read(env, result);
                    }
                }
                if self.is_loading() {
                    self.refresh_roles();
                }
            }
            Event::Requests { requests, image } => {
                if !Arc::ptr_eq(&image, &env.image) {
                    self.on_image(image);
                }
                for request in requests {
                    self.on_request(request);
                }
            }
            Event::Time => {}
        }
    }

    fn on_image(&mut self, image: Arc<Image>) {
        let old = std::mem::replace(&mut self.env.image, image);
        self.update_batch_limit();
        let env = &self.env;
        let local = env.config.topic.replicas_on(&env.image, env.broker_id);
        self.partitions.retain(|id, partition| {
            let is_local = local.contains(id);
            if !is_local {
                partition.resign(env);
            }
            is_local
        });
        for id in local {
            self.partitions
                .entry(id)
                .or_insert_with(|| Partition::new(id, env));
        }
        self.refresh_roles();
        if S::is_affected(&old, &self.env.image) {
            self.for_each_active(|machine, cx| machine.on_metadata(cx, &old));
        }
        self.poller.needs_update = true;
    }

    fn update_batch_limit(&mut self) {
        let env = &mut self.env;
        let dynamic = env
            .config
            .topic
            .max_message_bytes(&env.image, env.broker_id);
        let bytes = dynamic.unwrap_or(env.config.batch_bytes_max);
        env.write_bytes_max = env.write_bytes_max.max(bytes);
        if std::mem::replace(&mut env.batch_bytes_max, bytes) != bytes {
            self.for_each_active(|machine, _| machine.set_batch_bytes_max(bytes));
        }
    }

    fn on_request(&mut self, request: Request<S>) {
        match request.0 {
            RequestKind::Call(call) => {
                self.serve_or_await_load(call, self.env.now.monotonic.plus_ms(LOAD_WAIT_MS));
            }
            RequestKind::Scan(scan) if self.is_loading() => {
                scan(Err(CoordinatorError::LoadInProgress))
            }
            RequestKind::Scan(scan) => scan(Ok(self.machines().collect())),
            RequestKind::Applied(sender) => {
                let applied = self
                    .active_partitions()
                    .map(|active| (active.id, active.applied));
                drop(sender.send(Ok(applied.collect())));
            }
            RequestKind::Invalid => {}
        }
    }

    fn serve_or_await_load(&mut self, call: Box<dyn AnyCall<S>>, deadline: MonotonicMs) {
        let id = self.led_partition(call.key());
        let Some(partition) = id.and_then(|id| self.partitions.get_mut(&id)) else {
            return call.reject(CoordinatorError::NotCoordinator);
        };
        let may_wait =
            self.env.now.monotonic < deadline && self.awaiting_load.len() < AWAITING_LOAD_MAX;
        if partition.active().is_none() && may_wait && call.waits_for_load() {
            self.awaiting_load.push_back((deadline, call));
        } else {
            partition.serve(&mut self.env, call);
        }
    }

    /// Returns the partition for a coordinator key if the metadata names this broker as its leader.
    fn led_partition(&self, key: &str) -> Option<PartitionId> {
        let (id, record) = self.topic().partition_for(&self.env.image, key)?;
        (record.leader() == Some(self.env.broker_id)).then_some(id)
    }

    fn fire_timers(&mut self) {
        let now = self.env.now.monotonic;
        let late_ms = now.ms_since(self.next_wake);
        if late_ms > STALL_MS {
            warn!(coordinator = S::NAME, late_ms, "coordinator was stalled");
            self.for_each_active(|machine, _| machine.on_stall(late_ms));
        }
        for partition in self.partitions.values_mut() {
            partition.fire_timers(&mut self.env);
        }
        if self.next_expiry <= now {
            self.next_expiry = now.plus_ms(self.env.config.expiry_interval_ms.max(1));
            if !(self.is_expiry_held)() {
                self.for_each_active(S::expire);
            }
        }
        if self.next_metrics <= now {
            self.next_metrics = now.plus_ms(METRICS_INTERVAL_MS);
            let mut metrics = S::Metrics::default();
            self.machines()
                .for_each(|machine| machine.add_metrics(self.env.now, &mut metrics));
            self.env.work.push(Work::Metrics(metrics));
            self.log_refusals(now);
        }
    }

    fn log_refusals(&mut self, now: MonotonicMs) {
        if now < self.next_refusal_log {
            return;
        }
        for refusal in self.env.budget.take_refusals() {
            self.next_refusal_log = now.plus_ms(REFUSAL_LOG_MS);
            warn!(
                tenant = refusal.tenant.as_str(),
                resource = refusal.resource,
                held_bytes = refusal.held,
                "refused a tenant that has used its share of ottla.state.bytes.max"
            );
        }
    }

    fn poll_replicas(&mut self) {
        let now = self.env.now.monotonic;
        let interval = if self.is_loading() {
            POLL_LOADING_MS
        } else {
            POLL_IDLE_MS
        };
        if self.next_poll <= now {
            self.refresh_roles();
            self.poller.needs_update = true;
            self.next_poll = now.plus_ms(interval - now.0 % interval);
        }
        self.next_poll = self.next_poll.min(now.plus_ms(interval));
    }

    fn refresh_roles(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.refresh_role(&mut self.env);
        }
    }

    fn next_deadline(&self) -> MonotonicMs {
        self.partitions
            .values()
            .filter_map(Partition::next_deadline)
            .chain(self.awaiting_load.front().map(|(deadline, _)| *deadline))
            .chain(self.checkpointer.next_deadline(self.env.now.monotonic))
            .fold(self.next_poll.min(self.next_expiry), MonotonicMs::min)
    }

    fn is_loading(&self) -> bool {
        self.partitions
            .values()
            .any(|partition| matches!(partition.role, Role::Loading(_)))
    }

    fn machines(&self) -> impl Iterator<Item = &S> {
        self.partitions.values().filter_map(Partition::active)
    }

    fn for_each_active(&mut self, input: impl Fn(&mut S, Context<'_>)) {
        for partition in self.partitions.values_mut() {
            partition.if_active(|machine| input(machine, self.env.context()));
        }
    }
}

#[cfg(test)]
mod tests;
