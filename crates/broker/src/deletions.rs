//! Deleting the old end of a log, and looking at its producers: what is asked of its shard.

use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use ottla_storage::ActiveProducer;
use ottla_types::{Offset, PartitionId};

use crate::{
    api::{DeleteRecordsError, DescribeProducersError},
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
        if !self.shared.registry.contains(id) {
            return Err(self.not_hosted(id).into());
        }
        let (reply, answer) = oneshot::channel();
        let input = DeleteRecordsInput { id, before, reply };
        self.shared.router.of(id).post(Input::DeleteRecords(input));
        match timeout_at(deadline, answer).await {
            Ok(Ok(answer)) => answer.map_err(|error| self.unless_removed(id, error)),
            // A shard that has ended, or that has no such partition any more.
            Ok(Err(_)) => Err(self.not_hosted(id).into()),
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
        if !self.shared.registry.contains(id) {
            return Err(self.not_hosted(id).into());
        }
        let (reply, answer) = oneshot::channel();
        self.shared
            .router
            .of(id)
            .post(Input::DescribeProducers { id, reply });
        let known = answer.await.map_err(|_| self.not_hosted(id))?;
        known.ok_or(DescribeProducersError::Storage)
    }
}
