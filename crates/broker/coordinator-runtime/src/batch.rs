//! Packs the records of many writes into as few record batches as possible (group commit).

use tracing::error;

use ottla_broker::{Acks, AppendCondition, ProduceEntry, ProduceError};
use ottla_coordinator::{CoordinatorError, PersistToken};
use ottla_mutants::{Mutant, active};
use ottla_records::{BATCH_OVERHEAD, BatchBuilder, BatchHeader};
use ottla_types::{LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, WallClockMs};

use crate::machine::{Entry, StateMachine};

/// Upper bound on the framing that a record adds to its key and value in a batch.
const RECORD_OVERHEAD_BYTES: usize = 32;
/// The base sequence of a batch that the log must not deduplicate.
const NO_SEQUENCE: i32 = -1;

/// The transaction in which a call's records are appended.
#[derive(Clone, Copy, Debug)]
pub struct WriteTransaction {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// The result of verifying the partition with the transaction coordinator.
    pub check: AppendCondition,
}

pub(crate) struct Batch<R> {
    pub(crate) encoded: ProduceEntry,
    /// One entry per offset of the batch. The state machine applies them once the batch is
    /// committed.
    pub(crate) entries: Vec<Entry<R>>,
    /// The writes with records in this batch, in order. A write may span consecutive batches.
    pub(crate) tokens: Vec<PersistToken>,
}

/// Builds the batches that one partition appends in one step of the runtime, in log order.
pub(crate) struct Batcher<S: StateMachine> {
    id: PartitionId,
    leader_epoch: LeaderEpoch,
    bytes_max: usize,
    wall: WallClockMs,
    transaction: Option<WriteTransaction>,
    builder: BatchBuilder,
    entries: Vec<Entry<S::Record>>,
    tokens: Vec<PersistToken>,
    closed: Vec<Batch<S::Record>>,
}

impl<S: StateMachine> Batcher<S> {
    pub(crate) fn new(
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        bytes_max: usize,
        wall: WallClockMs,
        transaction: Option<WriteTransaction>,
    ) -> Batcher<S> {
        Batcher {
            id,
            leader_epoch,
            bytes_max,
            wall,
            transaction,
            builder: BatchBuilder::new(wall.0),
            entries: Vec::new(),
            tokens: Vec::new(),
            closed: Vec::new(),
        }
    }

    /// Adds all records of a write, or none if any record is too large for a batch.
    pub(crate) fn add(
        &mut self,
        token: PersistToken,
        records: Vec<S::Record>,
    ) -> Result<(), CoordinatorError> {
        let mut encoded = Vec::with_capacity(records.len());
        for record in records {
            let (key, value) = S::encode(&record).ok_or(CoordinatorError::RecordTooLarge)?;
            let size =
                key.len() + value.as_ref().map_or(0, bytes::Bytes::len) + RECORD_OVERHEAD_BYTES;
            if size + BATCH_OVERHEAD > self.bytes_max {
                return Err(CoordinatorError::RecordTooLarge);
            }
            encoded.push((record, key, value, size));
        }
        for (record, key, value, size) in encoded {
            if self.builder.size_bytes() + size > self.bytes_max {
                self.close_batch();
            }
            self.builder
                .push(self.wall.0, Some(&key), value.as_deref(), &[]);
            self.entries.push(match self.transaction {
                Some(transaction) => Entry::Transactional(transaction.producer_id, record),
                None => Entry::Record(record),
            });
            if self.tokens.last() != Some(&token) {
                self.tokens.push(token);
            }
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Vec<Batch<S::Record>> {
        self.close_batch();
        self.closed
    }

    fn close_batch(&mut self) {
        if self.entries.is_empty() {
            return;
        }
        let mut builder = std::mem::replace(&mut self.builder, BatchBuilder::new(self.wall.0));
        if let Some(transaction) = self.transaction {
            builder = builder
                .producer(
                    transaction.producer_id,
                    transaction.producer_epoch,
                    NO_SEQUENCE,
                )
                .transactional();
        }
        let batch = builder.build();
        let header = BatchHeader::parse(&batch).expect("a batch that was just built has a header");
        self.closed.push(Batch {
            encoded: ProduceEntry {
                id: self.id,
                batch,
                header,
                condition: self.transaction.map_or(
                    AppendCondition::CoordinatorState(self.leader_epoch),
                    |transaction| transaction.check,
                ),
            },
            entries: std::mem::take(&mut self.entries),
            tokens: std::mem::take(&mut self.tokens),
        });
    }
}

/// Returns `acks=all` for the coordinator's writes, so that callers get a response only after
/// replication (guarantee `committed-offsets-survive`).
pub(crate) fn acks() -> Acks {
    if active(Mutant::CommitBeforeReplication) {
        Acks::None
    } else {
        Acks::All
    }
}

/// Maps a failed append to the error that the coordinator's client receives.
pub(crate) fn write_error(error: &ProduceError) -> CoordinatorError {
    match error {
        // The leadership has moved or is about to, so the client must rediscover its coordinator.
        ProduceError::NotServed(_)
        | ProduceError::DeletedAfterAppend
        | ProduceError::OutcomeUnknown
        | ProduceError::Storage
        | ProduceError::ShuttingDown => CoordinatorError::NotCoordinator,
        // Transient failures that the client should retry.
        ProduceError::NotEnoughReplicas { .. }
        | ProduceError::NotEnoughReplicasAfterAppend
        | ProduceError::TimedOut
        | ProduceError::NoSpace
        | ProduceError::Throttled => CoordinatorError::NotAvailable,
        ProduceError::BatchTooLargeForSegment => CoordinatorError::RecordTooLarge,
        ProduceError::InvalidProducerEpoch => CoordinatorError::ProducerFenced,
        ProduceError::InvalidTxnState => CoordinatorError::TransactionEnded,
        // Unexpected for a well-formed batch without sequence numbers.
        ProduceError::OutOfOrderSequence
        | ProduceError::ProducerForgotten
        | ProduceError::EarlierBatchRejected
        | ProduceError::CoordinatorFenced
        | ProduceError::ReadOnly
        | ProduceError::UnexpectedOffset
        | ProduceError::Corrupt => {
            error!(%error, "append to internal topic rejected");
            CoordinatorError::NotAvailable
        }
    }
}
