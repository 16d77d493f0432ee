//! The broker services that partitions use: replica streams, the controller client and metrics.

use std::sync::Arc;

use ottla_budget::{Budget, Lease};
use ottla_controller_client::ControllerClient;
use ottla_ledger::Tenant;
use ottla_metadata::{ComparedLog, Comparison};
use ottla_partition::{
    Charge, CleanerShare, Config, DeferredFlush, Env, FinishChunk, Flush, Grant, Notice,
    PartitionHandle, Progress, ReadChunk, Report, RoleLog, Stream,
};
use ottla_rpc::{block, convert};
use ottla_storage::without_waiting;
use ottla_types::{
    BrokerEpoch, BrokerId, ClusterTime, ConfirmationRound, LeaderEpoch, MonotonicMs, Offset,
    PartitionId,
};

use super::flush_task::FlushTask;
use crate::{
    config::BrokerConfig,
    disk::{Class, Disks, choice::DiskChoice, cleaner::Cleaner},
    mailbox::{Input, Mailbox},
    published::{
        metrics::BrokerMetrics, replica_errors::ReplicaErrors, unopened_logs::UnopenedLogs,
    },
    replication::{
        outgoing::Outgoing, replica_fetcher::Fetchers, replica_stream::FollowerStreams,
        throttle::ReplicationThrottle,
    },
    runtime::{clock::Clock, worker_pool::WorkerPool},
};

/// The services that one shard passes to each of its partitions.
pub(crate) struct ShardEnv {
    pub(crate) disks: Arc<Disks>,
    pub(crate) for_replicas: Config,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<BrokerMetrics>,
    /// The shard's own mailbox, where background jobs post their results.
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) cleaner: Arc<Cleaner>,
    /// Thread pool for reads from the page cache, shared by all shards.
    pub(crate) cache_pool: Arc<WorkerPool>,
    /// Limits the bytes of produced batches that are queued because their log's flush window is
    /// full, across all shards.
    pub(crate) held_batches: Budget,
    pub(crate) disk_choice: Arc<DiskChoice>,
    pub(crate) peers: Peers,
    pub(crate) outgoing: Outgoing,
    pub(crate) controller_client: ControllerClient,
    pub(crate) role_log: RoleLog,
    pub(crate) replica_errors: Arc<ReplicaErrors>,
    pub(crate) unopened_logs: Arc<UnopenedLogs>,
}

/// The replica streams between this broker and other brokers.
#[derive(Clone)]
pub(crate) struct Peers {
    /// Streams to the leaders that this broker follows.
    pub(crate) fetchers: Arc<Fetchers>,
    /// Streams opened by this broker's followers.
    pub(crate) streams: Arc<FollowerStreams>,
    /// Rate limits for followers that are catching up.
    pub(crate) throttle: Arc<ReplicationThrottle>,
}

/// One partition's part of [`ShardEnv::held_batches`].
struct HeldBytes(Lease);

impl Charge for HeldBytes {
    fn resize(&mut self, bytes: usize) {
        self.0.resize(bytes);
    }

    fn is_within_share(&self) -> bool {
        self.0.is_within_share()
    }
}

impl Env for ShardEnv {
    fn config(&self) -> &Config {
        &self.for_replicas
    }

    fn metrics(&self) -> &BrokerMetrics {
        &self.metrics
    }

    fn role_log(&self) -> &RoleLog {
        &self.role_log
    }

    fn now(&self) -> MonotonicMs {
        self.clock.now()
    }

    fn time(&self) -> ClusterTime {
        self.controller_client.time()
    }

    fn charge_held_batches(&self, owner: &Tenant) -> Box<dyn Charge> {
        Box::new(HeldBytes(self.held_batches.charge(owner, 0)))
    }

    fn report(&self, replica: &PartitionHandle, report: Report) {
        use ottla_controller_client::Report as ToController;
        let id = replica.id;
        let client = &self.controller_client;
        match report {
            Report::Isr(proposal) => client.report(ToController::Isr(id, proposal)),
            Report::Damage => client.report(ToController::Damage(id)),
            Report::StaleLeader(epoch) => client.report(ToController::StaleLeader(id, epoch)),
            Report::LongerLog {
                leader_epoch,
                leader_log,
            } => {
                let leader_log = ComparedLog {
                    log_start_offset: leader_log.start,
                    log_end_offset: leader_log.end,
                };
                client.report(ToController::Comparison(Comparison {
                    id,
                    leader_epoch,
                    leader_log,
                }));
            }
            Report::Unopened => {
                self.unopened_logs.insert(id, replica.disk());
                client.reregister_with_unopened(&[id]);
            }
            Report::Failed => client.reregister_with_damage(&[id]),
        }
    }

    fn notify(&self, replica: &PartitionHandle, notice: Notice<'_>) {
        super::notices::publish(&self.config, replica, notice);
    }

