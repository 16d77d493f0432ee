//! Deleting the old end of a log, and looking at its producers: what is asked of its shard.

use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use ottla_storage::ActiveProducer;
use ottla_types::{Offset, PartitionId};

use crate::{
    api::{DeleteRecordsError, DescribeProducersError, LeaderHint},
    handle::BrokerHandle,
    mailbox::{DeleteRecordsInput, Input},
};

impl BrokerHandle {
    /// Deletes all records of a partition led here below `before`, or below the high watermark if
    /// that is `None`, and tells the low watermark: the least log start of the live replicas,
    /// which no crash of theirs takes back.
    ///
    /// # Errors
    /// See [`DeleteRecordsError`].
    pub async fn delete_records(
        &self,
        id: PartitionId,
        before: Option<Offset>,
        deadline: Instant,
    ) -> Result<Offset, DeleteRecordsError> {
        let not_here = || match self.leader_of(id) {
            Some(leader) => DeleteRecordsError::NotLeader { leader },
            None => DeleteRecordsError::UnknownPartition,
        };
        if !self.shared.registry.contains(id) {
            return Err(not_here());
        }
        let (reply, answer) = oneshot::channel();
        let input = DeleteRecordsInput { id, before, reply };
        self.shared.router.of(id).post(Input::DeleteRecords(input));
        match timeout_at(deadline, answer).await {
            Ok(Ok(Err(_))) if !self.is_assigned(id) => Err(not_here()),
            Ok(Ok(answer)) => answer,
            // A shard that has ended, or that has no such partition any more.
            Ok(Err(_)) => Err(not_here()),
            Err(_) => Err(DeleteRecordsError::TimedOut),
        }
    }

    /// The idempotent producers that a partition's replica here knows, by id.
    ///
    /// # Errors
    /// See [`DescribeProducersError`].
    pub async fn describe_producers(
        &self,
        id: PartitionId,
    ) -> Result<Vec<ActiveProducer>, DescribeProducersError> {
        let not_here = || match self.leader_of(id) {
            Some(_) => DescribeProducersError::NotHosted,
            None => DescribeProducersError::UnknownPartition,
        };
        if !self.shared.registry.contains(id) {
            return Err(not_here());
        }
        let (reply, answer) = oneshot::channel();
        self.shared
            .router
            .of(id)
            .post(Input::DescribeProducers { id, reply });
        let known = answer.await.map_err(|_| not_here())?;
        known.ok_or(DescribeProducersError::Storage)
    }

    /// Whether the metadata still assigns a replica of the partition to this broker.
    pub(crate) fn is_assigned(&self, id: PartitionId) -> bool {
        let image = self.shared.image.load();
        image
            .partition(id)
            .is_some_and(|record| record.replicas.contains(&self.broker_id()))
    }

    /// Who leads a partition by the metadata here; `None` if there is no such partition.
    pub(crate) fn leader_of(&self, id: PartitionId) -> Option<LeaderHint> {
        let image = self.shared.image.load();
        let record = image.partition(id)?;
        Some(record.leader.map(|leader| (leader, record.leader_epoch)))
    }
}
