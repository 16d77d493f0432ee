//! [`BrokerHandle`], the broker's API for the other components in the process.
//!
//! Its methods run on the caller's task. They read the published state, or post a message to a
//! shard and wait for the result. Most submodules add the methods for one subject.

mod admission;
pub(crate) mod bypass;
pub(crate) mod cluster_jobs;
pub(crate) mod confirm;
mod degradations;
mod deletions;
pub(crate) mod gauges;
pub(crate) mod log_dirs;
mod offsets;
pub(crate) mod produce;
mod produce_future;
pub(crate) mod remote;
pub(crate) mod statistics;
mod whole_log;

use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use tokio::{
    sync::{Notify, oneshot, watch},
    time::Instant,
};

use ottla_controller_client::{
    ControllerClient, ControllerError, MetadataCache, QuorumDescription,
};
use ottla_metadata::{Command, CommandError, Image, Outcome, balancer};
use ottla_partition::{
    BatchSequence, BatchTarget, NotServed, ReplicaRole, ReplicaStatus, VerificationGuard, View,
};
use ottla_records::BatchHeader;
use ottla_storage::LogReader;
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId, ProducerEpoch, ProducerId};

use crate::{
    api::{BrokerState, ListOffsetsError},
    config::{
        BrokerConfig,
        settings::{Settings, TopicSettings},
    },
    disk::{Disk, Disks, choice::DiskChoice, cleaner::Cleaner},
    handle::bypass::Bypass,
    mailbox::{Input, Router},
    published::{
        metrics::{BrokerMetrics, MetricsSnapshot},
        scrub_status::{DamagedReplica, ScrubStatus, Scrubbing},
        view::PartitionRegistry,
    },
    replication::replica_fetcher::Fetchers,
    runtime::{clock::Clock, lookup_threads::LookupThreads, worker_pool::WorkerPool},
};

/// The state that all [`BrokerHandle`]s and background tasks of one broker share.
pub(crate) struct Shared {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) image: MetadataCache,
    /// The settings of the last image that the shards were sent.
    pub(crate) settings: Arc<ArcSwap<Settings>>,
    pub(crate) state: AtomicU8,
    pub(crate) registry: Arc<PartitionRegistry>,
    pub(crate) router: Arc<Router>,
    pub(crate) bypass: Arc<Bypass>,
    pub(crate) io_pool: Arc<WorkerPool>,
    /// Thread pool for reads from the page cache. Its jobs never wait for a disk.
    pub(crate) cache_pool: Arc<WorkerPool>,
    /// The bytes of produced batches that wait for a flush of their log, by the topic's creator.
    pub(crate) held_batches: ottla_budget::Budget,
    pub(crate) cleaner: Arc<Cleaner>,
    /// Limits concurrent timestamp lookups, so that they cannot occupy all I/O threads and starve
    /// fetches.
    pub(crate) lookups: LookupThreads,
    pub(crate) controller_client: ControllerClient,
    pub(crate) fetchers: Weak<Fetchers>,
    /// Weak, so that a handle that outlives the broker does not keep the log directories locked.
    pub(crate) disks: Weak<Disks>,
    pub(crate) disk_choice: Arc<DiskChoice>,
    /// Notified when a disk fails, fills, stalls or recovers.
    pub(crate) disk_changed: Notify,
    /// Held while the condition of all disks is reported.
    pub(crate) disk_reports: parking_lot::Mutex<()>,
    pub(crate) unopened_logs: Arc<crate::published::unopened_logs::UnopenedLogs>,
    /// Why the broker will never finish starting.
    pub(crate) start_error: OnceLock<String>,
    pub(crate) producer_ids: tokio::sync::Mutex<ProducerIdBlock>,
    pub(crate) scrubbing: Scrubbing,
    pub(crate) gauges: Arc<crate::handle::gauges::Gauges>,
    pub(crate) replica_errors: Arc<crate::published::replica_errors::ReplicaErrors>,
}

impl Shared {
    /// Returns the disks; none after the broker has stopped.
    pub(crate) fn disks(&self) -> Arc<Disks> {
        self.disks.upgrade().unwrap_or_default()
    }

    pub(crate) fn any_disk(&self, holds: impl Fn(&Disk) -> bool) -> bool {
        self.disks().iter().any(|disk| holds(disk))
    }

