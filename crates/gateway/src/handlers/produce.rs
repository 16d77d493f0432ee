//! Produce: validates batches, queues them on their partitions and responds once they are
//! acknowledged.
//!
//! All batches are queued before the connection reads its next request, which preserves the
//! producer's order. Batches that are expensive to decompress are validated on a blocking thread
//! while the connection waits.

use std::{borrow::Cow, sync::Arc};

use bytes::BytesMut;
use futures::future::{BoxFuture, join_all};

use ottla_access::QuotaKind;
use ottla_broker::{Acks, BatchTarget, NotServed, ProduceEntry, ProduceError, Produced};
use ottla_metadata::{Image, TopicImage};
use ottla_records::{BatchHeader, InvalidBatch};
use ottla_translate::{
    error_code,
    leader_hint::{current_leader, node_endpoints},
    lookup, topic_names,
};
use ottla_types::{PartitionId, PartitionIndex, TopicId};
use ottla_wire::{
    DecodeError, ErrorCode, Message as _, NodeEndpoint, ProduceRequest, StrBytes, TopicKey,
    messages::{
        BrokerId, ProduceResponse, TopicName,
        produce_response::{
            self, BatchIndexAndErrorMessage, LeaderIdAndEpoch, PartitionProduceResponse,
            TopicProduceResponse,
        },
    },
};

use super::File;
use crate::{
    connection::{Admitted, Call, MemoryPermit, Response},
    context::RequestContext,
    topic_rules::TopicRules,
};

mod schemas;
mod topics;
mod transaction;
mod validate;

use topics::{Topics, is_denial, wait_for_metadata};
use validate::{Validation, run_with_permit};

/// The only client id that may produce to internal topics, as in Kafka.
const ADMIN_CLIENT: &str = "__admin_client";

/// Decodes a Produce request and queues its batches on their partitions.
pub(super) fn admit(cx: RequestContext, body: BytesMut) -> Result<Call<File>, DecodeError> {
    let request = ProduceRequest::decode(body, cx.version())?;
    if let Some(throttle) = &cx.throttle {
        throttle.charge(QuotaKind::Produce, cx.frame_bytes as f64);
    }
    let topics = Topics::resolve(&cx, &request);
    if !topics.is_ready(&cx, &request) {
        return Ok(Call::Admitting(Box::new(|permit| {
            Box::pin(async move {
                let topics = wait_for_metadata(&cx, &request, topics).await;
                let plan = ResolvedRequest::new(&cx, request, topics);
                let validation = Validation::begin(plan, cx.broker().time().timestamp);
                validate_and_enqueue(cx, validation, permit).await
            })
        })));
    }
    let plan = ResolvedRequest::new(&cx, request, topics);
    let validation = Validation::begin(plan, cx.broker().time().timestamp);
    if validation.is_done() {
        let valid = validation.finish(|| false);
        return Ok(
            if valid.has_transactional_batches() || !valid.schema_checks.is_empty() {
                Call::Admitting(Box::new(|permit| {
                    Box::pin(verify_and_enqueue(cx, valid, permit))
                }))
            } else {
                Call::Admitted(valid.enqueue(cx))
            },
        );
    }
    Ok(Call::Admitting(Box::new(|permit| {
        Box::pin(validate_and_enqueue(cx, validation, permit))
    })))
}

/// Validates the remaining batches on a blocking thread, because decompression can take significant
/// CPU and memory, then queues them.
async fn validate_and_enqueue(
    cx: RequestContext,
    validation: Validation,
    permit: MemoryPermit,
) -> Admitted<File> {
    if validation.is_done() {
        return verify_and_enqueue(cx, validation.finish(|| false), permit).await;
    }
    let shared = &cx.shared;
    let throttle = cx.throttle.clone();
    let slot = shared.budgets.decompressions.acquire(&cx.peer.tenant, 1);
    let pool = tokio::runtime::Handle::current();
    let validated = run_with_permit(slot.await, &shared.tasks, &pool, permit, |abandoned| {
        let finish = || validation.finish(|| abandoned.is_cancelled());
        match throttle {
            Some(throttle) => throttle.timed(finish),
            None => finish(),
        }
    });
    match validated.await {
        Ok((valid, permit)) => verify_and_enqueue(cx, valid, permit).await,
        Err(error) => close(&error),
    }
}

fn close(error: &tokio::task::JoinError) -> Admitted<File> {
    tracing::error!(%error, "validate batches");
    Admitted {
        response: Box::pin(std::future::ready(Response::Close)),
        permit: MemoryPermit::default(),
    }
}

async fn verify_and_enqueue(
    cx: RequestContext,
    valid: ValidatedRequest,
    permit: MemoryPermit,
) -> Admitted<File> {
    let (mut valid, permit) = match valid.check_schemas(&cx, permit).await {
        Ok(checked) => checked,
        Err(error) => return close(&error),
    };
    if valid.has_transactional_batches() {
        valid.verify_transaction(&cx).await;
    }
    let response = valid.enqueue(cx);
    Admitted { response, permit }
}

