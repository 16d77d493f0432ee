//! A shard: an event loop that exclusively owns a set of partitions.
//!
//! Each round drains the whole mailbox, so that many small appends share one write and one flush.
//! Partition state needs no locks. Reads, flushes and changes of directories run on thread pools,
//! and the shard blocks only for its mailbox and for writes. With several disks, a shard writes to
//! only one of them (`handover.rs`).

mod assignment;
mod cleaning;
mod deleting;
mod directories;
mod disks;
mod elections;
mod end;
mod env;
mod flush_task;
mod handover;
mod journals;
#[cfg(test)]
mod load_tests;
mod new_segments;
mod notices;
mod opening;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod thread;
mod ticks;
mod update;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_partition::{
    BatchSequence, BatchTarget, Control, Env, Envelope, Now, Partition, PartitionHandle,
    ProduceError, Rejection, SubscribeInput, SubscribeOutcome, UnclaimedBatches,
};
use ottla_replication::slot::{Retry, Slots};
use ottla_storage::without_waiting;
use ottla_types::{MonotonicMs, Offset, PartitionId};

use crate::{
    config::settings::Settings,
    disk::{Disk, Disks},
    mailbox::{Batch, FrameInput, Input, Member, NextTimer, QueuedAcks},
    published::view::PartitionRegistry,
};
use end::reject_all;

pub(crate) use end::End;
pub(crate) use env::{Peers, ShardEnv};
pub(crate) use handover::Siblings;

/// Interval between timer ticks for active partitions.
const TICK_MS: u64 = 200;
/// How long a subscription waits for the leader's metadata to catch up with the follower's.
const SUBSCRIPTION_WAIT_MS: u64 = 1_000;
/// Maximum number of subscriptions waiting for metadata. Further ones are rejected.
const WAITING_SUBSCRIPTIONS_MAX: usize = 65_536;

/// The topic name and disk that locate the directory of a log that is not open. The directory may
/// not exist.
#[derive(Clone)]
struct Location {
    topic: Arc<str>,
    disk: Arc<Disk>,
}

/// The partitions that have received input in this round, and must publish their changes at its
/// end.
#[derive(Default)]
struct Touched(Vec<PartitionId>);

impl Touched {
    fn add(&mut self, id: PartitionId, partition: &mut Partition) {
        if !std::mem::replace(&mut partition.is_touched, true) {
            self.0.push(id);
        }
    }
}

/// An event loop that exclusively owns a set of partitions. `slots` holds the state of each
/// partition.
pub(crate) struct Shard {
    number: usize,
    siblings: Arc<Siblings>,
    member: Member,
    /// Partitions that go to another shard of the group at the end of this round.
    leaving: BTreeMap<PartitionId, handover::Departure>,
    env: ShardEnv,
    disks: Arc<Disks>,
    registry: Arc<PartitionRegistry>,
    /// Partitions are boxed, because the spare capacity of the table would otherwise waste memory.
    slots: Slots<Box<Partition>, Location, deleting::Closed>,
    touched: Touched,
    journal_requests: journals::JournalRequests,
    waiting_subscriptions: Vec<(SubscribeInput, MonotonicMs)>,
    image: Arc<Image>,
    /// The settings as of `image`.
    settings: Arc<Settings>,
    unclaimed: UnclaimedBatches,
    directories: directories::Directories,
    added: Vec<Arc<PartitionHandle>>,
    removed: Vec<PartitionId>,
    next_tick: MonotonicMs,
    ticks: ticks::Ticks,
    next_maintenance: MonotonicMs,
    cleaning: cleaning::Cleaning,
}

impl Shard {
    pub(crate) fn new(
        number: usize,
        siblings: Arc<Siblings>,
        member: Member,
        env: ShardEnv,
        disks: Arc<Disks>,
        registry: Arc<PartitionRegistry>,
        settings: Arc<Settings>,
    ) -> Shard {
        let now = env.clock.now();
        Shard {
            number,
            siblings,
            member,
            leaving: BTreeMap::new(),
            registry,
            next_tick: now,
            ticks: ticks::Ticks::default(),
            next_maintenance: now
                .plus_ms(env.config.server.storage.log_retention_check_interval_ms),
            env,
            slots: Slots::default(),
            touched: Touched::default(),
            journal_requests: journals::JournalRequests::new(&disks),
            directories: directories::Directories::default(),
            disks,
            waiting_subscriptions: Vec::new(),
            image: Arc::clone(&settings.image),
            settings,
            unclaimed: UnclaimedBatches::default(),
            cleaning: cleaning::Cleaning::default(),
            added: Vec::new(),
            removed: Vec::new(),
        }
    }

