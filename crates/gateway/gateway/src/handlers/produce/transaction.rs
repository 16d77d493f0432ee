//! Verifies the transactional batches of a Produce request with their coordinator (KIP-890).

use ottla_broker::ProduceEntry;
use ottla_coordinator_runtime::transactions::{Producer, TxnError};
use ottla_types::PartitionId;
use ottla_wire::ErrorCode;

use super::{
    Produce,
    entry::{Rejection, State},
};
use crate::{
    abandoned::Sender,
    context::RequestContext,
    telemetry::Risk,
    translate::{error_code, lookup},
};

/// The first Produce version whose partitions join the transaction implicitly.
const IMPLICIT_ADD_VERSION: i16 = 12;

fn is_transactional(entry: &ProduceEntry) -> bool {
    entry.header.attributes.is_transactional()
}

impl Produce {
    pub(super) fn transactional_batches(&self) -> impl Iterator<Item = &ProduceEntry> + Clone {
        self.entries.iter().filter_map(|entry| match &entry.state {
            State::Valid(batch, _) if is_transactional(batch) => Some(batch),
            _ => None,
        })
    }

    /// Attaches the verification result to each transactional batch, or rejects the batch.
    /// Afterwards the caller must drop the request if its connection is abandoned.
    pub(super) async fn verify_transaction(&mut self, cx: &RequestContext) {
        let Some(transactional_id) = &self.request.transactional_id else {
            return self.reject_all(ErrorCode::TransactionalIdAuthorizationFailed);
        };
        let (producer, partitions) = match self.transactional_writes() {
            Ok(writes) => writes,
            Err(error) => return self.reject_all(error_code::verification(error, cx.version())),
        };
        let add = cx.version() >= IMPLICIT_ADD_VERSION;
        if !add {
            cx.peer.client.note(Risk::TransactionVersion1);
        }
        let results = cx
            .transactions()
            .verify(transactional_id, producer, &partitions, add)
            .await;
        if !add && cx.is_stale(Sender::TransactionalRecords(producer)) {
            return;
        }
        let mut results = results.into_iter();
        for entry in &mut self.entries {
            if let State::Valid(batch, _) = &mut entry.state
                && is_transactional(batch)
                && let Some(result) = results.next()
            {
                match result {
                    Ok(condition) => batch.condition = condition,
                    Err(error) => {
                        let code = error_code::verification(error, cx.version());
                        entry.reject(
                            Rejection::new(code, error.to_string()),
                            error.is_retriable(),
                        );
                    }
                }
            }
        }
    }

    /// Returns the partitions of the transactional batches, which must all have the same producer.
    fn transactional_writes(&self) -> Result<(Producer, Vec<PartitionId>), TxnError> {
        let entries = self.transactional_batches();
        let mut producers = entries
            .clone()
            .map(|entry| (entry.header.producer_id, entry.header.producer_epoch));
        let (id, epoch) = producers
            .next()
            .filter(|first| producers.all(|other| other == *first))
            .ok_or(TxnError::InvalidProducerIdMapping)?;
        Ok((
            lookup::producer(id, epoch)?,
            entries.map(|entry| entry.id).collect(),
        ))
    }

    fn reject_all(&mut self, code: ErrorCode) {
        for entry in &mut self.entries {
            entry.reject(code.into(), false);
        }
    }
}