/// A Produce request whose partitions are resolved but whose batches are not yet validated.
struct ResolvedRequest {
    version: i16,
    /// The required acknowledgements, or `None` if the request's `acks` is not 0, 1 or -1.
    acks: Option<Acks>,
    timeout_ms: i32,
    transactional_id: Option<StrBytes>,
    topics: Vec<TopicKey>,
    slots: Vec<PartitionEntry>,
    expected_offset: Option<i64>,
}

/// One partition entry of a Produce request.
struct PartitionEntry {
    /// Index of the partition's topic in the request's topic list.
    topic: usize,
    index: i32,
    target: Result<Target, Rejection>,
}

/// An existing partition, its validation rules and the records produced to it.
struct Target {
    id: PartitionId,
    rules: Arc<TopicRules>,
    records: BytesMut,
}

/// The error details for a rejected produce batch.
struct Rejection {
    code: ErrorCode,
    message: Option<String>,
    records: Vec<RecordError>,
}

struct RecordError {
    batch_index: i32,
    message: Cow<'static, str>,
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
    fn invalid(error: InvalidBatch) -> Rejection {
        let code = error_code::invalid_batch(&error);
        let message = Some(error.to_string());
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

impl ResolvedRequest {
    fn new(cx: &RequestContext, request: ProduceRequest, topics: Topics) -> ResolvedRequest {
        let Topics { image, found } = topics;
        let acks = match request.acks {
            0 => Some(Acks::None),
            1 => Some(Acks::Leader),
            -1 => Some(Acks::All),
            _ => None,
        };
        let mut topics = Vec::with_capacity(request.topics.len());
        let mut slots =
            Vec::with_capacity(request.topics.first().map_or(0, |t| t.partitions.len()));
        for (topic, found) in request.topics.into_iter().zip(&found) {
            let found = found.as_ref().map_err(|code| *code);
            let found = found.and_then(|found| check_topic(cx, found)).map(|found| {
                let server = &cx.config().server;
                let rules = cx
                    .shared
                    .rules
                    .get(&image, cx.broker().broker_id(), server, found);
                (found, rules)
            });
            for partition in topic.partitions {
                let index = partition.index;
                let records = partition.records.unwrap_or_default();
                let found = found
                    .as_ref()
                    .map_err(|code| *code)
                    .and_then(|(found, rules)| {
                        Ok((lookup::partition(found, index)?, Arc::clone(rules)))
                    });
                let target = match found {
                    _ if acks.is_none() => Err(ErrorCode::InvalidRequiredAcks.into()),
                    Ok((id, rules)) => Ok(Target { id, rules, records }),
                    Err(code) => {
                        if !is_denial(code) {
                            record_unknown(cx, &topic.topic, index, &records);
                        }
                        Err(code.into())
                    }
                };
                slots.push(PartitionEntry {
                    topic: topics.len(),
                    index,
                    target,
                });
            }
            topics.push(topic.topic);
        }
        ResolvedRequest {
            version: cx.version(),
            acks,
            timeout_ms: request.timeout_ms,
            transactional_id: request.transactional_id,
            expected_offset: request.expected_offset,
            topics,
            slots,
        }
    }
}

/// Reports a batch for an unknown topic or partition to the broker. The partition may appear before
/// the producer's next batch arrives, and that batch must not overtake this one (P-9).
fn record_unknown(cx: &RequestContext, topic: &TopicKey, index: i32, records: &[u8]) {
    let (Ok(header), Some(partition)) = (BatchHeader::parse(records), PartitionIndex::new(index))
    else {
        return;
    };
    let target = match topic {
        TopicKey::Name(name) => ottla_types::validate_topic_name(name)
            .is_ok()
            .then(|| BatchTarget::Name(name.as_str().into(), partition)),
        TopicKey::Id(id) => TopicId::new(*id).map(|topic_id| {
            BatchTarget::Id(PartitionId {
                topic_id,
                partition,
            })
        }),
    };
    if let Some(target) = target {
        cx.broker().record_rejected(&target, &header);
    }
}

fn check_topic<'a>(
    cx: &RequestContext,
    topic: &'a Arc<TopicImage>,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    if topic_names::is_internal(&topic.name) && cx.client_id() != ADMIN_CLIENT {
        return Err(ErrorCode::InvalidTopicException);
    }
    Ok(topic)
}

/// A validated Produce request whose accepted batches are ready to be appended.
struct ValidatedRequest {
    acks: Acks,
    needs_response: bool,
    timeout_ms: i32,
    transactional_id: Option<StrBytes>,
    topics: Vec<TopicKey>,
    /// The topic index, partition index and validation result of each partition. The `Ok` results
    /// correspond to `entries`, in order.
    slots: Vec<(usize, i32, Result<PartitionId, Rejection>)>,
    entries: Vec<ProduceEntry>,
    /// Batches rejected with a retriable error. The producer's later batches must not overtake them
    /// (P-9).
    retriable: Vec<(PartitionId, BatchHeader)>,
    /// The batches that still need schema validation.
    schema_checks: Vec<schemas::Pending>,
}

