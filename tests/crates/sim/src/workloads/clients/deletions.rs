//! Simulated DeleteRecords requests.

use ottla_broker::DeleteRecordsError;
use ottla_types::{Offset, PartitionId};

use super::BROKER_TIMEOUT;
use crate::{state::clients::PendingRequest, world::World};

impl World {
    /// Sends the leader a DeleteRecords request for a random prefix of the committed records.
    pub(crate) fn delete_records(&mut self, id: PartitionId) {
        self.refresh(id);
        let Some(node) = self.known(id).leader else {
            return;
        };
        if !self.accepts_clients(node) || self.nodes[node].paused {
            return;
        }
        let start = self.clients.promises.deleted(id);
        let end = self.checks.committed.end(id);
        let Ok(available) = u64::try_from(end - start) else {
            return;
        };
        let before = start + i64::try_from(self.rng.below(available / 2 + 1)).unwrap_or(0);
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let broker = broker.handle();
        let deadline = self.nodes[node].deadline(BROKER_TIMEOUT);
        let offset = Some(Offset::saturating(before));
        let pending = Box::pin(async move { broker.delete_records(id, offset, deadline).await });
        self.clients.promises.deleting(id, before);
        self.trace.line(self.now, || {
            format!("delete records of {id} before {before}")
        });
        self.nodes[node]
            .requests
            .push(PendingRequest::Delete { id, pending });
        self.pump_soon(node);
    }

    pub(crate) fn on_deletion_response(
        &mut self,
        id: PartitionId,
        response: Result<Offset, DeleteRecordsError>,
    ) {
        self.trace
            .line(self.now, || format!("delete records of {id}: {response:?}"));
        if let Ok(low_watermark) = response {
            let promises = &mut self.clients.promises;
            promises.deletion_acknowledged(id, low_watermark.get());
            self.trace.reach("records were deleted");
        }
    }
}