    /// Runs one round: handles the inputs, runs due timers, then publishes the changes. Returns the
    /// stop request if there was one.
    pub(crate) fn step(&mut self, batch: Batch) -> Option<End> {
        let now = self.now();
        let end = self.round(now, batch);
        if end.is_some() {
            return end;
        }
        // Send the new batches now, so that the followers write them while this shard finishes the
        // round.
        self.env.outgoing.send(&self.env.peers.fetchers);
        if now.at >= self.next_tick {
            self.tick(now);
        }
        self.finish_round(now, Partition::finish_round);
        if !self.leaving.is_empty() {
            self.hand_over();
        }
        None
    }

    /// Runs a round that handles only follower acknowledgements. Such a round does no disk I/O,
    /// which the simulator checks, so a network thread may run it
    /// (docs/internals/replication.md#acknowledgements).
    pub(crate) fn count_acks(&mut self, acks: QueuedAcks) -> NextTimer {
        let now = self.now();
        let next_tick = self.next_tick;
        without_waiting(|| {
            self.on_acks(now, acks);
            self.finish_round(now, Partition::announce_changes);
        });
        if self.next_tick < next_tick {
            NextTimer::Earlier
        } else {
            NextTimer::Unchanged
        }
    }

    /// Returns when the shard must run next even without input.
    pub(crate) fn next_tick(&self) -> MonotonicMs {
        self.next_tick
    }

    fn now(&self) -> Now {
        Now {
            at: self.env.clock.now(),
            wall: self.env.controller_client.time().timestamp,
        }
    }

    fn round(&mut self, now: Now, mut batch: Batch) -> Option<End> {
        self.postpone_frames(now, &mut batch.inputs);
        if self.member != Member::Home {
            // Return the frames' flow-control credit before writing them. The stream is shared with
            // the shards of other disks, which would run out of credit if this disk hangs
            // (guarantee `disk-failure-isolation`).
            batch.inputs.iter_mut().for_each(Input::release_credit);
        }
        for input in batch.inputs {
            match input {
                Input::Close { done } => {
                    reject_all(batch.produces, &ProduceError::ShuttingDown);
                    return Some(End::Close(done));
                }
                Input::Kill => {
                    reject_all(batch.produces, &ProduceError::OutcomeUnknown);
                    return Some(End::Kill);
                }
                input => self.handle(now, input),
            }
        }
        self.on_acks(now, batch.acks);
        for (target, batch) in batch.rejected {
            self.record_rejected(now, target, batch);
        }
        self.directories.release(&mut batch.produces);
        self.postpone_produces(now, &mut batch.produces);
        for produce in batch.produces {
            if let Some(partition) = self.slots.hosted_mut(produce.id) {
                self.touched.add(produce.id, partition);
                partition.claim_rejected(now, &mut self.unclaimed);
                partition.queue(produce);
            } else if let Some(produce) = self.hold_until_open(produce) {
                if let Some((target, batch)) = produce.rejection() {
                    self.record_rejected(now, target, batch);
                }
                let error = crate::api::not_hosted(&self.image, produce.id);
                produce.ticket.complete(Err(error.into()));
            }
        }
        for id in &self.touched.0 {
            if let Some(partition) = self.slots.hosted_mut(*id)
                && partition.has_queued()
            {
                partition.append_queued(&self.env, now);
            }
        }
        None
    }

    fn on_acks(&mut self, now: Now, acks: QueuedAcks) {
        for ack in acks.values() {
            self.with(ack.id, |partition, env| partition.on_ack(env, now, ack));
        }
    }

    fn record_rejected(&mut self, now: Now, target: BatchTarget, batch: BatchSequence) {
        if let BatchTarget::Id(id) = &target
            && let Some(partition) = self.slots.hosted_mut(*id)
        {
            partition.record_rejected(now, batch);
        } else if let BatchTarget::Id(id) = target
            && self.is_diskless()
        {
            self.siblings.group.share_rejected(id, batch);
        } else {
            self.unclaimed.record(now.at, target, batch);
        }
    }

    /// Calls `handle` on the partition if this shard hosts it, and marks it for end-of-round
    /// processing.
    fn with(&mut self, id: PartitionId, handle: impl FnOnce(&mut Partition, &ShardEnv)) {
        if let Some(partition) = self.slots.hosted_mut(id) {
            self.env.mailbox.count_visit();
            handle(partition, &self.env);
            self.touched.add(id, partition);
        }
    }

