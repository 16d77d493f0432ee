//! Access to the local replicas of a driven broker, for the coordinators that run on top of it.

use std::{path::PathBuf, sync::Arc};

use tokio::sync::oneshot;

use ottla_link::MetadataCache;
use ottla_metadata::Image;
use ottla_storage::Files;
use ottla_types::{BrokerId, LeaderEpoch, MonotonicMs, PartitionId, WallClockMs};

use crate::{
    admission::Admission,
    api::{Acks, FetchAnswer, FetchRequest, ProduceEntry, ReplicaStatus},
    clock::Clock,
    config::BrokerConfig,
    fetch::{fetch_at_once, has_answer},
    mailbox::{Input, Router},
    metrics::BrokerMetrics,
    view::PartitionRegistry,
    worker_pool::WorkerPool,
};

use super::{DrivenBroker, PendingConfirmation, PendingProduce};

/// The non-blocking counterpart of [`crate::BrokerHandle`] for a driven broker.
#[derive(Clone)]
pub struct DrivenHandle {
    config: Arc<BrokerConfig>,
    clock: Clock,
    registry: Arc<PartitionRegistry>,
    image: MetadataCache,
    router: Arc<Router>,
    io_pool: Arc<WorkerPool>,
    metrics: Arc<BrokerMetrics>,
}

impl DrivenBroker {
    /// Returns a handle to this broker's replicas.
    #[must_use]
    pub fn handle(&self) -> DrivenHandle {
        DrivenHandle {
            config: Arc::clone(&self.config),
            clock: self.clock.clone(),
            registry: Arc::clone(&self.registry),
            image: self.image.clone(),
            router: Arc::clone(&self.router),
            io_pool: Arc::clone(&self.disk.io_pool),
            metrics: Arc::clone(&self.metrics),
        }
    }
}

impl DrivenHandle {
    /// Returns the broker's `node.id`.
    #[must_use]
    pub fn broker_id(&self) -> BrokerId {
        self.config.broker_id
    }

    /// Returns the broker's monotonic and wall-clock time.
    #[must_use]
    pub fn now(&self) -> (MonotonicMs, WallClockMs) {
        (self.clock.now(), self.clock.wall())
    }

    /// Returns the broker's current metadata image.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Returns the last published state of a local replica.
    #[must_use]
    pub fn replica_status(&self, id: PartitionId) -> Option<ReplicaStatus> {
        Some(self.registry.get(id)?.view.load().status())
    }

    /// Returns the directory of a local replica, like [`crate::BrokerHandle::partition_dir`].
    #[must_use]
    pub fn partition_dir(&self, id: PartitionId) -> Option<PathBuf> {
        self.registry.get(id)?.dir(&self.config.log_dir)
    }

    /// Enqueues batches for appending, like [`crate::BrokerHandle::produce`].
    #[must_use]
    pub fn produce(&self, entries: Vec<ProduceEntry>, acks: Acks) -> PendingProduce {
        let admission = Admission {
            broker_id: self.config.broker_id,
            closing: false,
            registry: &self.registry,
            image: &self.image,
            router: &self.router,
            metrics: &self.metrics,
        };
        PendingProduce(admission.admit(entries, acks))
    }

    /// Returns whether a fetch would return records or an error without waiting.
    #[must_use]
    pub fn is_fetch_ready(&self, request: &FetchRequest) -> bool {
        has_answer(&self.registry, request)
    }

    /// Reads the requested partitions into memory on the calling thread.
    #[must_use]
    pub fn fetch(&self, request: &FetchRequest) -> Vec<FetchAnswer> {
        let image = self.image.load();
        let responses = request.partitions.iter().map(|partition| FetchAnswer {
            id: partition.id,
            result: fetch_at_once(&self.registry, &image, request, partition),
        });
        responses.collect()
    }

    /// Checks with the in-sync replicas that this broker still leads in `leader_epoch`.
    #[must_use]
    pub fn confirm(&self, id: PartitionId, leader_epoch: LeaderEpoch) -> PendingConfirmation {
        let (reply, response) = oneshot::channel();
        self.router.of(id).post(Input::Confirm {
            id,
            leader_epoch,
            reply,
        });
        PendingConfirmation(response)
    }

    /// Returns the broker's file system.
    #[must_use]
    pub fn files(&self) -> &dyn Files {
        self.config.files.as_ref()
    }

    /// Queues a job on the broker's I/O pool.
    pub fn submit_io(&self, job: impl FnOnce() + Send + 'static) {
        self.io_pool.submit(job);
    }
}
