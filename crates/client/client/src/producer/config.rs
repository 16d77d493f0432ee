//! Producer configuration.

use std::{ops::RangeInclusive, time::Duration};

use ottla_records::Codec;

use crate::config::ClientConfig;

/// `acks`: which replicas must store a record before it is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: do not wait for a response.
    None,
    /// `acks=1`: wait for the leader only. On a topic with fsync, Ottla treats it as `acks=all`.
    Leader,
    /// `acks=all`: wait for every in-sync replica.
    #[default]
    All,
}

impl Acks {
    pub(crate) const fn to_wire(self) -> i16 {
        match self {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        }
    }
}

/// `batch.size`: the size of a full batch, before compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BatchSize {
    /// 16 KiB. With idempotence, batches that wait are sent as one, of up to 1 MB. Without it, a
    /// batch that a broker refuses for its size could be lost or overtaken, so they never are.
    #[default]
    Adaptive,
    /// This many bytes.
    Fixed(usize),
}

impl BatchSize {
    /// The default of Kafka's Java producer.
    pub const DEFAULT_BYTES: usize = 16 * 1024;
    /// Just below the default of `max.message.bytes`.
    const ADAPTIVE_BYTES_MAX: usize = 1_000_000;
}

/// Producer settings. The defaults match Kafka's Java producer, except [`BatchSize::Adaptive`].
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// Connection settings.
    pub client: ClientConfig,
    /// The acknowledgement level.
    pub acks: Acks,
    /// `enable.idempotence`: prevents retries from duplicating or reordering records. Requires
    /// [`Acks::All`].
    pub idempotent: bool,
    /// When a batch is full.
    pub batch_size: BatchSize,
    /// A batch that does not fill up is sent after this long.
    pub linger: Duration,
    /// How batches are compressed.
    pub compression: Codec,
    /// Maximum in-flight requests per broker and batches per partition. At most 5 with idempotence.
    pub in_flight_max: usize,
    /// `max.request.size`, which also limits the size of a record.
    pub request_bytes_max: usize,
    /// Maximum time to a record's acknowledgement, including retries. It runs from `send`, or from
    /// the partition's last acknowledgement before the record's turn, so a backlog that drains
    /// never expires.
    pub delivery_timeout: Duration,
    /// Memory for undelivered records. `send` waits when it is full.
    pub buffer_bytes: usize,
    /// Maximum time that `send` waits for buffer space and topic metadata.
    pub block_max: Duration,
    /// Whether metadata requests may auto-create missing topics, if the brokers allow it.
    pub create_missing_topics: bool,
}

impl ProducerConfig {
    /// Creates the default configuration: idempotent, with `acks=all`.
    pub fn new(client: ClientConfig) -> ProducerConfig {
        ProducerConfig {
            client,
            acks: Acks::All,
            idempotent: true,
            batch_size: BatchSize::Adaptive,
            linger: Duration::from_millis(5),
            compression: Codec::None,
            in_flight_max: 5,
            request_bytes_max: 1 << 20,
            delivery_timeout: Duration::from_secs(120),
            buffer_bytes: 32 << 20,
            block_max: Duration::from_secs(60),
            create_missing_topics: true,
        }
    }

    /// Sets the acknowledgement level. Any level other than [`Acks::All`] disables idempotence.
    #[must_use]
    pub fn acks(mut self, acks: Acks) -> ProducerConfig {
        self.acks = acks;
        self.idempotent = self.idempotent && acks == Acks::All;
        self
    }

    /// Returns the smallest and the largest size of a full batch.
    pub(super) fn batch_bytes(&self) -> RangeInclusive<usize> {
        let default = BatchSize::DEFAULT_BYTES;
        match self.batch_size {
            BatchSize::Fixed(bytes) => bytes..=bytes,
            BatchSize::Adaptive if !self.idempotent => default..=default,
            BatchSize::Adaptive => {
                let max = BatchSize::ADAPTIVE_BYTES_MAX;
                default..=self.request_bytes_max.clamp(default, max)
            }
        }
    }

    /// Returns the largest [`size_bytes`](super::ProducerRecord::size_bytes) of a record.
    pub(super) fn record_bytes_max(&self) -> usize {
        self.request_bytes_max.min(self.buffer_bytes)
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let fail = |message: &'static str| Err(ConfigError(message));
        if self.client.bootstrap.is_empty() {
            return fail("no bootstrap brokers");
        }
        if self.idempotent && self.acks != Acks::All {
            return fail("an idempotent producer requires acks=all");
        }
        if self.in_flight_max == 0 || (self.idempotent && self.in_flight_max > 5) {
            return fail("in-flight requests must be at least 1, and at most 5 with idempotence");
        }
        if self.buffer_bytes > u32::MAX as usize {
            return fail("the buffer is limited to 4 GiB");
        }
        Ok(())
    }
}

/// An invalid client configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) &'static str);
