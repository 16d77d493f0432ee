//! Parameters of a benchmark run.

use std::{
    num::{NonZeroU64, NonZeroUsize},
    sync::Arc,
    time::Duration,
};

use ottla_client::{ConsumerConfig, ProducerConfig, TransactionConfig};

/// The kind of load, which also defines what latency means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Produce only. Latency is the time from sending a record to its acknowledgement.
    Produce,
    /// Consume the existing records repeatedly. Latency is the wait for the poll that returns a
    /// record.
    Consume,
    /// Produce and consume concurrently. Latency is the time from sending a record to consuming it.
    EndToEnd,
    /// Produce in transactions. Latency is the time from beginning a transaction to its commit.
    Transactions,
    /// Send the same prebuilt batch repeatedly. Latency is the time from sending a request to its
    /// response.
    Replay,
}

/// The workload, clients and limits of one benchmark run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub workload: Workload,
    /// Name of the topic, which must already exist.
    pub topic: Arc<str>,
    pub partitions: i32,
    /// Number of producers, consumers or producer-consumer pairs, each with its own connections.
    pub clients: u32,
    pub producer: ProducerConfig,
    pub consumer: ConsumerConfig,
    /// Transaction settings. Each client appends `-` and its index to the transactional id.
    pub transaction: TransactionConfig,
    pub transaction_records: u32,
    /// Number of records per batch, for [`Workload::Replay`].
    pub batch_records: usize,
    /// Number of partitions that each request writes a batch to, for [`Workload::Replay`].
    pub request_partitions: NonZeroUsize,
    /// Size of each record value in bytes.
    pub record_bytes: usize,
    /// Target records per second across all clients; `None` is unthrottled.
    pub rate: Option<NonZeroU64>,
    /// Maximum number of unacknowledged records per producer, or requests per replay connection.
    pub in_flight_max: usize,
    pub warm_up: Duration,
    pub duration: Duration,
    /// Total value bytes produced after which the run stops early.
    pub written_bytes_max: u64,
    /// Value bytes to produce before a consume benchmark starts.
    pub fill_bytes: u64,
}
