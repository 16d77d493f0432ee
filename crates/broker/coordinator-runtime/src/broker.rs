//! The broker operations that the tokio driver uses, as a trait so that tests can inject failures.

use std::{path::PathBuf, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use tokio::{sync::watch, time::Instant};

use ottla_broker::{
    Acks, BrokerHandle, ControllerError, FetchRequest, FetchResult, ProduceEntry, ProduceError,
    Produced, ReplicaStatus,
};
use ottla_metadata::{Command, Image, Outcome};
use ottla_tasks::Supervisor;
use ottla_types::{BrokerId, ClusterTime, LeaderEpoch, PartitionId};

/// What a coordinator needs from the broker that hosts it: metadata, the local replicas and the controller.
pub trait BrokerAccess: Send + Sync + 'static {
    /// Returns the broker's `node.id`.
    fn broker_id(&self) -> BrokerId;

    /// Returns the supervisor of the node's background tasks.
    fn supervisor(&self) -> Supervisor;

    /// Returns the time according to the cluster's clock (P-35).
    fn time(&self) -> ClusterTime;

    fn image(&self) -> Arc<Image>;

    /// Returns whether nothing may expire, because the cluster was restored and not yet released.
    fn holds_retention(&self) -> bool {
        false
    }

    /// Returns a channel that receives the index of each new metadata image.
    fn image_changes(&self) -> watch::Receiver<u64>;

    fn replica_status(&self, id: PartitionId) -> Option<ReplicaStatus>;

    /// Returns a local replica's directory, or `None` if the replica is gone or its disk failed.
    fn partition_dir(&self, id: PartitionId) -> Option<PathBuf>;

    /// Enqueues a batch before returning, so batches are appended in call order. The future waits
    /// for the acks until the deadline.
    fn produce(
        &self,
        entry: ProduceEntry,
        acks: Acks,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Produced, ProduceError>>;

    /// Reads local replicas up to their high watermarks, waiting for data until the deadline.
    fn fetch(&self, request: FetchRequest) -> BoxFuture<'static, Vec<FetchResult>>;

    /// Returns true if this broker led the partition in this epoch at some instant after the call
    /// (C-12). Returns false if it did not, or if that is still unknown at the deadline.
    fn confirm_leadership(
        &self,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        deadline: Instant,
    ) -> BoxFuture<'static, bool>;

    /// Sends a command to the active controller and returns its metadata index and outcome.
    fn execute(
        &self,
        command: Command,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<(u64, Outcome), ControllerError>>;

    /// Waits until the metadata image reaches `index`. Returns false at the deadline.
    fn wait_for_image(&self, index: u64, deadline: Instant) -> BoxFuture<'static, bool>;
}

impl BrokerAccess for BrokerHandle {
    fn holds_retention(&self) -> bool {
        BrokerHandle::holds_retention(self)
    }

    fn broker_id(&self) -> BrokerId {
        BrokerHandle::broker_id(self)
    }

    fn supervisor(&self) -> Supervisor {
        BrokerHandle::supervisor(self).clone()
    }

    fn time(&self) -> ClusterTime {
        BrokerHandle::time(self)
    }

    fn image(&self) -> Arc<Image> {
        BrokerHandle::image(self)
    }

    fn image_changes(&self) -> watch::Receiver<u64> {
        BrokerHandle::image_changes(self)
    }

    fn replica_status(&self, id: PartitionId) -> Option<ReplicaStatus> {
        BrokerHandle::replica_status(self, id)
    }

    fn partition_dir(&self, id: PartitionId) -> Option<PathBuf> {
        BrokerHandle::partition_dir(self, id)
    }

    fn produce(
        &self,
        entry: ProduceEntry,
        acks: Acks,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Produced, ProduceError>> {
        BrokerHandle::produce(self, vec![entry], acks, deadline)
            .map(|mut results| results.pop().unwrap_or(Err(ProduceError::TimedOut)))
            .boxed()
    }

    fn fetch(&self, request: FetchRequest) -> BoxFuture<'static, Vec<FetchResult>> {
        let broker = self.clone();
        async move { BrokerHandle::fetch(&broker, request).await }.boxed()
    }

    fn confirm_leadership(
        &self,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        deadline: Instant,
    ) -> BoxFuture<'static, bool> {
        let broker = self.clone();
        async move { BrokerHandle::confirm_leadership(&broker, id, leader_epoch, deadline).await }
            .boxed()
    }

    fn execute(
        &self,
        command: Command,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<(u64, Outcome), ControllerError>> {
        let broker = self.clone();
        async move { BrokerHandle::execute(&broker, command, deadline).await }.boxed()
    }

    fn wait_for_image(&self, index: u64, deadline: Instant) -> BoxFuture<'static, bool> {
        let broker = self.clone();
        async move { BrokerHandle::wait_for_image(&broker, index, deadline).await }.boxed()
    }
}