    fn record_error(&self, id: PartitionId, log_end: Offset, reason: &dyn std::fmt::Display) {
        self.replica_errors
            .record(id, self.clock.now(), log_end, reason);
    }

    fn acquire_stream(&self, leader: BrokerId) {
        self.peers.fetchers.acquire(leader);
    }

    fn release_stream(&self, leader: BrokerId) {
        self.peers.fetchers.release(leader);
    }

    fn is_stream_up(&self, leader: BrokerId) -> bool {
        self.peers.fetchers.is_up(leader)
    }

    fn subscribe(
        &self,
        leader: BrokerId,
        progress: Progress,
        last_epoch: Option<LeaderEpoch>,
        needs_producers: bool,
    ) {
        let message = ottla_rpc::replication::Subscribe {
            topic_id: convert::uuid_bytes(progress.id.topic_id.uuid()),
            partition: progress.id.partition.get(),
            leader_epoch: progress.leader_epoch.get(),
            subscription: progress.subscription.0,
            log_end_offset: progress.log_end_offset.get(),
            last_epoch: last_epoch.map_or(-1, LeaderEpoch::get),
            flushed_offset: progress.flushed_offset.get(),
            log_start_offset: Some(progress.log_start_offset.get()),
            unsubscribe: false,
            no_space: progress.no_space,
            stalled: progress.stalled,
            needs_producers,
        };
        self.peers.fetchers.subscribe(leader, message);
    }

    fn acknowledge(
        &self,
        leader: BrokerId,
        progress: Progress,
        confirm: ConfirmationRound,
        serves_from: Option<Offset>,
    ) {
        let ack = block::Progress {
            subscription: block::Subscription {
                id: progress.id,
                leader_epoch: progress.leader_epoch,
                number: progress.subscription,
            },
            log_end_offset: progress.log_end_offset,
            flushed_offset: progress.flushed_offset,
            log_start_offset: Some(progress.log_start_offset),
            no_space: progress.no_space,
            stalled: progress.stalled,
            confirm,
            serves_from,
        };
        self.outgoing.add_ack(leader, ack);
    }

    fn wake_later(&self, stream: &Arc<dyn Stream>) {
        self.outgoing.add_stream(stream);
    }

    fn catch_up_stream(
        &self,
        follower: BrokerId,
        incarnation: BrokerEpoch,
    ) -> Option<Arc<dyn Stream>> {
        Some(self.peers.streams.catch_up_stream(follower, incarnation)?)
    }

    fn reserve_throttle(
        &self,
        id: PartitionId,
        follower: BrokerId,
        log_bytes: usize,
        bytes: usize,
    ) -> Grant {
        self.peers
            .throttle
            .reserve((id, follower), self.clock.now(), log_bytes, bytes)
    }

    fn settle_throttle(&self, id: PartitionId, follower: BrokerId, reserved: usize, read: usize) {
        self.peers
            .throttle
            .settle((id, follower), self.clock.now(), reserved, read);
    }

    fn read_chunk(
        &self,
        disk: usize,
        follower: BrokerId,
        read: Box<ReadChunk>,
        finish: Box<FinishChunk>,
    ) {
        let mailbox = Arc::clone(&self.mailbox);
        let post = move |result| mailbox.post(Input::ChunkRead(finish(result)));
        let scheduler = Arc::clone(&self.disks[disk].scheduler);
        let read_bytes = Arc::clone(&self.disks[disk].read_bytes);
        // Queue each follower's reads as a separate tenant, so that a follower that is far behind
        // does not delay an in-sync follower, which acks=all requests wait for.
        let tenant = Tenant::named(&format!("broker:{follower}"));
        self.cache_pool.submit_for(Some(&tenant.clone()), move || {
            match without_waiting(&read) {
                Err(error) if error.needs_disk() => {
                    scheduler.submit(Class::Read, Some(&tenant), move || {
                        post(read().inspect(|(chunk, _)| read_bytes.add_len(chunk.len())));
                    })
                }
                result => post(result),
            }
        });
    }

    fn flush(&self, flush: Flush, bytes: usize) -> bool {
        let disk = &self.disks[flush.disk];
        let is_queued = disk.scheduler.is_congested_for(bytes);
        FlushTask::new(flush, disk, &self.clock, &self.mailbox).submit(disk, bytes);
        is_queued
    }

    fn defer_flush(&self, flush: Flush) -> DeferredFlush {
        let disk = Arc::clone(&self.disks[flush.disk]);
        let deferred = FlushTask::new(flush, &disk, &self.clock, &self.mailbox).defer(&disk);
        Box::new(move || deferred.hurry(&disk))
    }

    fn cleaner(&self) -> CleanerShare {
        let settings = self.cleaner.settings();
        let threads = settings.threads.max(1);
        CleanerShare {
            key_map_bytes: settings.dedupe_buffer_bytes / threads,
            io_buffer_bytes: settings.io_buffer_bytes / threads,
            backoff_ms: settings.backoff_ms,
        }
    }
}
