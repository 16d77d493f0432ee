//! The producer, which by default writes each record exactly once and in order.
//!
//! [`Producer::send`] adds a record to a batch in its partition's queue. The batch is sent to the
//! leader, and the [`Delivery`] resolves on acknowledgement. Leader failures and lost responses are
//! retried with the same sequence numbers, so brokers can discard duplicates.

mod accumulator;
mod batch;
mod config;
mod delivery;
mod identity;
mod limit;
mod partitioner;
mod queue;
mod record;
mod replay;
mod request;
mod sender;
mod transactional;

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

pub use config::{Acks, BatchSize, ConfigError, ProducerConfig};
pub use delivery::Delivery;
pub use partitioner::partition_for_key;
pub use record::{DeliveryError, ProducerRecord, RecordMetadata, SendError};
pub use replay::{ReplayError, ReplayRequest, Replayer};
pub use transactional::{
    TransactionCause, TransactionConfig, TransactionError, TransactionVersion,
    TransactionalProducer,
};

use self::{
    accumulator::Accumulator, limit::BatchLimit, partitioner::Partitioner, queue::QueueRules,
};
use crate::{
    clock::wall_clock_ms,
    cluster::{Cluster, TopicError},
    error::RequestError,
    metadata::{Metadata, Topic, TopicPartition},
};

/// How many bytes of records are queued in one step, unless a single record is larger.
const STEP_BYTES_MAX: usize = 64 * 1024;

/// A Kafka producer; cheap to clone and share between tasks.
///
/// Records that one task sends to one partition keep their order. Call [`Producer::close`] when
/// done: dropping the last clone abandons undelivered records.
#[derive(Clone)]
pub struct Producer {
    handle: Arc<Handle>,
}

struct Handle {
    shared: Arc<Shared>,
    cluster: Cluster,
    buffer_permits: Arc<Semaphore>,
    partitioners: Mutex<HashMap<Arc<str>, Partitioner>>,
}

/// State shared between `send` and the sender task. The lock is never held during I/O.
struct Shared {
    config: ProducerConfig,
    accumulator: Mutex<Accumulator>,
    wake: Notify,
}

impl Producer {
    /// Creates a producer, which connects in the background.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: ProducerConfig) -> Result<Producer, ConfigError> {
        Producer::start(config, false)
    }

    fn start(config: ProducerConfig, is_transactional: bool) -> Result<Producer, ConfigError> {
        config.check()?;
        // A transactional producer gets its producer id from the transaction coordinator instead.
        let needs_producer_id = config.idempotent && !is_transactional;
        let cluster = Cluster::new(config.client.clone());
        cluster.want(|wanted| wanted.create_missing = config.create_missing_topics);
        let batch_bytes = config.batch_bytes();
        let rules = QueueRules {
            idempotent: config.idempotent,
            in_flight_max: config.in_flight_max,
            linger: config.linger,
            limit: BatchLimit::new(*batch_bytes.start(), *batch_bytes.end()),
            delivery_timeout: config.delivery_timeout,
            retry_backoff: config.client.retry_backoff,
            retry_backoff_max: config.client.retry_backoff_max,
        };
        let buffer_permits = Arc::new(Semaphore::new(config.buffer_bytes));
        let shared = Arc::new(Shared {
            accumulator: Mutex::new(Accumulator::new(rules)),
            wake: Notify::new(),
            config,
        });
        let sender = sender::Sender::new(Arc::clone(&shared), cluster.clone(), needs_producer_id);
        cluster.tasks().spawn(sender.run());
        Ok(Producer {
            handle: Arc::new(Handle {
                shared,
                cluster,
                buffer_permits,
                partitioners: Mutex::default(),
            }),
        })
    }

    /// Queues a record, waiting for buffer space and topic metadata if necessary. The returned
    /// [`Delivery`] resolves when the record is acknowledged.
    ///
    /// # Errors
    /// The record was not queued and will not be written.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery, SendError> {
        let mut queued = None;
        self.send_all(&[record], |delivery| queued = Some(delivery))
            .await?;
        Ok(queued.expect("the record was queued"))
    }

    /// Like [`Producer::send`] for each record in turn, at a fraction of the cost. `on_queued` gets
    /// each record's delivery, and must not use the producer.
    ///
    /// # Errors
    /// The first record without a delivery was not queued, nor any after it.
    pub async fn send_all(
        &self,
        mut records: &[ProducerRecord],
        mut on_queued: impl FnMut(Delivery),
    ) -> Result<(), SendError> {
        let handle = &*self.handle;
        let config = &handle.shared.config;
        while let Some(first) = records.first() {
            let bytes = first.size_bytes();
            let limit_bytes = config.record_bytes_max();
            if bytes > limit_bytes {
                return Err(SendError::TooLarge { bytes, limit_bytes });
            }
            let block_until = Instant::now() + config.block_max;
            let metadata = handle.metadata(first, block_until).await?;
            let topic = topic_of(first, &metadata)?;
            let (count, bytes) = next_step(records, topic, limit_bytes);
            let permit = handle.reserve_buffer(bytes, block_until).await?;
            let (step, rest) = records.split_at(count);
            handle.append(step, topic, permit, &mut on_queued)?;
            records = rest;
        }
        Ok(())
    }

    /// Sends all queued records without lingering, and waits until each is acknowledged or has
    /// failed.
    pub async fn flush(&self) {
        let shared = &self.handle.shared;
        let (mark, mut settled) = shared.accumulator.lock().begin_flush();
        shared.wake.notify_one();
        // The watch channel cannot close while this producer handle exists.
        let _ = settled.wait_for(|below| *below >= mark).await;
    }

    /// Flushes for up to `timeout`, then shuts down and fails the remaining records.
    pub async fn close(&self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.flush()).await;
        self.handle.buffer_permits.close();
        self.handle.cluster.close().await;
    }

    /// Returns the cached cluster metadata.
    pub fn metadata(&self) -> Arc<Metadata> {
        self.handle.cluster.metadata()
    }

    /// Returns whether any records are queued or in flight.
    pub fn has_undelivered(&self) -> bool {
        self.handle.shared.accumulator.lock().has_work()
    }
}

