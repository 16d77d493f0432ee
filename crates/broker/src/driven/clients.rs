//! What clients ask of a driven broker.

use std::sync::Arc;

use tokio::sync::oneshot;

use ottla_types::{Offset, PartitionId};

use crate::{
    api::{
        Acks, DeleteRecordsError, FetchError, FetchPartition, FetchRequest, FetchedPartition,
        Isolation, NotServed, ProduceEntry, ProduceError, Produced, Reader,
    },
    completion::Completion,
    fetch::fetch_at_once,
    mailbox::{Confirmation, DeleteRecordsInput, Input},
};

use super::DrivenBroker;

/// A produce whose answer may not be there yet. Dropping it stops only the waiting.
pub struct PendingProduce(pub(super) Arc<Completion>);

impl PendingProduce {
    /// One answer per entry, once all are there.
    #[must_use]
    pub fn take(&self) -> Option<Vec<Result<Produced, ProduceError>>> {
        self.0.take_if_done()
    }
}

impl Drop for PendingProduce {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

/// A deletion of records whose answer may not be there yet.
pub struct PendingDeletion(oneshot::Receiver<Result<Offset, DeleteRecordsError>>);

impl PendingDeletion {
    /// The low watermark, once all live replicas have it on disk.
    #[must_use]
    pub fn take(&mut self) -> Option<Result<Offset, DeleteRecordsError>> {
        match self.0.try_recv() {
            Ok(answer) => Some(answer),
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => {
                Some(Err(NotServed::NotLeader(None).into()))
            }
        }
    }
}

/// A question whether this broker leads.
pub struct PendingConfirmation(pub(super) oneshot::Receiver<Confirmation>);

impl PendingConfirmation {
    /// Whether it did at some instant after the question; `Some(None)` if only the controllers
    /// know.
    #[must_use]
    pub fn take(&mut self) -> Option<Option<bool>> {
        match self.0.try_recv() {
            Ok(Confirmation::Leads) => Some(Some(true)),
            Ok(Confirmation::AskController) => Some(None),
            Ok(Confirmation::NotLeader) | Err(oneshot::error::TryRecvError::Closed) => {
                Some(Some(false))
            }
            Err(oneshot::error::TryRecvError::Empty) => None,
        }
    }
}

impl DrivenBroker {
    /// As [`crate::BrokerHandle::produce`].
    #[must_use]
    pub fn produce(&self, entries: Vec<ProduceEntry>, acks: Acks) -> PendingProduce {
        self.handle().produce(entries, acks)
    }

    /// As [`crate::BrokerHandle::fetch`] of one partition by a consumer, without waiting for more;
    /// what is found is in memory.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub fn fetch(&self, partition: &FetchPartition) -> Result<FetchedPartition, FetchError> {
        let request = FetchRequest {
            partitions: Vec::new(),
            max_bytes: partition.max_bytes,
            min_bytes: 0,
            deadline: tokio::time::Instant::now(),
            isolation: Isolation::ReadUncommitted,
            reader: Reader::Consumer { rack: None },
        };
        fetch_at_once(&self.registry, &self.image.load(), &request, partition)
    }

    /// As [`crate::BrokerHandle::delete_records`].
    #[must_use]
    pub fn delete_records(&self, id: PartitionId, before: Option<Offset>) -> PendingDeletion {
        let (reply, answer) = oneshot::channel();
        let input = DeleteRecordsInput { id, before, reply };
        self.router.of(id).post(Input::DeleteRecords(input));
        PendingDeletion(answer)
    }

    /// Asks the in-sync replicas whether this broker leads in its present epoch; `None` if it does
    /// not believe so itself.
    #[must_use]
    pub fn confirm(&self, id: PartitionId) -> Option<PendingConfirmation> {
        let view = self.registry.get(id)?.view.load_full();
        if view.role != crate::ReplicaRole::Leader {
            return None;
        }
        Some(self.handle().confirm(id, view.leader_epoch))
    }

    /// The end that ListOffsets would tell once [`DrivenBroker::confirm`] has said yes; `None`
    /// while what is known as committed may be less than clients were told before (P-42).
    #[must_use]
    pub fn latest_offset(&self, id: PartitionId) -> Option<Offset> {
        let view = self.registry.get(id)?.view.load_full();
        let start = view.epoch_start_offset?;
        (view.high_watermark >= start).then_some(view.high_watermark)
    }
}
