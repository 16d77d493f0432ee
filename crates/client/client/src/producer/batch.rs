//! A producer batch: its records, their delivery futures and its sequence number.
//!
//! A batch starts as one part. It gets more by being merged with the batches that wait behind it,
//! and falls back into them if a broker refuses it.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use ottla_records::{BATCH_OVERHEAD, BatchBuilder, Codec};
use ottla_types::{ProducerEpoch, ProducerId};
use ottla_wire::StrBytes;

use super::delivery::{Acknowledgement, Delivery, Promise};
use super::record::{DeliveryError, ProducerRecord};
use crate::metadata::TopicPartition;

/// A producer id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
}

/// State shared by the batches of one transaction.
pub(super) struct Transaction {
    /// The transactional id.
    pub(super) id: StrBytes,
    pub(super) identity: Identity,
    pub(super) produce_version_max: i16,
    /// The first delivery error. Once it is set, the transaction cannot commit.
    pub(super) failure: OnceLock<DeliveryError>,
}

/// A batch's position in its partition's send order. The first field counts batches as they are
/// first sent. If the batch was split, the second field is the index of its first record in the
/// original.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Order(pub(super) u64, pub(super) usize);

/// Records that were queued as one batch.
struct Part {
    records: BatchBuilder,
    /// The records' estimated size, with a batch header.
    size_bytes: usize,
    promise: Promise,
    permit: Option<OwnedSemaphorePermit>,
}

pub(super) struct Batch {
    pub(super) partition: TopicPartition,
    /// An increasing id that flushes wait on. Merging and splitting keep the lowest one.
    pub(super) id: u64,
    pub(super) created: Instant,
    /// The start of the latest attempt.
    pub(super) sent_at: Instant,
    pub(super) deadline: Instant,
    pub(super) order: Option<Order>,
    /// The producer id, epoch and base sequence, assigned when the batch is first sent.
    pub(super) stamp: Option<(Identity, i32)>,
    pub(super) may_have_happened: bool,
    pub(super) last_error: Option<String>,
    pub(super) is_expired: bool,
    pub(super) transaction: Option<Arc<Transaction>>,
    parts: Vec<Part>,
    encoded: Option<Bytes>,
}

impl Batch {
    pub(super) fn new(
        partition: TopicPartition,
        id: u64,
        created: Instant,
        deadline: Instant,
    ) -> Batch {
        Batch {
            partition,
            id,
            created,
            sent_at: created,
            deadline,
            order: None,
            stamp: None,
            may_have_happened: false,
            last_error: None,
            is_expired: false,
            transaction: None,
            parts: Vec::new(),
            encoded: None,
        }
    }

    /// Appends a record, for which `permit` holds the buffer space. For the first record, memory is
    /// allocated for a batch of `expected_bytes`.
    pub(super) fn push(
        &mut self,
        record: &ProducerRecord,
        timestamp: i64,
        permit: OwnedSemaphorePermit,
        expected_bytes: usize,
    ) -> Delivery {
        let record_bytes = permit.num_permits();
        if self.parts.is_empty() {
            let capacity = expected_bytes.max(BATCH_OVERHEAD + record_bytes);
            self.parts.push(Part {
                records: BatchBuilder::with_capacity(timestamp, capacity),
                size_bytes: BATCH_OVERHEAD,
                promise: Promise::new(self.partition.clone()),
                permit: None,
            });
        }
        let part = self.parts.last_mut().expect("a part was just added");
        let headers = record.headers.iter();
        let headers = Vec::from_iter(headers.map(|(key, value)| (key.as_str(), value.as_deref())));
        let key = record.key.as_deref();
        // Producer batches are far below the builder's size limit.
        part.records
            .push(timestamp, key, record.value.as_deref(), &headers);
        part.size_bytes += record_bytes;
        match &mut part.permit {
            Some(held) => held.merge(permit),
            None => part.permit = Some(permit),
        }
        part.promise.push(timestamp)
    }

    /// Appends the records of the next batch. Neither may have been sent.
    pub(super) fn merge(&mut self, next: Batch) {
        self.parts.extend(next.parts);
    }

    pub(super) fn is_merged(&self) -> bool {
        self.parts.len() > 1
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.parts.iter().map(|part| part.size_bytes).sum()
    }

    pub(super) fn record_count(&self) -> usize {
        self.parts.iter().map(Part::record_count).sum()
    }