    /// Waits until every shard has handled its earlier inputs.
    pub(crate) async fn wait_for_shards(&self) {
        let mut all = Vec::new();
        self.router.post_all(|| {
            let (reply, done) = oneshot::channel();
            all.push(done);
            Input::Barrier(reply)
        });
        for done in all {
            let _ = done.await;
        }
    }
}

/// The unused part of the producer id block that the controller allocated to this broker (guarantee
/// `ids-never-reused`).
#[derive(Default)]
pub(crate) struct ProducerIdBlock {
    next: i64,
    end: i64,
}

/// The broker's API for the other components in the process. Clones are cheap and refer to the same
/// broker.
#[derive(Clone)]
pub struct BrokerHandle {
    pub(crate) shared: Arc<Shared>,
}

impl BrokerHandle {
    /// Returns this broker's `node.id`.
    pub fn broker_id(&self) -> BrokerId {
        self.shared.config.broker_id
    }

    /// Returns the broker epoch, or `None` while the broker is not registered.
    pub fn broker_epoch(&self) -> Option<BrokerEpoch> {
        self.shared.controller_client.broker_epoch()
    }

    pub fn image(&self) -> Arc<Image> {
        self.shared.image.load_full()
    }

    /// Returns a topic's settings as of `image`. This is a lookup if `image` is the current one.
    pub fn topic_settings(&self, image: &Image, topic: &str) -> Arc<TopicSettings> {
        let settings = self.shared.settings.load();
        if std::ptr::eq(&*settings.image, image) {
            return Arc::clone(settings.of(topic));
        }
        Arc::new(TopicSettings::resolve(&self.shared.config, image, topic))
    }

    /// Returns the connector for gRPC calls to `broker.replication_address`.
    pub fn connector(&self, broker: &ottla_metadata::BrokerRecord) -> &ottla_rpc::Connector {
        self.shared
            .controller_client
            .connectors()
            .for_broker(broker)
    }

    /// Subscribes to the metadata image's index, which changes with every update.
    pub fn image_changes(&self) -> watch::Receiver<u64> {
        self.shared.image.changes()
    }

    pub fn metadata(&self) -> MetadataCache {
        self.shared.image.clone()
    }

    /// Waits until the local metadata shows this broker as unfenced under its current broker epoch.
    pub async fn wait_live(&self) {
        let is_live = |image: &Image| {
            let own = image.broker(self.shared.config.broker_id);
            own.is_some_and(|own| !own.fenced && Some(own.epoch) == self.broker_epoch())
        };
        self.shared.image.until(is_live).await;
    }

    pub fn state(&self) -> BrokerState {
        match self.shared.state.load(Ordering::SeqCst) {
            0 => BrokerState::Starting,
            1 => BrokerState::Recovering,
            2 => BrokerState::Running,
            3 => BrokerState::PendingControlledShutdown,
            _ => BrokerState::ShuttingDown,
        }
    }

    /// Returns whether the broker is running, unfenced, in recent contact with the controller, and
    /// has a healthy log directory.
    pub fn is_ready(&self) -> bool {
        self.state() == BrokerState::Running
            && self.shared.controller_client.session().borrow().unfenced
            && self.shared.controller_client.has_live_session()
            && self
                .shared
                .any_disk(|disk| !disk.log_dir.failed() && !disk.space.stalled())
    }

    /// Returns the measured latencies of this broker's disks, shards and network links to the other
    /// brokers.
    pub fn probes(&self) -> ottla_metadata::detector::Probes {
        self.shared.controller_client.probes()
    }

    /// Returns the probes of the log directories with their plain paths. Those in
    /// [`BrokerHandle::probes`] are for messages, and also name the journal volume.
    pub fn disk_probes(&self) -> Vec<ottla_metadata::detector::DiskReading> {
        let mut readings = self.probes().disks;
        for disk in self.shared.disks().iter() {
            let id = disk.opened.directory_id;
            if let Some(reading) = readings
                .iter_mut()
                .find(|reading| reading.directory_id == id)
            {
                reading.path = disk.log_dir.path().display().to_string();
            }
        }
        readings
    }

    /// Returns the supervisor of this node's background tasks.
    pub fn supervisor(&self) -> &ottla_tasks::Supervisor {
        &self.shared.config.supervisor
    }