impl ValidatedRequest {
    /// Queues all batches immediately and returns a future that waits for their acknowledgements.
    fn enqueue(mut self, cx: RequestContext) -> BoxFuture<'static, Response<File>> {
        for (id, header) in &self.retriable {
            cx.broker().record_rejected(&BatchTarget::Id(*id), header);
        }
        let entries = std::mem::take(&mut self.entries);
        if entries.is_empty() {
            return Box::pin(async move { self.respond(&cx, Vec::new()) });
        }
        let produced = cx
            .broker()
            .produce(entries, self.acks, cx.deadline(self.timeout_ms));
        Box::pin(async move {
            let mut results = produced.await;
            self.confirm_gaps(&cx, &mut results).await;
            self.respond(&cx, results)
        })
    }

    /// Confirms leadership before reporting a sequence gap, because a deposed leader sees false
    /// gaps.
    async fn confirm_gaps(
        &self,
        cx: &RequestContext,
        results: &mut [Result<Produced, ProduceError>],
    ) {
        let ids = self.slots.iter().filter_map(|(_, _, id)| id.as_ref().ok());
        let gaps = ids.zip(results).filter_map(|(id, result)| match result {
            Err(error @ ProduceError::OutOfOrderSequence) => Some((*id, error)),
            _ => None,
        });
        join_all(gaps.map(|(id, error)| async move { *error = cx.broker().confirm_gap(id).await }))
            .await;
    }

    fn respond(
        self,
        cx: &RequestContext,
        results: Vec<Result<Produced, ProduceError>>,
    ) -> Response<File> {
        let image = cx.image();
        let mut results = results.into_iter();
        let mut leaders = Vec::new();
        let mut topics: Vec<TopicProduceResponse> = Vec::with_capacity(self.topics.len());
        for topic in self.topics {
            topics.push(match topic {
                TopicKey::Name(name) => TopicProduceResponse::default().with_name(TopicName(name)),
                TopicKey::Id(id) => TopicProduceResponse::default().with_topic_id(id),
            });
        }
        for (topic, index, state) in self.slots {
            let row = match state {
                Err(rejection) => rejected(index, rejection),
                Ok(id) => match results.next() {
                    Some(Ok(produced)) => acknowledged(index, &produced),
                    Some(Err(error)) => failed(&image, cx.version(), index, id, &error),
                    None => failed(
                        &image,
                        cx.version(),
                        index,
                        id,
                        &ProduceError::OutcomeUnknown,
                    ),
                },
            };
            if row.current_leader.leader_id.0 >= 0 {
                leaders.push(row.current_leader.leader_id.0);
            }
            if let Some(topic) = topics.get_mut(topic) {
                topic.partition_responses.push(row);
            }
        }
        let mut response = ProduceResponse::default().with_responses(topics);
        if !leaders.is_empty() && cx.version() >= 10 {
            let endpoints = node_endpoints(&image, &cx.peer.listener, leaders);
            response.node_endpoints = endpoints.into_iter().map(node_endpoint).collect();
        }
        response.throttle_time_ms = cx.apply_throttle();
        if self.needs_response {
            return cx.respond(&response);
        }
        // With acks=0, closing the connection is the only way to report an error.
        let errors = response.count_errors();
        cx.record_metrics(errors);
        if errors > 0 {
            Response::Close
        } else {
            Response::Nothing
        }
    }
}

fn acknowledged(index: i32, produced: &Produced) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(produced.base_offset.get())
        .with_log_append_time_ms(produced.log_append_time.map_or(-1, |time| time.0))
        .with_log_start_offset(produced.log_start_offset.get())
}

fn rejected(index: i32, rejection: Rejection) -> PartitionProduceResponse {
    let records = rejection.records.into_iter().map(|record| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(record.batch_index)
            .with_batch_index_error_message(Some(record.message.into_owned().into()))
    });
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(rejection.code.code())
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1)
        .with_record_errors(records.collect())
        .with_error_message(rejection.message.map(Into::into))
}

fn failed(
    image: &Image,
    version: i16,
    index: i32,
    id: PartitionId,
    error: &ProduceError,
) -> PartitionProduceResponse {
    let mut code = error_code::produce(error);
    if *error == ProduceError::NotServed(NotServed::UnknownPartition)
        && image.partition(id).is_some()
    {
        code = ErrorCode::NotLeaderOrFollower; // The partition has no replica on this broker.
    }
    let mut row = rejected(
        index,
        Rejection {
            message: Some(error.to_string()),
            ..code.into()
        },
    );
    if version >= 10
        && code == ErrorCode::NotLeaderOrFollower
        && let Some(leader) = current_leader(image, id, error_code::produce_hint(error))
    {
        row.current_leader = LeaderIdAndEpoch::default()
            .with_leader_id(BrokerId(leader.leader_id))
            .with_leader_epoch(leader.leader_epoch);
    }
    row
}

fn node_endpoint(endpoint: NodeEndpoint) -> produce_response::NodeEndpoint {
    produce_response::NodeEndpoint::default()
        .with_node_id(BrokerId(endpoint.node_id))
        .with_host(endpoint.host)
        .with_port(endpoint.port)
        .with_rack(endpoint.rack)
}