impl Handle {
    /// Chooses the partition for a record, waiting for metadata if necessary.
    async fn locate(
        &self,
        record: &ProducerRecord,
        deadline: Instant,
    ) -> Result<TopicPartition, SendError> {
        let metadata = self.metadata(record, deadline).await?;
        let topic = topic_of(record, &metadata)?;
        let mut partitioners = self.partitioners.lock();
        let partitioner = partitioners.entry(Arc::clone(&record.topic)).or_default();
        let number = self.choose(partitioner, topic, record)?;
        Ok(TopicPartition::new(Arc::clone(&record.topic), number))
    }

    /// Returns metadata with the record's topic.
    async fn metadata(
        &self,
        record: &ProducerRecord,
        deadline: Instant,
    ) -> Result<Arc<Metadata>, SendError> {
        let failed = |error| topic_error(record, error);
        let cluster = &self.cluster;
        let metadata = cluster
            .topic(&record.topic, deadline)
            .await
            .map_err(failed)?;
        if topic_of(record, &metadata).is_ok() {
            return Ok(metadata);
        }
        // The partition may have been added since the last metadata refresh.
        let refreshed = cluster.refresh(deadline).await;
        refreshed.map_err(|error| failed(TopicError::Unreachable(error)))?;
        cluster.topic(&record.topic, deadline).await.map_err(failed)
    }

    fn choose(
        &self,
        partitioner: &mut Partitioner,
        topic: &Topic,
        record: &ProducerRecord,
    ) -> Result<i32, SendError> {
        let sticky_bytes = *self.shared.config.batch_bytes().start();
        let key = record.key.as_deref();
        let chosen = || partitioner.choose(topic, key, record.size_bytes(), sticky_bytes);
        let number = record.partition.or_else(chosen);
        number.ok_or_else(|| no_such_partition(record))
    }

    /// Queues records of one topic. `permit` holds the buffer space of all of them.
    fn append(
        &self,
        records: &[ProducerRecord],
        topic: &Topic,
        mut permit: OwnedSemaphorePermit,
        on_queued: &mut impl FnMut(Delivery),
    ) -> Result<(), SendError> {
        let now = Instant::now();
        let now_ms = wall_clock_ms();
        let mut partition = TopicPartition::new(Arc::clone(&records[0].topic), 0);
        let mut partitioners = self.partitioners.lock();
        let partitioner = partitioners
            .entry(Arc::clone(&partition.topic))
            .or_default();
        let mut accumulator = self.shared.accumulator.lock();
        if accumulator.is_closed {
            return Err(SendError::Closed);
        }
        for record in records {
            partition.partition = self.choose(partitioner, topic, record)?;
            let share = permit.split(record.size_bytes());
            let share = share.expect("the permit covers every record");
            let timestamp = record.timestamp.unwrap_or(now_ms);
            on_queued(accumulator.append(&partition, record, timestamp, share, now));
        }
        if std::mem::take(&mut accumulator.has_news) {
            self.shared.wake.notify_one();
        }
        Ok(())
    }

    async fn reserve_buffer(
        &self,
        bytes: usize,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, SendError> {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let waiting = Arc::clone(&self.buffer_permits).acquire_many_owned(permits);
        match timeout_at(deadline, waiting).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(SendError::Closed),
            Err(_) => Err(SendError::BufferFull),
        }
    }
}

/// Returns the record's topic, if it has the partition that the record names.
fn topic_of<'a>(record: &ProducerRecord, metadata: &'a Metadata) -> Result<&'a Topic, SendError> {
    let topic = metadata.topic(&record.topic);
    let topic = topic.filter(|topic| has_partition(topic, record));
    topic.ok_or_else(|| no_such_partition(record))
}

fn has_partition(topic: &Topic, record: &ProducerRecord) -> bool {
    let named = record.partition;
    named.is_none_or(|number| topic.partitions.contains_key(&number))
}

fn no_such_partition(record: &ProducerRecord) -> SendError {
    let number = record.partition.unwrap_or(-1);
    SendError::NoSuchPartition(TopicPartition::new(Arc::clone(&record.topic), number))
}

/// Returns the count and the size of the records that can be queued together: the first one, which
/// the caller has checked, and those after it that need no other metadata and are not too large.
fn next_step(records: &[ProducerRecord], topic: &Topic, limit_bytes: usize) -> (usize, usize) {
    let first = &records[0];
    let mut count = 1;
    let mut bytes = first.size_bytes();
    for record in &records[1..] {
        let more = bytes + record.size_bytes();
        if more > limit_bytes.min(STEP_BYTES_MAX)
            || record.topic != first.topic
            || !has_partition(topic, record)
        {
            break;
        }
        count += 1;
        bytes = more;
    }
    (count, bytes)
}

fn topic_error(record: &ProducerRecord, error: TopicError) -> SendError {
    match error {
        TopicError::Unreachable(RequestError::Closed) => SendError::Closed,
        error => SendError::Topic {
            topic: Arc::clone(&record.topic),
            error,
        },
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.cluster.end();
    }
}
