//! Producer configuration.

use std::time::Duration;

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

/// Producer settings. The defaults match Kafka's Java producer.
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// Connection settings.
    pub client: ClientConfig,
    /// The acknowledgement level.
    pub acks: Acks,
    /// `enable.idempotence`: prevents retries from duplicating or reordering records. Requires
    /// [`Acks::All`].
    pub idempotent: bool,
    /// A batch is sent once it has this many bytes, before compression.
    pub batch_bytes: usize,
    /// A batch that does not fill up is sent after this long.
    pub linger: Duration,
    /// How batches are compressed.
    pub compression: Codec,
    /// Maximum in-flight requests per broker and batches per partition. At most 5 with idempotence.
    pub in_flight_max: usize,
    /// `max.request.size`, which also limits the size of a record.
    pub request_bytes_max: usize,
    /// Maximum time from `send` to the acknowledgement, including retries.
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
            batch_bytes: 16 * 1024,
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
