//! The producer's per-partition batch queues, and the incomplete batches that `flush` waits for.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, oneshot, watch},
    time::Instant,
};

use super::batch::{Batch, Identity, Transaction};
use super::queue::{Outcome, Queue, QueueRules};
use super::record::{DeliveryError, ProducerRecord, RecordMetadata};
use crate::metadata::TopicPartition;

pub(super) struct Accumulator {
    /// The transaction that new batches belong to.
    pub(super) transaction: Option<Arc<Transaction>>,
    rules: QueueRules,
    queues: BTreeMap<TopicPartition, Queue>,
    /// Number of incomplete batches per batch id. The halves of a split batch share an id.
    unsettled: BTreeMap<u64, usize>,
    next_batch_id: u64,
    /// Batches with a lower id are being flushed and skip the linger.
    flush_below: u64,
    /// The lowest id of an incomplete batch, or the next id if all are complete.
    settled_below: watch::Sender<u64>,
    is_closed: bool,
}

/// The producer is closed, so the record was not queued.
#[derive(Debug)]
pub(super) struct Closed;

/// When a record was sent, and by when it must be delivered.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendTimes {
    /// The time at which the application called `send`.
    pub(super) now: Instant,
    /// The end of the delivery timeout.
    pub(super) deadline: Instant,
}

impl Accumulator {
    pub(super) fn new(rules: QueueRules) -> Accumulator {
        Accumulator {
            transaction: None,
            rules,
            queues: BTreeMap::new(),
            unsettled: BTreeMap::new(),
            next_batch_id: 0,
            flush_below: 0,
            settled_below: watch::Sender::new(0),
            is_closed: false,
        }
    }

    /// Appends a record to its partition's queue. Returns `true` if the sender should wake up
    /// because a batch was started or filled.
    pub(super) fn append(
        &mut self,
        partition: TopicPartition,
        record: ProducerRecord,
        timestamp: i64,
        permit: OwnedSemaphorePermit,
        SendTimes { now, deadline }: SendTimes,
        waiter: oneshot::Sender<Result<RecordMetadata, DeliveryError>>,
    ) -> Result<bool, Closed> {
        if self.is_closed {
            return Err(Closed);
        }
        let rules = self.rules;
        let flush_below = self.flush_below;
        let queue = self
            .queues
            .entry(partition.clone())
            .or_insert_with(|| Queue::new(rules));
        queue.touch(now);
        // Do not add records to a batch that is being flushed, which could prolong the flush.
        if let Some(batch) = queue.open_batch(record.size_bytes())
            && batch.id >= flush_below
        {
            batch.push(record, timestamp, waiter, permit);
            return Ok(batch.size_bytes() >= rules.batch_bytes);
        }
        let id = self.next_batch_id;
        self.next_batch_id += 1;
        self.unsettled.insert(id, 1);
        let mut batch = Batch::new(partition, id, now, deadline);
        batch.transaction.clone_from(&self.transaction);
        batch.push(record, timestamp, waiter, permit);
        queue.push(batch);
        Ok(true)
    }

    /// Returns the partitions with a batch that is ready to send.
    pub(super) fn ready(&self, now: Instant) -> Vec<TopicPartition> {
        let flushing = self.is_flushing();
        let ready = self
            .queues
            .iter()
            .filter(|(_, queue)| queue.is_ready(now, flushing));
        ready.map(|(partition, _)| partition.clone()).collect()
    }

    pub(super) fn is_ready(&self, partition: &TopicPartition, now: Instant) -> bool {
        let flushing = self.is_flushing();
        self.queues
            .get(partition)
            .is_some_and(|queue| queue.is_ready(now, flushing))
    }

    fn is_flushing(&self) -> bool {
        self.unsettled
            .first_key_value()
            .is_some_and(|(first, _)| *first < self.flush_below)
    }

    pub(super) fn take(
        &mut self,
        partition: &TopicPartition,
        identity: Option<Identity>,
    ) -> Option<Batch> {
        let queue = self.queues.get_mut(partition)?;
        if let Some(transaction) = &self.transaction {
            queue.set_identity(transaction.identity);
        }
        queue.take(identity)
    }