    /// Returns the sequence number after this batch, given its `base` sequence.
    pub(super) fn sequence_after(&self, base: i32) -> i32 {
        /// Sequence numbers wrap from `i32::MAX` to 0.
        const SEQUENCES: i64 = 1 << 31;
        let count = i64::try_from(self.record_count()).unwrap_or(0);
        i32::try_from((i64::from(base) + count) % SEQUENCES).unwrap_or(0)
    }

    /// Sets the producer id, epoch and base sequence, and discards the cached encoding.
    pub(super) fn restamp(&mut self, stamp: Option<(Identity, i32)>) {
        self.stamp = stamp;
        self.encoded = None;
    }

    /// Returns the encoded batch, cached so that retries send identical bytes.
    pub(super) fn encoded(&mut self, codec: Codec) -> Bytes {
        if let Some(encoded) = &self.encoded {
            return encoded.clone();
        }
        let first = self.parts.first();
        let base = first.and_then(|part| part.records.first_timestamp());
        let builder = BatchBuilder::with_capacity(base.unwrap_or(0), self.size_bytes());
        let mut builder = builder.codec(codec);
        if let Some((identity, sequence)) = self.stamp {
            builder = builder.producer(identity.id, identity.epoch, sequence);
        }
        if self.transaction.is_some() {
            builder = builder.transactional();
        }
        for part in &self.parts {
            builder.copy_from(&part.records, 0..part.record_count());
        }
        let encoded = builder.build().freeze();
        self.encoded = Some(encoded.clone());
        encoded
    }

    /// Completes each record's delivery future with its offset and timestamp.
    pub(super) fn succeed(
        &mut self,
        base_offset: Option<i64>,
        log_append_time: Option<i64>,
        now: Instant,
    ) {
        let mut written = Acknowledgement {
            base_offset,
            log_append_time,
            at: now,
        };
        for part in &mut self.parts {
            part.settle(Ok(written));
            let count = part.records.record_count().into();
            written.base_offset = written.base_offset.map(|base| base.saturating_add(count));
        }
    }

    /// Completes each record's delivery future with `error`.
    pub(super) fn fail(&mut self, error: &DeliveryError) {
        if let Some(transaction) = &self.transaction {
            transaction.failure.get_or_init(|| error.clone());
        }
        for part in &mut self.parts {
            part.settle(Err(error.clone()));
        }
    }

    /// Fails the batch with a delivery timeout. An in-flight batch is reported as possibly written.
    pub(super) fn expire(&mut self, is_in_flight: bool) {
        self.is_expired = true;
        let error = DeliveryError::TimedOut {
            last_error: self.last_error.clone(),
            may_have_happened: self.may_have_happened || is_in_flight,
        };
        self.fail(&error);
    }

    /// Splits a merged batch into its parts, and any other in half. Each record keeps its sequence
    /// number. The batch must have at least two records.
    pub(super) fn split(mut self) -> Vec<Batch> {
        let mut parts = std::mem::take(&mut self.parts);
        if let [only] = &mut parts[..] {
            let second = only.split_off_half();
            parts.push(second);
        }
        let batches = parts.into_iter().map(|part| {
            let count = part.record_count();
            let batch = Batch {
                partition: self.partition.clone(),
                last_error: self.last_error.clone(),
                transaction: self.transaction.clone(),
                parts: vec![part],
                encoded: None,
                ..self
            };
            self.order = self
                .order
                .map(|Order(sent, index)| Order(sent, index + count));
            self.stamp = self
                .stamp
                .map(|(identity, base)| (identity, batch.sequence_after(base)));
            batch
        });
        batches.collect()
    }
}

impl Part {
    fn record_count(&self) -> usize {
        usize::try_from(self.records.record_count()).unwrap_or(0)
    }

    fn settle(&mut self, result: Result<Acknowledgement, DeliveryError>) {
        self.promise.settle(result);
        self.permit = None;
    }

    /// Returns the second half of the records. It is the last to complete, so it takes the permit.
    fn split_off_half(&mut self) -> Part {
        let count = self.record_count();
        let [first, second] = [0..count / 2, count / 2..count].map(|indexes| {
            let mut half = BatchBuilder::new(self.records.first_timestamp().unwrap_or(0));
            half.copy_from(&self.records, indexes);
            half
        });
        self.size_bytes = first.size_bytes();
        self.records = first;
        Part {
            size_bytes: second.size_bytes(),
            records: second,
            promise: self.promise.split_off(count / 2),
            permit: self.permit.take(),
        }
    }
}
