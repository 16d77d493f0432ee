//! Verifies the transactional batches of a Produce request with their coordinator (KIP-890).
//!
//! The connection reads no further request meanwhile, so later batches cannot overtake these.

use ottla_broker::{AppendCondition, ProduceEntry};
use ottla_coordinator_runtime::transactions::{Producer, TxnError};
use ottla_translate::{error_code, lookup};
use ottla_types::PartitionId;
use ottla_wire::ErrorCode;

use super::{Rejection, ValidatedRequest};
use crate::context::RequestContext;

/// The first Produce version whose partitions join the transaction implicitly.
const IMPLICIT_ADD_VERSION: i16 = 12;

fn is_transactional(entry: &ProduceEntry) -> bool {
    entry.header.attributes.is_transactional()
}

impl ValidatedRequest {
    pub(super) fn has_transactional_batches(&self) -> bool {
        self.entries.iter().any(is_transactional)
    }

    /// Attaches the verification result to each transactional batch, or rejects the batch.
    pub(super) async fn verify_transaction(&mut self, cx: &RequestContext) {
        let Some(transactional_id) = &self.transactional_id else {
            return self.reject_all(ErrorCode::TransactionalIdAuthorizationFailed);
        };
        let (producer, partitions) = match self.transactional_writes() {
            Ok(writes) => writes,
            Err(error) => return self.reject_all(error_code::verification(error, cx.version())),
        };
        let add = cx.version() >= IMPLICIT_ADD_VERSION;
        let results = cx
            .transactions()
            .verify(transactional_id, producer, &partitions, add)
            .await;
        self.apply(results, cx.version());
    }

    /// Returns the partitions of the transactional batches, which must all have the same producer.
    fn transactional_writes(&self) -> Result<(Producer, Vec<PartitionId>), TxnError> {
        let entries = self.entries.iter().filter(|entry| is_transactional(entry));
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

    fn apply(&mut self, results: Vec<Result<AppendCondition, TxnError>>, version: i16) {
        let mut results = results.into_iter();
        let accepted = self.slots.iter_mut().filter(|(_, _, state)| state.is_ok());
        for ((_, _, state), entry) in accepted.zip(std::mem::take(&mut self.entries)) {
            match is_transactional(&entry).then(|| results.next()).flatten() {
                None => self.entries.push(entry),
                Some(Ok(condition)) => self.entries.push(ProduceEntry { condition, ..entry }),
                Some(Err(error)) => {
                    if error.is_retriable() {
                        self.retriable.push((entry.id, entry.header));
                    }
                    *state = Err(Rejection {
                        message: Some(error.to_string()),
                        ..error_code::verification(error, version).into()
                    });
                }
            }
        }
    }

    fn reject_all(&mut self, code: ErrorCode) {
        self.entries.clear();
        for (_, _, state) in &mut self.slots {
            *state = Err(code.into());
        }
    }
}
