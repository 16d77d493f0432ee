//! The producer, which by default writes each record exactly once and in order.
//!
//! [`Producer::send`] adds a record to a batch in its partition's queue. The batch is sent to the
//! leader, and the [`Delivery`] resolves on acknowledgement. Leader failures and lost responses are
//! retried with the same sequence numbers, so brokers can discard duplicates.

mod accumulator;
mod batch;
mod config;
mod identity;
mod partitioner;
mod queue;
mod record;
mod replay;
mod request;
mod sender;
mod transactional;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, timeout_at},
};

pub use config::{Acks, ConfigError, ProducerConfig};
pub use partitioner::partition_for_key;
pub use record::{Delivery, DeliveryError, ProducerRecord, RecordMetadata, SendError};
pub use replay::{ReplayError, ReplayRequest, Replayer};
pub use transactional::{
    TransactionCause, TransactionConfig, TransactionError, TransactionVersion,
    TransactionalProducer,
};

use self::{
    accumulator::{Accumulator, Closed, SendTimes},
    partitioner::Partitioner,
    queue::QueueRules,
};
use crate::{
    clock::wall_clock_ms,
    cluster::{Cluster, TopicError},
    error::RequestError,
    metadata::{Metadata, TopicPartition},
};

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
    partitioner: Mutex<Partitioner>,
}

/// State shared between `send` and the sender task. The lock is never held during I/O.
struct Shared {
    config: ProducerConfig,
    accumulator: Mutex<Accumulator>,
    wake: Notify,
}

impl Producer {
    /// Creates a producer. It connects when the first record is sent.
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
        let rules = QueueRules {
            idempotent: config.idempotent,
            in_flight_max: config.in_flight_max,
            linger: config.linger,
            batch_bytes: config.batch_bytes,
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
                partitioner: Mutex::default(),
            }),
        })
    }

    /// Queues a record, waiting for buffer space and topic metadata if necessary. The returned
    /// [`Delivery`] resolves when the record is acknowledged.
    ///
    /// # Errors
    /// The record was not queued and will not be written.
    pub async fn send(&self, mut record: ProducerRecord) -> Result<Delivery, SendError> {
        let handle = &*self.handle;
        let config = &handle.shared.config;
        let now = Instant::now();
        let block_until = now + config.block_max;
        let bytes = record.size_bytes();
        let limit_bytes = config.request_bytes_max.min(config.buffer_bytes);
        if bytes > limit_bytes {
            return Err(SendError::TooLarge { bytes, limit_bytes });
        }
        let partition = handle.locate(&record, bytes, block_until).await?;
        let permit = handle.reserve_buffer(bytes, block_until).await?;
        let timestamp = record.timestamp.unwrap_or_else(wall_clock_ms);
        record.partition = Some(partition.partition);
        let (waiter, receiver) = oneshot::channel();
        let times = SendTimes {
            now,
            deadline: now + config.delivery_timeout,
        };
        let mut accumulator = handle.shared.accumulator.lock();
        match accumulator.append(partition, record, timestamp, permit, times, waiter) {
            Ok(true) => handle.shared.wake.notify_one(),
            Ok(false) => {}
            Err(Closed) => return Err(SendError::Closed),
        }
        Ok(Delivery { receiver })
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
    /// Chooses the partition for a record of `bytes` bytes, waiting for metadata if necessary.
    async fn locate(
        &self,
        record: &ProducerRecord,
        bytes: usize,
        deadline: Instant,
    ) -> Result<TopicPartition, SendError> {
        let metadata = self.metadata(record, deadline).await?;
        match self.partition(record, &metadata, bytes) {
            // The partition may have been added since the last metadata refresh.
            Err(SendError::NoSuchPartition(_)) => {
                let metadata = self.newer_metadata(record, deadline).await?;
                self.partition(record, &metadata, bytes)
            }
            found => found,
        }
    }

    async fn metadata(
        &self,
        record: &ProducerRecord,
        deadline: Instant,
    ) -> Result<Arc<Metadata>, SendError> {
        let topic = self.cluster.topic(&record.topic, deadline).await;
        topic.map_err(|error| topic_error(record, error))
    }

    /// Like [`Handle::metadata`], but refreshes the metadata first.
    async fn newer_metadata(
        &self,
        record: &ProducerRecord,
        deadline: Instant,
    ) -> Result<Arc<Metadata>, SendError> {
        let refreshed = self.cluster.refresh(deadline).await;
        refreshed.map_err(|error| topic_error(record, TopicError::Unreachable(error)))?;
        self.metadata(record, deadline).await
    }

    fn partition(
        &self,
        record: &ProducerRecord,
        metadata: &Metadata,
        bytes: usize,
    ) -> Result<TopicPartition, SendError> {
        let to_partition = |number: i32| TopicPartition::new(Arc::clone(&record.topic), number);
        let Some(topic) = metadata.topic(&record.topic) else {
            return Err(SendError::NoSuchPartition(to_partition(
                record.partition.unwrap_or(-1),
            )));
        };
        if let Some(number) = record.partition {
            let exists = topic.partitions.contains_key(&number);
            return exists
                .then(|| to_partition(number))
                .ok_or_else(|| SendError::NoSuchPartition(to_partition(number)));
        }
        let sticky_bytes = self.shared.config.batch_bytes;
        let mut partitioner = self.partitioner.lock();
        partitioner
            .choose(
                &record.topic,
                topic,
                record.key.as_deref(),
                bytes,
                sticky_bytes,
            )
            .map(to_partition)
            .ok_or_else(|| SendError::NoSuchPartition(to_partition(-1)))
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
