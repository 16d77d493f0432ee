//! The producer's per-partition batch queues, and the incomplete batches that `flush` waits for.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::Instant,
};

use super::batch::{Batch, Identity, Transaction};
use super::delivery::Delivery;
use super::queue::{Outcome, Queue, QueueRules};
use super::record::{DeliveryError, ProducerRecord};
use crate::metadata::TopicPartition;

pub(super) struct Accumulator {
    /// The transaction that new batches belong to.
    pub(super) transaction: Option<Arc<Transaction>>,
    rules: QueueRules,
    queues: BTreeMap<TopicPartition, Queue>,
    next_batch_id: u64,
    /// Batches with a lower id are being flushed and skip the linger.
    flush_below: u64,
    /// All batches with a lower id are complete. It is kept up to date only during a flush.
    settled_below: watch::Sender<u64>,
    /// Whether the producer has shut down, so that no record may be appended.
    pub(super) is_closed: bool,
    /// Whether the sender should wake up, because a batch was started or filled.
    pub(super) has_news: bool,
}

impl Accumulator {
    pub(super) fn new(rules: QueueRules) -> Accumulator {
        Accumulator {
            transaction: None,
            rules,
            queues: BTreeMap::new(),
            next_batch_id: 0,
            flush_below: 0,
            settled_below: watch::Sender::new(0),
            is_closed: false,
            has_news: false,
        }
    }

    /// Appends a record to its partition's queue. `permit` holds its buffer space.
    pub(super) fn append(
        &mut self,
        partition: &TopicPartition,
        record: &ProducerRecord,
        timestamp: i64,
        permit: OwnedSemaphorePermit,
        now: Instant,
    ) -> Delivery {
        let rules = &self.rules;
        let queue = match self.queues.get_mut(partition) {
            Some(queue) => queue,
            None => (self.queues.entry(partition.clone())).or_insert_with(|| Queue::new(*rules)),
        };
        queue.touch(now);
        // Do not add records to a batch that is being flushed, which could prolong the flush.
        if let Some(batch) = queue.open_batch(permit.num_permits())
            && batch.id >= self.flush_below
        {
            let delivery = batch.push(record, timestamp, permit, 0);
            self.has_news |= batch.size_bytes() >= rules.limit.min();
            return delivery;
        }
        let deadline = now + rules.delivery_timeout;
        let mut batch = Batch::new(partition.clone(), self.next_batch_id, now, deadline);
        self.next_batch_id += 1;
        batch.transaction.clone_from(&self.transaction);
        let delivery = batch.push(record, timestamp, permit, queue.expected_bytes());
        queue.push(batch);
        self.has_news = true;
        delivery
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
        *self.settled_below.borrow() < self.flush_below
    }

    pub(super) fn take(
        &mut self,
        partition: &TopicPartition,
        identity: Option<Identity>,
        now: Instant,
    ) -> Option<Batch> {
        let queue = self.queues.get_mut(partition)?;
        if let Some(transaction) = &self.transaction {
            queue.set_identity(transaction.identity);
        }
        queue.take(identity, now)
    }

    pub(super) fn pause(&mut self, partition: &TopicPartition, now: Instant) {
        if let Some(queue) = self.queues.get_mut(partition) {
            queue.pause(now);
        }
    }

    /// Applies the outcomes of a produce attempt.
    pub(super) fn complete(
        &mut self,
        outcomes: impl IntoIterator<Item = (Batch, Outcome)>,
        now: Instant,
    ) {
        for (batch, outcome) in outcomes {
            if let Some(queue) = self.queues.get_mut(&batch.partition) {
                let outcome = queue.restrict_retries(&batch, outcome);
                queue.complete(batch, outcome, now);
            }
        }
        self.publish_settled();
    }

    /// Sends small batches again in every partition, because a quota applies to all of them.
    pub(super) fn shrink(&mut self) {
        self.queues.values_mut().for_each(Queue::shrink);
    }

    fn publish_settled(&self) {
        if self.is_flushing() {
            let first = self.queues.values().filter_map(Queue::first_id).min();
            self.settled_below
                .send_replace(first.unwrap_or(self.next_batch_id));
        }
    }

    /// Fails the queued batches whose delivery timeout has expired.
    pub(super) fn expire(&mut self, now: Instant) {
        for queue in self.queues.values_mut() {
            queue.expire(now);
        }
        self.publish_settled();
    }

    /// Fails all batches that are not in flight.
    pub(super) fn fail_all(&mut self, error: impl Fn(&Batch) -> DeliveryError) {
        for queue in self.queues.values_mut() {
            queue.fail_all(&error);
        }
        self.publish_settled();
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