    fn with_all(&mut self, mut handle: impl FnMut(&mut Partition, &ShardEnv)) {
        self.offer_to_all(|partition, env| {
            handle(partition, env);
            true
        });
    }

    /// Calls `handle` on all hosted partitions, and marks for end-of-round processing each
    /// partition for which it returns true.
    fn offer_to_all(&mut self, mut handle: impl FnMut(&mut Partition, &ShardEnv) -> bool) {
        for (id, partition) in self.slots.all_hosted_mut() {
            self.env.mailbox.count_visit();
            if handle(partition, &self.env) {
                self.touched.add(id, partition);
            }
        }
    }

    fn handle(&mut self, now: Now, input: Input) {
        let Some(input) = self.forward(input) else {
            return;
        };
        match input {
            Input::Adopt { disk, logs } => {
                logs.into_iter().for_each(|log| self.adopt(disk, log));
                if self.disks[disk].log_dir.failed() {
                    self.on_disk_failed(disk);
                }
                self.publish_registry();
            }
            Input::Unopened { disk, id, topic } => {
                let disk = Arc::clone(&self.disks[disk]);
                self.slots
                    .on_open_failed(id, Location { topic, disk }, Retry::NextTick);
            }
            Input::Image { settings, changed } => self.on_image(now, settings, &changed),
            Input::Frames(frames) => self.on_frames(now, frames),
            Input::Subscribe(input) => self.on_subscribe(now, input, None),
            Input::Unsubscribe {
                id,
                follower,
                subscription,
            } => self.with(id, |partition, _| {
                partition.on_unsubscribe(follower, subscription)
            }),
            Input::StreamClosed {
                follower,
                stream_number,
            } => {
                self.waiting_subscriptions
                    .retain(|(input, _)| input.stream.number() != stream_number);
                self.offer_to_all(|partition, env| {
                    partition.on_stream_closed(env, now, follower, stream_number)
                });
            }
            Input::Credit { id, follower } => {
                self.with(id, |partition, env| partition.on_credit(env, follower))
            }
            Input::ChunkRead(read) => {
                self.with(read.id, |partition, env| partition.on_chunk_read(env, read))
            }
            Input::StreamUp { leader } => self.offer_to_all(|partition, env| {
                partition.on_stream_up(env, now, leader);
                partition.follows(leader)
            }),
            Input::StreamDown { leader } => self.offer_to_all(|partition, _| {
                partition.on_stream_down(leader);
                partition.follows(leader)
            }),
            Input::FramesLost => self.with_all(|partition, env| partition.on_frames_lost(env, now)),
            Input::Flushed { id, done, micros } => self.with(id, |partition, env| {
                partition.on_flushed(env, now, *done, micros)
            }),
            Input::Journaled { done, micros } => {
                for (id, done) in done {
                    if self.member == Member::Home || self.slots.hosted(id).is_some() {
                        self.with(id, |partition, env| {
                            partition.on_journal_synced(env, now, &done, micros)
                        });
                    } else {
                        self.handle(now, Input::PartitionJournaled { id, done, micros });
                    }
                }
            }
            Input::PartitionJournaled { id, done, micros } => self.with(id, |partition, env| {
                partition.on_journal_synced(env, now, &done, micros)
            }),
            Input::IsrResponse {
                id,
                proposal,
                response,
            } => self.with(id, |partition, env| {
                partition.on_isr_response(env, now, &proposal, &response);
            }),
            Input::Confirm {
                id,
                leader_epoch,
                reply,
            } => self.with(id, |partition, _| {
                partition.on_confirm(leader_epoch, reply);
            }),
            Input::DeleteRecords(input) => self.with(input.id, |partition, env| {
                partition.on_delete_records(env, now, input);
            }),
            Input::Import(id, step, reply) => self.with(id, |partition, env| {
                let _ = reply.send(partition.on_import(env, now, step));
            }),
            Input::LogStartsPersisted(all) => {
                for done in all {
                    self.with(done.id, |partition, _| {
                        partition.on_log_start_persisted(&done)
                    });
                }
            }
            Input::DescribeProducers { id, reply } => {
                if let Some(partition) = self.slots.hosted(id) {
                    let _ = reply.send(partition.log().producers());
                }
            }
            Input::DirectoriesChanged { first } => self.on_directories_changed(now, first),
            Input::CleanAdmitted(id) => self.on_clean_admitted(now, id),
            Input::CleanStep(running, step) => self.on_clean_step(now, running, step),
            Input::SpaceChanged => self.with_all(|partition, env| partition.on_tick(env, now)),
            Input::DirectoryFailed { disk } => self.on_disk_failed(disk),
            Input::Switch(switch) => self.on_switch(now, *switch),
            Input::Arrived(ids) => self.on_arrived(now, ids),
            Input::Barrier(reply) => drop(reply.send(())),
            Input::Close { .. } | Input::Kill => {}
        }
    }