    /// Returns why and for how long [`BrokerHandle::image`] may be out of date, or `None` if it is
    /// current.
    pub fn staleness(&self) -> Option<crate::Staleness> {
        self.shared.controller_client.staleness()
    }

    /// Returns a receiver of the partition leaders that were fenced without closing their
    /// connections, as after a freeze or a network partition.
    pub fn silent_leaders(&self) -> watch::Receiver<Arc<Vec<crate::SilentLeader>>> {
        self.shared.controller_client.silent_leaders()
    }

    /// Returns the reason if the controllers have permanently rejected this broker.
    pub fn refused(&self) -> Option<String> {
        self.shared.controller_client.rejection().borrow().clone()
    }

    /// Returns whether the replica stream from `broker` broke recently. That broker may be dead
    /// although the metadata still lists it as a leader.
    pub fn is_suspect(&self, broker: BrokerId) -> bool {
        let fetchers = self.shared.fetchers.upgrade();
        fetchers.is_some_and(|fetchers| fetchers.is_suspect(broker))
    }

    /// Returns whether any local replica follows `broker`. If not, [`BrokerHandle::is_suspect`]
    /// cannot detect its failure.
    pub fn follows(&self, broker: BrokerId) -> bool {
        let fetchers = self.shared.fetchers.upgrade();
        fetchers.is_some_and(|fetchers| fetchers.follows(broker))
    }

    pub(crate) fn not_hosted(&self, id: PartitionId) -> NotServed {
        crate::api::not_hosted(&self.image(), id)
    }

    /// Returns `error`, or [`NotServed`] if the replica was deleted or reassigned during the
    /// request. A removed replica has no log, which must not be reported as a storage error.
    pub(crate) fn unless_removed<E: From<NotServed>>(&self, id: PartitionId, error: E) -> E {
        match self.image().partition(id) {
            Some(record) if record.replicas().contains(&self.broker_id()) => error,
            _ => self.not_hosted(id).into(),
        }
    }

