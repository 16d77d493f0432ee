//! A producer batch: its records, their delivery futures and its sequence number.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::Instant,
};

use ottla_records::{BatchBuilder, Codec};
use ottla_types::{ProducerEpoch, ProducerId};
use ottla_wire::StrBytes;

use super::record::{DeliveryError, ProducerRecord, RecordMetadata};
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

struct Entry {
    record: ProducerRecord,
    timestamp: i64,
    waiter: Option<oneshot::Sender<Result<RecordMetadata, DeliveryError>>>,
}

pub(super) struct Batch {
    pub(super) partition: TopicPartition,
    /// An increasing id that flushes wait on. The halves of a split batch share it.
    pub(super) id: u64,
    pub(super) created: Instant,
    pub(super) deadline: Instant,
    pub(super) order: Option<Order>,
    /// The producer id, epoch and base sequence, assigned when the batch is first sent.
    pub(super) stamp: Option<(Identity, i32)>,
    pub(super) may_have_happened: bool,
    pub(super) last_error: Option<String>,
    pub(super) is_expired: bool,
    pub(super) transaction: Option<Arc<Transaction>>,
    size_bytes: usize,
    entries: Vec<Entry>,
    encoded: Option<Bytes>,
    permit: Option<OwnedSemaphorePermit>,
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
            deadline,
            order: None,
            stamp: None,
            may_have_happened: false,
            last_error: None,
            is_expired: false,
            transaction: None,
            size_bytes: ottla_records::BATCH_OVERHEAD,
            entries: Vec::new(),
            encoded: None,
            permit: None,
        }
    }

    pub(super) fn push(
        &mut self,
        record: ProducerRecord,
        timestamp: i64,
        waiter: oneshot::Sender<Result<RecordMetadata, DeliveryError>>,
        permit: OwnedSemaphorePermit,
    ) {
        self.size_bytes += record.size_bytes();
        self.entries.push(Entry {
            record,
            timestamp,
            waiter: Some(waiter),
        });
        match &mut self.permit {
            Some(held) => held.merge(permit),
            None => self.permit = Some(permit),
        }
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(super) fn record_count(&self) -> usize {
        self.entries.len()
    }

    /// Returns the sequence number after this batch, given its `base` sequence.
    pub(super) fn sequence_after(&self, base: i32) -> i32 {
        /// Sequence numbers wrap from `i32::MAX` to 0.
        const SEQUENCES: i64 = 1 << 31;
        let count = i64::try_from(self.entries.len()).unwrap_or(0);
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
        let base = self.entries.first().map_or(0, |entry| entry.timestamp);
        let mut builder = BatchBuilder::new(base).codec(codec);
        if let Some((identity, sequence)) = self.stamp {
            builder = builder.producer(identity.id, identity.epoch, sequence);
        }
        if self.transaction.is_some() {
            builder = builder.transactional();
        }
        for Entry {
            record, timestamp, ..
        } in &self.entries
        {
            let headers: Vec<(&str, Option<&[u8]>)> = record
                .headers
                .iter()
                .map(|(key, value)| (key.as_str(), value.as_deref()))
                .collect();
            // `push` cannot fail, because producer batches are far below the builder's size limit.
            builder.push(
                *timestamp,
                record.key.as_deref(),
                record.value.as_deref(),
                &headers,
            );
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
        for (index, entry) in self.entries.iter_mut().enumerate() {
            let Some(waiter) = entry.waiter.take() else {
                continue;
            };
            let index = i64::try_from(index).unwrap_or(i64::MAX);
            // The caller may have dropped the `Delivery`.
            let _ = waiter.send(Ok(RecordMetadata {
                partition: self.partition.clone(),
                offset: base_offset.map(|base| base.saturating_add(index)),
                timestamp: log_append_time.unwrap_or(entry.timestamp),
                acknowledged_at: now,
            }));
        }
        self.permit = None;
    }

    /// Completes each record's delivery future with `error`.
    pub(super) fn fail(&mut self, error: &DeliveryError) {
        if let Some(transaction) = &self.transaction {
            transaction.failure.get_or_init(|| error.clone());
        }
        for entry in &mut self.entries {
            if let Some(waiter) = entry.waiter.take() {
                let _ = waiter.send(Err(error.clone()));
            }
        }
        self.permit = None;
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

    /// Splits the batch in half, keeping each record's sequence number. A single-record batch is
    /// returned as the error.
    pub(super) fn split(mut self) -> Result<(Batch, Batch), Box<Batch>> {
        if self.entries.len() < 2 {
            return Err(Box::new(self));
        }
        let at = self.entries.len() / 2;
        let rest = self.entries.split_off(at);
        let size = |entries: &[Entry]| {
            let records = entries.iter().map(|entry| entry.record.size_bytes());
            ottla_records::BATCH_OVERHEAD + records.sum::<usize>()
        };
        let second_stamp = self
            .stamp
            .map(|(identity, base)| (identity, self.sequence_after(base)));
        let rest_permits: usize = rest.iter().map(|entry| entry.record.size_bytes()).sum();
        let second = Batch {
            partition: self.partition.clone(),
            id: self.id,
            created: self.created,
            deadline: self.deadline,
            order: self.order.map(|Order(sent, index)| Order(sent, index + at)),
            stamp: second_stamp,
            may_have_happened: self.may_have_happened,
            last_error: self.last_error.clone(),
            is_expired: self.is_expired,
            transaction: self.transaction.clone(),
            size_bytes: size(&rest),
            entries: rest,
            encoded: None,
            permit: self
                .permit
                .as_mut()
                .and_then(|held| held.split(rest_permits)),
        };
        self.size_bytes = size(&self.entries);
        self.encoded = None;
        Ok((self, second))
    }
}