    fn on_frames(&mut self, now: Now, frames: Vec<FrameInput>) {
        for input in frames {
            self.with(input.id, |partition, env| {
                partition.on_frame(env, now, &input.frame)
            });
        }
    }

    fn on_subscribe(&mut self, now: Now, input: SubscribeInput, until: Option<MonotonicMs>) {
        self.env.mailbox.count_visit();
        let outcome = self.slots.hosted_mut(input.id).map(|partition| {
            self.touched.add(input.id, partition);
            partition.on_subscribe(&self.env, now, &input)
        });
        if outcome.is_some_and(|outcome| outcome != SubscribeOutcome::AwaitMetadata) {
            return;
        }
        let until = until.unwrap_or(now.at.plus_ms(SUBSCRIPTION_WAIT_MS));
        if now.at >= until || self.waiting_subscriptions.len() >= WAITING_SUBSCRIPTIONS_MAX {
            self.reject_waiting_subscription(&input);
        } else {
            self.waiting_subscriptions.push((input, until));
            self.next_tick = self.next_tick.min(until);
        }
    }

    fn reject_waiting_subscription(&self, input: &SubscribeInput) {
        if let Some(partition) = self.slots.hosted(input.id) {
            partition.reject_waiting_subscription(&self.env, input);
        } else {
            let envelope = Envelope {
                id: input.id,
                leader_epoch: input.report.leader_epoch,
                subscription: input.subscription,
                high_watermark: Offset::ZERO,
                log_start_offset: Offset::ZERO,
                confirm: Default::default(),
            };
            input
                .stream
                .send_control(envelope, Control::Rejected(Rejection::UnknownPartition));
        }
    }

    fn retry_waiting_subscriptions(&mut self, now: Now) {
        for (input, until) in std::mem::take(&mut self.waiting_subscriptions) {
            self.on_subscribe(now, input, Some(until));
        }
    }

    fn tick(&mut self, now: Now) {
        self.next_tick = now.at.plus_ms(TICK_MS);
        self.env.role_log.on_tick();
        self.tick_partitions(now);
        if now.at >= self.next_maintenance {
            self.next_maintenance = now.at.plus_ms(
                self.env
                    .config
                    .server
                    .storage
                    .log_retention_check_interval_ms
                    .max(1_000),
            );
            let time = self.env.controller_client.time();
            self.with_all(|partition, env| partition.maintain(env, now, time));
        }
        self.tick_cleaner(now);
        let image = Arc::clone(&self.image);
        // Replica assignments are unknown until the first metadata image arrives.
        if image.index > 0 {
            // A deleted partition is removed without waiting for its next open attempt.
            let unsettled = self.slots.unsettled().map(|(id, _)| id);
            let deleted = unsettled.filter(|id| image.partition(*id).is_none());
            let due = self.slots.due(now.at).chain(deleted);
            let due = BTreeSet::from_iter(due.filter(|id| !self.directories.has(*id)));
            self.assign(now, &image, &Vec::from_iter(due), true);
        }
        self.publish_registry();
        if self
            .waiting_subscriptions
            .iter()
            .any(|(_, until)| now.at >= *until)
        {
            self.retry_waiting_subscriptions(now);
        }
    }

    /// Calls `finish` on each partition that had input in this round, then sends the queued journal
    /// requests and replication messages.
    fn finish_round(
        &mut self,
        now: Now,
        finish: fn(&mut Partition, &dyn Env, Now) -> Option<MonotonicMs>,
    ) {
        for id in self.touched.0.drain(..) {
            let Some(partition) = self.slots.hosted_mut(id) else {
                continue;
            };
            partition.is_touched = false;
            self.env.mailbox.count_visit();
            self.ticks.wake(id, partition);
            if let Some(deadline) = finish(partition, &self.env, now) {
                self.next_tick = self.next_tick.min(deadline);
            }
            self.journal_requests.collect(id, partition);
        }
        self.journal_requests.submit(&self.disks, &self.env, now.at);
        self.env.outgoing.send(&self.env.peers.fetchers);
    }
}
