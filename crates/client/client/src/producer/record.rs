//! Producer records, delivery results and their errors.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;

use ottla_wire::ErrorCode;

use crate::{cluster::TopicError, metadata::TopicPartition};

/// A record to be sent.
#[derive(Clone, Debug)]
pub struct ProducerRecord {
    /// The topic name.
    pub topic: Arc<str>,
    /// The target partition. If `None`, it is chosen by key hash or by sticky partitioning.
    pub partition: Option<i32>,
    /// The timestamp in Unix milliseconds; the time of `send` if `None`.
    pub timestamp: Option<i64>,
    /// The record key.
    pub key: Option<Bytes>,
    /// Value; `None` is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The record headers, in order.
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl ProducerRecord {
    /// Creates a record for `topic` with a null key and value.
    pub fn to(topic: impl Into<Arc<str>>) -> ProducerRecord {
        ProducerRecord {
            topic: topic.into(),
            partition: None,
            timestamp: None,
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> ProducerRecord {
        self.key = Some(key.into());
        self
    }

    /// Sets the value.
    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> ProducerRecord {
        self.value = Some(value.into());
        self
    }

    /// Sets the target partition.
    #[must_use]
    pub fn partition(mut self, partition: i32) -> ProducerRecord {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp, in Unix milliseconds.
    #[must_use]
    pub fn timestamp(mut self, timestamp: i64) -> ProducerRecord {
        self.timestamp = Some(timestamp);
        self
    }

    /// Appends a header.
    #[must_use]
    pub fn header(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> ProducerRecord {
        self.headers.push((key.into(), Some(value.into())));
        self
    }

    /// Returns an upper bound on the record's encoded size.
    pub fn size_bytes(&self) -> usize {
        /// Maximum encoded size of a record's length, delta and count fields.
        const FIELDS: usize = 36;
        let optional = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
        let headers = self
            .headers
            .iter()
            .map(|(key, value)| 10 + key.len() + optional(value));
        FIELDS + optional(&self.key) + optional(&self.value) + headers.sum::<usize>()
    }
}

/// The partition, offset and timestamp of an acknowledged record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The partition that the record was written to.
    pub partition: TopicPartition,
    /// The record's offset. `None` with `acks=0`, or if a retry returned DUPLICATE_SEQUENCE_NUMBER.
    pub offset: Option<i64>,
    /// The record's timestamp, which is the append time if the topic uses `LogAppendTime`.
    pub timestamp: i64,
    /// Time when the client received the acknowledgement, regardless of when the delivery is
    /// awaited.
    pub acknowledged_at: Instant,
}

/// The reason `send` did not queue a record. The record is never written.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SendError {
    /// The topic's metadata is unavailable.
    #[error("topic {topic}: {error}")]
    Topic {
        /// The topic name.
        topic: Arc<str>,
        /// The metadata error.
        error: TopicError,
    },
    /// There is no such partition.
    #[error("{0} does not exist")]
    NoSuchPartition(TopicPartition),
    /// The record is larger than a request or the buffer.
    #[error("a record of {bytes} bytes is over the limit of {limit_bytes}")]
    TooLarge {
        /// The record's estimated size.
        bytes: usize,
        /// The maximum record size.
        limit_bytes: usize,
    },
    /// The buffer stayed full for too long.
    #[error("timed out waiting for buffer space")]
    BufferFull,
    /// The producer is closed.
    #[error("the producer is closed")]
    Closed,
}

/// The reason a queued record was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryError {
    /// The broker rejected the batch with a non-retriable error.
    #[error("rejected: {code}{}", .message.as_deref().map(|m| format!(": {m}")).unwrap_or_default())]
    Rejected {
        /// The broker's error code.
        code: ErrorCode,
        /// The broker's error message.
        message: Option<String>,
        /// Whether this or an earlier attempt may still have written the record.
        may_have_happened: bool,
    },
    /// The record was not acknowledged within the delivery timeout.
    #[error("not delivered in time{}", .last_error.as_deref().map(|e| format!(", last error: {e}")).unwrap_or_default())]
    TimedOut {
        /// The error of the last attempt, if any.
        last_error: Option<String>,
        /// Whether the record was sent and may have been written.
        may_have_happened: bool,
    },
    /// The producer was closed or dropped before the record was acknowledged.
    #[error("the producer was closed before the delivery")]
    Closed {
        /// Whether the record was sent and may have been written.
        may_have_happened: bool,
    },
    /// The record's transaction failed or was aborted. The record may be in the log, but
    /// `read_committed` consumers never receive it.
    #[error("the transaction was aborted")]
    TransactionAborted,
    /// The request cannot be encoded, or the broker does not support it; nothing was written.
    #[error("{0}")]
    Unsupported(String),
}

impl DeliveryError {
    /// Returns whether the record may be in the log. If not, resending it cannot create a
    /// duplicate.
    pub const fn may_have_happened(&self) -> bool {
        match self {
            DeliveryError::Rejected {
                may_have_happened, ..
            }
            | DeliveryError::TimedOut {
                may_have_happened, ..
            }
            | DeliveryError::Closed { may_have_happened } => *may_have_happened,
            DeliveryError::TransactionAborted => true,
            DeliveryError::Unsupported(_) => false,
        }
    }
}
