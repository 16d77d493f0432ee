//! One partition of a Produce request, and the state of its batch.

use std::{borrow::Cow, sync::Arc, time::Duration};

use bytes::BytesMut;

use ottla_broker::{ProduceEntry, TopicSettings};
use ottla_records::{BatchHeader, InvalidBatch};
use ottla_types::PartitionId;
use ottla_wire::ErrorCode;

use crate::translate::error_code;

pub(super) struct Entry {
    /// The index of the partition's topic in the request.
    pub(super) topic: usize,
    pub(super) index: i32,
    pub(super) state: State,
}

pub(super) enum State {
    /// The partition exists, and its records are unchecked.
    Resolved(PartitionId, Arc<TopicSettings>, BytesMut),
    /// The batch is well formed. The [`SchemaCheck`] is present while schema validation is pending.
    Valid(ProduceEntry, Option<Box<SchemaCheck>>),
    /// The batch is queued on its partition's shard.
    Queued(PartitionId),
    /// The batch is rejected. The partition and header are present if the producer will retry the
    /// batch, so that the shard can keep later batches from overtaking it (guarantee
    /// `idempotent-writes`).
    Rejected(Rejection, Option<(PartitionId, BatchHeader)>),
}

impl Entry {
    /// Rejects the entry. If it was already rejected, the error is replaced, but whether the
    /// producer retries is kept and `is_retriable` is ignored.
    pub(super) fn reject(&mut self, rejection: Rejection, is_retriable: bool) {
        let retried = match &self.state {
            State::Valid(batch, _) => is_retriable.then_some((batch.id, batch.header)),
            State::Rejected(_, retried) => *retried,
            State::Resolved(..) | State::Queued(_) => None,
        };
        self.state = State::Rejected(rejection, retried);
    }

    /// Returns the batch if it has passed all checks, and marks the entry as queued.
    pub(super) fn take_for_append(&mut self) -> Option<ProduceEntry> {
        let State::Valid(ProduceEntry { id, .. }, None) = self.state else {
            return None;
        };
        match std::mem::replace(&mut self.state, State::Queued(id)) {
            State::Valid(batch, _) => Some(batch),
            _ => None,
        }
    }
}

/// The progress of a batch that has not passed schema validation.
pub(super) struct SchemaCheck {
    pub(super) settings: Arc<TopicSettings>,
    /// Why the batch fails validation. `None` while the check is unfinished.
    pub(super) rejection: Option<Rejection>,
    /// The number of records checked so far.
    pub(super) checked: usize,
    /// The violations in the records checked so far.
    pub(super) errors: Vec<RecordError>,
    /// The time spent on checking this batch so far.
    pub(super) spent: Duration,
}

impl SchemaCheck {
    pub(super) fn new(settings: Arc<TopicSettings>) -> SchemaCheck {
        SchemaCheck {
            settings,
            rejection: None,
            checked: 0,
            errors: Vec::new(),
            spent: Duration::ZERO,
        }
    }
}

pub(super) struct Rejection {
    pub(super) code: ErrorCode,
    pub(super) message: Option<String>,
    pub(super) records: Vec<RecordError>,
}

pub(super) struct RecordError {
    pub(super) batch_index: i32,
    pub(super) message: Cow<'static, str>,
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Rejection {
        Rejection {
            code,
            message: None,
            records: Vec::new(),
        }
    }
}

impl Rejection {
    pub(super) fn new(code: ErrorCode, message: String) -> Rejection {
        Rejection {
            message: Some(message),
            ..code.into()
        }
    }

    pub(super) fn invalid(error: InvalidBatch) -> Rejection {
        let code = error_code::invalid_batch(&error);
        let message = Some(match &error {
            InvalidBatch::InvalidRecords { records }
            | InvalidBatch::InvalidTimestamp { records, .. }
                if !records.is_empty() =>
            {
                let index = records[0].batch_index;
                let reason = records[0].message;
                format!(
                    "the whole batch is refused because of its record at index {index}: {reason}"
                )
            }
            _ => error.to_string(),
        });
        let records = match error {
            InvalidBatch::InvalidRecords { records }
            | InvalidBatch::InvalidTimestamp { records, .. } => records,
            InvalidBatch::Corrupt(_)
            | InvalidBatch::UnsupportedCompression
            | InvalidBatch::TooLarge { .. }
            | InvalidBatch::BudgetExceeded
            | InvalidBatch::Undecodable(_)
            | InvalidBatch::Invalid(_) => Vec::new(),
        };
        let records = records.into_iter().map(|record| RecordError {
            batch_index: record.batch_index,
            message: record.message.into(),
        });
        Rejection {
            code,
            message,
            records: records.collect(),
        }
    }
}

/// Returns the settings of a topic on a broker with these `key=value` configs.
#[cfg(test)]
pub(super) fn settings_with(configs: &[&str]) -> Arc<TopicSettings> {
    let broker =
        ottla_broker::BrokerConfig::for_tests(ottla_types::BrokerId(1), "/".into(), configs);
    Arc::new(TopicSettings::resolve(&broker, &Default::default(), "t"))
}
