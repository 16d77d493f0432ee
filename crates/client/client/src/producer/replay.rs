//! Sends the same prebuilt batch repeatedly, so that `ottla bench replay` can load a cluster with
//! almost no client CPU.
//!
//! A [`Replayer`] is not idempotent, never retries, and does not follow leader changes.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use ottla_records::BatchBuilder;
use ottla_wire::{
    ErrorCode, ProduceRequestData, ProduceTopicData, StrBytes, TopicKey, decode_response,
    messages::ProduceRequest,
};

use super::{Acks, ProducerConfig, request::LAST_BY_NAME};
use crate::{
    clock::wall_clock_ms,
    cluster::{Cluster, TopicError},
    connection::Connection,
    error::{RequestError, check},
    metadata::{Metadata, TopicPartition},
};

/// The batch is rebuilt with current timestamps after this long, because brokers roll and delete
/// segments by record timestamp.
const BATCH_AGE_MAX: Duration = Duration::from_secs(1);

/// The contents of each request of a [`Replayer`].
#[derive(Clone, Debug)]
pub struct ReplayRequest {
    /// The values of the records of one batch.
    pub values: Arc<[Bytes]>,
    /// The number of partitions to which each request sends the batch.
    pub partitions: NonZeroUsize,
}

/// A connection to one broker that sends the same batch to the partitions that the broker leads, in
/// turn.
pub struct Replayer {
    config: ProducerConfig,
    connection: Connection,
    version: i16,
    topic: TopicKey,
    partitions: Vec<i32>,
    request: ReplayRequest,
    batch: Bytes,
    batch_expires: Instant,
    _close: DropGuard,
}

/// Why a [`Replayer`] could not be opened, or a request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplayError {
    /// The topic's metadata is unavailable.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The connection is unusable.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The partition has no leader, or the leader returned an error.
    #[error("partition {0}: {1}")]
    Partition(i32, ErrorCode),
    /// A broker leads fewer partitions than [`ReplayRequest::partitions`].
    #[error(
        "each request is for {wanted} partitions, but the broker at {address} leads only {led}"
    )]
    TooFewPartitions {
        /// The broker's host and port.
        address: String,
        /// The number of the topic's partitions that the broker leads.
        led: usize,
        /// The number of partitions in a request.
        wanted: NonZeroUsize,
    },
}

impl Replayer {
    /// Opens `count` connections: the first to the leader of partition 0, the second to the leader
    /// of partition 1, and so on, starting over after the last partition.
    ///
    /// # Errors
    /// The topic is unknown, a partition has no leader, or a leader is unreachable or leads too few
    /// partitions.
    pub async fn open(
        config: &ProducerConfig,
        topic: &str,
        count: usize,
        request: &ReplayRequest,
    ) -> Result<Vec<Replayer>, ReplayError> {
        let cluster = Cluster::new(config.client.clone());
        let _end = cluster.shutdown().clone().drop_guard();
        let metadata = cluster.topic(topic, Instant::now() + config.block_max);
        let metadata = metadata.await?;
        let known = metadata.topic(topic).into_iter();
        let indexes: Vec<i32> = known
            .flat_map(|topic| topic.partitions.keys())
            .copied()
            .collect();
        let mut replayers = Vec::new();
        for index in indexes.iter().cycle().take(count) {
            let first = TopicPartition::new(topic, *index);
            replayers.push(Replayer::connect(config, &metadata, &first, &indexes, request).await?);
        }
        Ok(replayers)
    }

    async fn connect(
        config: &ProducerConfig,
        metadata: &Metadata,
        first: &TopicPartition,
        indexes: &[i32],
        request: &ReplayRequest,
    ) -> Result<Replayer, ReplayError> {
        let leader = metadata.leader(first);
        let Some(node) = leader.and_then(|leader| metadata.brokers.get(&leader)) else {
            let error = ErrorCode::LeaderNotAvailable;
            return Err(ReplayError::Partition(first.partition, error));
        };
        let mut partitions = indexes.to_vec();
        let partition = |index| TopicPartition::new(Arc::clone(&first.topic), index);
        partitions.retain(|index| metadata.leader(&partition(*index)) == leader);
        if partitions.len() < request.partitions.get() {
            return Err(ReplayError::TooFewPartitions {
                address: node.address().to_string(),
                led: partitions.len(),
                wanted: request.partitions,
            });
        }
        let start = partitions.partition_point(|index| *index < first.partition);
        partitions.rotate_left(start);
        let address = node.address();
        let tasks = TaskTracker::new();
        let close = CancellationToken::new();
        let deadline = Instant::now() + config.block_max;
        let connection =
            Connection::open(&address, &config.client, deadline, &tasks, &close).await?;
        Ok(Replayer {
            config: config.clone(),
            version: connection.version_of::<ProduceRequest>(LAST_BY_NAME)?,
            connection,
            topic: TopicKey::Name(StrBytes::from_string(first.topic.to_string())),
            partitions,
            request: request.clone(),
            batch: Bytes::new(),
            batch_expires: Instant::now(),
            _close: close.drop_guard(),
        })
    }

    /// Sends the next request immediately. The returned future checks the response. With `acks=0`,
    /// the future only waits until the request is written to the socket.
    ///
    /// # Errors
    /// The connection is closed, or over 1,000 requests are unwritten.
    pub fn send(
        &mut self,
    ) -> Result<impl Future<Output = Result<(), ReplayError>> + use<>, ReplayError> {
        let now = Instant::now();
        if now >= self.batch_expires {
            self.batch = self.encode_batch();
            self.batch_expires = now + BATCH_AGE_MAX;
        }
        let version = self.version;
        let count = self.request.partitions.get();
        let first = self.partitions[0];
        let with_batch = |partition: &i32| (*partition, self.batch.clone());
        let partitions = self.partitions[..count].iter().map(with_batch).collect();
        self.partitions.rotate_left(count);
        let acks = self.config.acks;
        let timeout = self.config.delivery_timeout;
        let request = ProduceRequestData {
            transactional_id: None,
            acks: acks.to_wire(),
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topics: vec![ProduceTopicData {
                topic: self.topic.clone(),
                partitions,
            }],
        };
        let frame = request.encode(version, self.connection.client_id());
        let frame = frame.map_err(RequestError::from)?;
        let pending = self
            .connection
            .start(frame, acks != Acks::None, now + timeout)?;
        Ok(async move {
            let bytes = pending.wait().await?;
            if acks == Acks::None {
                return Ok(());
            }
            let response = decode_response::<ProduceRequest>(version, bytes);
            let topics = response.map_err(RequestError::from)?.responses;
            let rows = topics.first().map(|topic| &topic.partition_responses);
            let Some(rows) = rows.filter(|rows| rows.len() == count) else {
                return Err(ReplayError::Partition(first, ErrorCode::UnknownServerError));
            };
            rows.iter().try_for_each(|row| {
                check(row.error_code).map_err(|error| ReplayError::Partition(row.index, error))
            })
        })
    }

    fn encode_batch(&self) -> Bytes {
        let timestamp = wall_clock_ms();
        let mut builder = BatchBuilder::new(timestamp).codec(self.config.compression);
        for value in &*self.request.values {
            builder.push(timestamp, None, Some(value), &[]);
        }
        builder.build().freeze()
    }
}
