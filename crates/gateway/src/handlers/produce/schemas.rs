//! Validates the records of topics with schema validation.
//!
//! Batches are first checked against cached schemas, and those that fail are checked again against
//! the current ones. So valid records do not wait for the registry, and a schema that was just
//! registered on another node is never rejected. The connection reads no further request meanwhile.

use std::{borrow::Cow, sync::Arc};

use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;

use ottla_broker::ProduceEntry;
use ottla_metadata::Image;
use ottla_records::{BATCH_OVERHEAD, BatchError, Codec, RecordIter, decompress};
use ottla_wire::ErrorCode;

use super::{RecordError, Rejection, ValidatedRequest, run_with_permit};
use crate::{
    connection::MemoryPermit,
    context::RequestContext,
    schema_source::{RecordPart, Schemas},
    topic_rules::TopicRules,
};

/// Maximum decompressed size of a batch, which is held in memory while it is checked.
const DECOMPRESSED_BYTES_MAX: usize = 32 << 20;
/// Maximum number of invalid records reported per request, apart from one for each batch.
const RECORD_ERRORS_MAX: usize = 1000;

/// A batch that has not passed schema validation.
pub(super) struct Pending {
    /// The batch's index in [`ValidatedRequest::entries`].
    entry: usize,
    rules: Arc<TopicRules>,
    rejection: Rejection,
}

impl Pending {
    pub(super) fn new(entry: usize, rules: Arc<TopicRules>) -> Pending {
        Pending {
            entry,
            rules,
            rejection: ErrorCode::RequestTimedOut.into(),
        }
    }
}

impl ValidatedRequest {
    /// Rejects the batches that fail their topic's schema validation.
    pub(super) async fn check_schemas(
        mut self,
        cx: &RequestContext,
        mut permit: MemoryPermit,
    ) -> Result<(ValidatedRequest, MemoryPermit), JoinError> {
        for current in [false, true] {
            if self.schema_checks.is_empty() {
                return Ok((self, permit));
            }
            let schemas = match &cx.config().schemas {
                Some(source) => source.schemas(current).await,
                None => Err("this broker has no schema registry".to_owned()),
            };
            let schemas = match schemas {
                Ok(schemas) => schemas,
                Err(reason) => {
                    for pending in &mut self.schema_checks {
                        // Producers retry this code, and know that nothing was written.
                        pending.rejection = ErrorCode::NotEnoughReplicas.into();
                        pending.rejection.message = Some(reason.clone());
                    }
                    break;
                }
            };
            let (shared, image, throttle) = (&cx.shared, cx.image(), cx.throttle.clone());
            let job = move |abandoned: &CancellationToken| {
                let check = || self.check_pending(&*schemas, &image, abandoned);
                match throttle {
                    Some(throttle) => throttle.timed(check),
                    None => check(),
                }
            };
            (self, permit) = run_with_permit(
                shared.schema_checks.clone().acquire_owned().await,
                &shared.tasks,
                permit,
                job,
            )
            .await?;
        }
        self.reject_pending();
        Ok((self, permit))
    }

    /// Removes the valid batches from `schema_checks`, and records the errors of the others.
    fn check_pending(
        mut self,
        schemas: &dyn Schemas,
        image: &Image,
        abandoned: &CancellationToken,
    ) -> ValidatedRequest {
        let errors_max = RECORD_ERRORS_MAX.div_ceil(self.schema_checks.len());
        self.schema_checks.retain_mut(|pending| {
            let entry = &self.entries[pending.entry];
            let Some(topic) = image
                .topic_name(entry.id.topic_id)
                .filter(|_| !abandoned.is_cancelled())
            else {
                return true;
            };
            let (message, records) =
                match invalid_records(schemas, topic, &pending.rules, entry, errors_max) {
                    Ok(records) => match records.first() {
                        Some(first) => (
                            format!("record {}: {}", first.batch_index, first.message),
                            records,
                        ),
                        None => return false,
                    },
                    Err(error) => (format!("schema validation: {error}"), Vec::new()),
                };
            pending.rejection = Rejection {
                code: ErrorCode::InvalidRecord,
                message: Some(message),
                records,
            };
            true
        });
        self
    }

    fn reject_pending(&mut self) {
        let mut failed = self.schema_checks.drain(..).peekable();
        let accepted = self.slots.iter_mut().filter(|(_, _, state)| state.is_ok());
        let entries = std::mem::take(&mut self.entries).into_iter().enumerate();
        for ((_, _, state), (index, entry)) in accepted.zip(entries) {
            let Some(Pending { rejection, .. }) = failed.next_if(|pending| pending.entry == index)
            else {
                self.entries.push(entry);
                continue;
            };
            if rejection.code.is_retriable() {
                self.retriable.push((entry.id, entry.header));
            }
            *state = Err(rejection);
        }
    }
}

fn invalid_records(
    schemas: &dyn Schemas,
    topic: &str,
    rules: &TopicRules,
    entry: &ProduceEntry,
    errors_max: usize,
) -> Result<Vec<RecordError>, BatchError> {
    let body = &entry.batch[BATCH_OVERHEAD..];
    let body = match entry.header.attributes.codec()? {
        Codec::None => Cow::Borrowed(body),
        codec => Cow::Owned(decompress(codec, body, DECOMPRESSED_BYTES_MAX)?),
    };
    let parts = [
        (RecordPart::Key, rules.key_validation),
        (RecordPart::Value, rules.value_validation),
    ];
    let mut checks = parts.map(|(part, rule)| Some(schemas.check(topic, part, rule?)));
    let mut errors = Vec::new();
    for (record, batch_index) in RecordIter::new(&entry.header, &body).zip(0..) {
        let record = record?;
        if let Err(message) = checks
            .iter_mut()
            .flatten()
            .try_for_each(|check| check(&record))
        {
            errors.push(RecordError {
                batch_index,
                message: format!("{message:.512}").into(),
            });
            if errors.len() == errors_max {
                break;
            }
        }
    }
    Ok(errors)
}