    /// Returns the partition's published view, or an error unless this broker leads it in the given
    /// epoch.
    pub(crate) fn leader_view(
        &self,
        id: PartitionId,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Arc<View>, ListOffsetsError> {
        self.view_as_leader(id, current_leader_epoch, ListOffsetsError::Storage)
    }

    /// Like [`BrokerHandle::leader_view`], but returns the error `failed` if the log has failed.
    pub(crate) fn view_as_leader<E: From<NotServed>>(
        &self,
        id: PartitionId,
        current_leader_epoch: Option<LeaderEpoch>,
        failed: E,
    ) -> Result<Arc<View>, E> {
        let Some(handle) = self.shared.registry.get(id) else {
            return Err(self.not_hosted(id).into());
        };
        self.shared.bypass.check(id)?;
        let view = handle.view.load();
        if view.failed {
            return Err(self.unless_removed(id, failed));
        }
        view.check_leader(current_leader_epoch)?;
        Ok(view)
    }

    pub fn leads(&self, id: PartitionId) -> bool {
        self.replica_status(id)
            .is_some_and(|status| status.role == crate::ReplicaRole::Leader)
            && self.shared.bypass.check(id).is_ok()
    }

    /// Records a batch that the caller rejected with a retriable error, so that the producer's
    /// later batches cannot overtake it (guarantee `idempotent-writes`). Call this before passing
    /// those batches to `produce`.
    pub fn record_rejected(&self, target: &BatchTarget, header: &BatchHeader) {
        let Some(batch) = BatchSequence::new(header) else {
            return;
        };
        let router = &self.shared.router;
        match target {
            BatchTarget::Id(id) => {
                let is_known = self.image().partition(*id).is_some();
                router.of(*id).post_rejected(*id, batch, is_known);
            }
            // The owning shard depends on the topic id, so every shard is notified.
            BatchTarget::Name(..) => {
                for mailbox in router.all() {
                    mailbox.post_rejected(target.clone(), batch, false);
                }
            }
        }
    }

    /// Returns the guard to take before verifying a transactional write with the coordinator, or
    /// `None` if the transaction is already open in this partition and needs no verification.
    pub fn verification_guard(
        &self,
        id: PartitionId,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Option<VerificationGuard> {
        match self.shared.registry.get(id) {
            Some(handle) => handle.view.load().verification_guard(producer_id, epoch),
            None => Some(VerificationGuard::default()),
        }
    }

    /// Sends a command to the active controller, retrying until the deadline.
    ///
    /// # Errors
    /// See [`ControllerClient::execute`]. After [`ControllerError::TimedOut`], the command may have
    /// been applied.
    pub async fn execute(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(u64, Outcome), ControllerError> {
        self.shared
            .controller_client
            .execute(command, deadline)
            .await
    }

    /// Sends a command to the active controller for as long as `precondition` holds.
    ///
    /// # Errors
    /// See [`ControllerClient::execute_if`].
    pub async fn execute_if(
        &self,
        command: Command,
        precondition: Option<crate::Precondition>,
        deadline: Instant,
    ) -> Result<(u64, Outcome), ControllerError> {
        let client = &self.shared.controller_client;
        client.execute_if(command, precondition, deadline).await
    }

    /// Waits until the metadata image includes `index`. Returns false on timeout.
    pub async fn wait_for_image(&self, index: u64, deadline: Instant) -> bool {
        self.image_until(|image| image.index >= index, deadline)
            .await
    }

    /// Waits until the image satisfies `predicate`. Returns false if the deadline passes first.
    pub async fn image_until(
        &self,
        predicate: impl FnMut(&Image) -> bool,
        deadline: Instant,
    ) -> bool {
        let matched = self.shared.image.until(predicate);
        self.shared
            .clock
            .timeout_at(deadline, matched)
            .await
            .is_ok()
    }

    /// Waits until the image includes every metadata change committed before this call.
    ///
    /// # Errors
    /// The controller could not confirm that before the deadline.
    pub async fn barrier(&self, deadline: Instant) -> Result<(), ControllerError> {
        let barrier = self.shared.controller_client.barrier(deadline);
        let result = self.shared.clock.timeout_at(deadline, barrier).await;
        result.unwrap_or(Err(ControllerError::TimedOut))
    }

    /// Returns a new producer id that is unique in the cluster (guarantee `ids-never-reused`).
    ///
    /// # Errors
    /// Fails if a new id block is needed and no controller allocates one in time.
    pub async fn next_producer_id(&self) -> Result<ProducerId, ControllerError> {
        let mut block = self.shared.producer_ids.lock().await;
        // Once the cluster allocates ids above 2^32, discard a block of lower ids: a mirrored Kafka
        // cluster may have issued the same ids (guarantee `ids-never-reused`).
        let is_low = block.next >> 32 == 0 && self.image().next_producer_id.get() >> 32 > 0;
        if block.next >= block.end || is_low {
            let (next, end) = self.allocate_producer_ids().await?;
            *block = ProducerIdBlock { next, end };
        }
        let id = ProducerId(block.next);
        block.next += 1;
        Ok(id)
    }

    async fn allocate_producer_ids(&self) -> Result<(i64, i64), ControllerError> {
        let deadline = self.shared.clock.instant() + Duration::from_secs(10);
        loop {
            let Some(broker_epoch) = self.broker_epoch() else {
                let reason = "this broker is not registered".to_owned();
                return Err(ControllerError::Unavailable(reason));
            };
            let command = Command::AllocateProducerIds {
                broker_id: self.broker_id(),
                broker_epoch,
            };
            match self.execute(command, deadline).await? {
                (_, Outcome::ProducerIds { first, count }) => {
                    return Ok((first.get(), first.get().saturating_add(i64::from(count))));
                }
                (_, Outcome::Refused(CommandError::StaleBrokerEpoch)) => {
                    if self.shared.clock.instant() >= deadline {
                        return Err(ControllerError::TimedOut);
                    }
                    self.shared.clock.sleep(Duration::from_millis(100)).await;
                }
                (_, outcome) => {
                    return Err(ControllerError::Unavailable(format!(
                        "unexpected controller response: {outcome:?}"
                    )));
                }
            }
        }
    }

    /// Queries the active controller for the state of the quorum.
    ///
    /// # Errors
    /// Fails if no active controller responds before the deadline.
    pub async fn describe_quorum(
        &self,
        deadline: Instant,
    ) -> Result<QuorumDescription, ControllerError> {
        self.shared
            .controller_client
            .describe_quorum(deadline)
            .await
    }

    /// See [`ControllerClient::call_balancer`].
    ///
    /// # Errors
    /// No active controller responded before the deadline.
    pub async fn call_balancer(
        &self,
        request: &balancer::Request,
        deadline: Instant,
    ) -> Result<balancer::Status, ControllerError> {
        self.shared
            .controller_client
            .call_balancer(request, deadline)
            .await
    }

    pub fn active_controller(&self) -> Option<BrokerId> {
        self.shared.controller_client.active_controller()
    }

    /// Returns the role and offsets of the local replica, if there is one.
    pub fn replica_status(&self, id: PartitionId) -> Option<ReplicaStatus> {
        Some(self.shared.registry.get(id)?.view.load().status())
    }

    /// Returns the sorted ids of all partitions with a replica on this broker.
    pub fn local_partitions(&self) -> Vec<PartitionId> {
        let mut ids: Vec<PartitionId> = self.shared.registry.all().keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Starts a CRC check of all local logs at the maximum scrub rate.
    pub fn scrub(&self) {
        self.shared.scrubbing.request();
    }

    /// Returns the progress of the log scrub and the local replicas with known corruption.
    pub fn scrub_status(&self) -> ScrubStatus {
        let all = self.shared.registry.all();
        let damaged = all.values().filter_map(|handle| DamagedReplica::of(handle));
        let mut damaged: Vec<DamagedReplica> = damaged.collect();
        damaged.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        ScrubStatus {
            damaged,
            ..self.shared.scrubbing.status()
        }
    }

    pub fn metrics(&self) -> Arc<BrokerMetrics> {
        Arc::clone(&self.shared.metrics)
    }

    pub fn metrics_snapshot(&self) -> MetricsSnapshot {
        let shared = &self.shared;
        let image = shared.image.load();
        let mut snapshot = MetricsSnapshot {
            time: self.time(),
            counters: shared.metrics.values(),
            controller_client: shared.controller_client.stats(),
            holds_retention: self.retention_hold().is_some(),
            offline_partitions: image.offline_partitions(),
            fetch_purgatory_size: shared.registry.purgatory_size.load(Ordering::Relaxed),
            admission_bytes: shared.router.all().iter().map(|m| m.produce_bytes()).sum(),
            offline_log_directories: shared.config.unusable_dirs.len(),
            metadata_index: image.index,
            cleaner: shared.cleaner.gauges(),
            metadata_lag: shared.controller_client.metadata_lag(),
            fenced: !shared.controller_client.session().borrow().unfenced,
            ..MetricsSnapshot::default()
        };
        shared
            .disks()
            .iter()
            .for_each(|disk| disk.count_in(&mut snapshot));
        let hosted = shared.registry.all();
        let own = image.partitions_of(self.broker_id());
        snapshot.offline_replicas = own
            .filter(|(id, record)| {
                record.is_offline_on(self.broker_id()) && !hosted.contains_key(id)
            })
            .count();
        for handle in hosted.values() {
            let view = handle.view.load();
            snapshot.partition_count += 1;
            snapshot.log_bytes += view.size_bytes();
            snapshot.offline_replicas += usize::from(view.failed);
            let damage = view.reader.as_ref().and_then(LogReader::damage);
            snapshot.damaged_replicas += usize::from(damage.is_some());
            if view.role == ReplicaRole::Leader {
                let in_sync = view.isr.len();
                snapshot.leader_count += 1;
                let lag = view
                    .high_watermark
                    .since(view.last_stable_offset())
                    .unsigned_abs();
                snapshot.last_stable_offset_lag = snapshot.last_stable_offset_lag.max(lag);
                if let Some(record) = image.partition(handle.id) {
                    // Replicas being added by a reassignment do not make a partition
                    // under-replicated.
                    let assigned = record
                        .replicas()
                        .len()
                        .saturating_sub(record.adding_replicas().len());
                    snapshot.under_replicated_partitions += usize::from(in_sync < assigned);
                    snapshot.reassigning_partitions += usize::from(record.is_reassigning());
                }
                snapshot.under_min_isr_partitions += usize::from(in_sync < view.min_isr);
                snapshot.at_min_isr_partitions += usize::from(in_sync == view.min_isr);
            }
        }
        snapshot
    }
}