    pub(super) fn pause(&mut self, partition: &TopicPartition, now: Instant) {
        if let Some(queue) = self.queues.get_mut(partition) {
            queue.pause(now);
        }
    }

    /// Applies the outcome of a batch's produce attempt.
    pub(super) fn complete(&mut self, batch: Batch, outcome: Outcome, now: Instant) {
        let Some(queue) = self.queues.get_mut(&batch.partition) else {
            return;
        };
        let outcome = queue.restrict_retries(&batch, outcome);
        let id = batch.id;
        let remaining = match &outcome {
            Outcome::Written { .. } | Outcome::Failed(_) => 0,
            Outcome::TooLarge { .. } if batch.record_count() < 2 || batch.is_expired => 0,
            Outcome::TooLarge { .. } => 2,
            Outcome::OutOfOrder { .. } | Outcome::Retry { .. } if batch.is_expired => 0,
            Outcome::OutOfOrder { .. } | Outcome::Retry { .. } => 1,
        };
        queue.complete(batch, outcome, now);
        if let Some(count) = self.unsettled.get_mut(&id) {
            *count = (*count + remaining).saturating_sub(1);
            if *count == 0 {
                self.unsettled.remove(&id);
            }
        }
        self.publish_settled();
    }

    fn settle(&mut self, ids: &[u64]) {
        for id in ids {
            if let Some(count) = self.unsettled.get_mut(id) {
                *count = count.saturating_sub(1);
                if *count == 0 {
                    self.unsettled.remove(id);
                }
            }
        }
        if !ids.is_empty() {
            self.publish_settled();
        }
    }

    fn publish_settled(&self) {
        let below = self
            .unsettled
            .keys()
            .next()
            .copied()
            .unwrap_or(self.next_batch_id);
        self.settled_below.send_replace(below);
    }

    /// Fails the queued batches whose delivery timeout has expired.
    pub(super) fn expire(&mut self, now: Instant) {
        let mut failed = Vec::new();
        for queue in self.queues.values_mut() {
            queue.expire(now, &mut failed);
        }
        self.settle(&failed);
    }

    /// Fails all batches that are not in flight.
    pub(super) fn fail_all(&mut self, error: impl Fn(&Batch) -> DeliveryError) {
        let mut failed = Vec::new();
        for queue in self.queues.values_mut() {
            queue.fail_all(&error, &mut failed);
        }
        self.settle(&failed);
    }

    /// Fails all batches that are not in flight, and rejects further records.
    pub(super) fn close(&mut self, error: impl Fn(&Batch) -> DeliveryError) {
        self.is_closed = true;
        self.fail_all(error);
    }

    pub(super) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        self.queues
            .values()
            .filter_map(|queue| queue.next_wakeup(now))
            .min()
    }

    /// Returns whether any partition has run out of epochs for this producer id.
    pub(super) fn has_exhausted(&self, identity: Identity) -> bool {
        self.queues
            .values()
            .any(|queue| queue.has_exhausted(identity))
    }

    /// Returns the topics that have incomplete batches or received a record within `idle_max`.
    pub(super) fn topics_in_use(&self, now: Instant, idle_max: Duration) -> BTreeSet<Arc<str>> {
        let in_use = self.queues.iter();
        let in_use = in_use.filter(|(_, queue)| queue.is_in_use(now, idle_max));
        in_use
            .map(|(partition, _)| Arc::clone(&partition.topic))
            .collect()
    }

    pub(super) fn has_work(&self) -> bool {
        self.queues.values().any(|queue| !queue.is_idle())
    }

    /// Makes all current batches skip the linger. The flush is done when the returned receiver
    /// reaches the returned batch id.
    pub(super) fn begin_flush(&mut self) -> (u64, watch::Receiver<u64>) {
        self.flush_below = self.next_batch_id;
        self.publish_settled();
        (self.next_batch_id, self.settled_below.subscribe())
    }
}
