//! ShareFetch: applies a share consumer's acknowledgements and locks records for it (KIP-932).

mod acks;
mod rows;

use std::{collections::BTreeMap, time::Duration};

use self::rows::Rows;
use bytes::BytesMut;
use tokio::time::Instant;
use uuid::Uuid;

use ottla_access::{QuotaKind, Resource};
use ottla_coordinator_runtime::{
    groups::check_group_id,
    share::{
        AcquireLimit, FetchLimits, PartitionOutcome, SessionKey, SessionUpdate, SessionView,
        ShareRequest,
    },
};
use ottla_metadata::Image;
use ottla_monitor::Fetched;
use ottla_types::{PartitionId, PartitionIndex, TopicId};
use ottla_wire::{
    Api, DecodeError, ErrorCode, ErrorSite, ShareFetchResponse, TopicKey, decode_request,
    messages::ShareFetchRequest,
};

use super::fetch::{response_bytes_max, wait_deadline};
use crate::{
    connection::{Call, Response},
    context::{RECORDED_ERRORS_MAX, RequestContext},
    outbox::File,
    share_connection::ShareConnection,
    translate::{Rejection, denial, error_code, lookup, reject},
};

/// Kafka's limit on the length of a share consumer's member id.
const MEMBER_ID_BYTES_MAX: usize = 36;
/// Maximum number of unknown or unauthorized partitions in a share session. Some must be kept,
/// because a client names a partition only once and this broker's metadata may lag behind.
const UNRESOLVED_MAX: usize = 256;
/// Maximum long-poll time of a ShareFetch. It is limited because a waiting fetch does not reload a
/// share partition whose state was discarded.
const WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) fn admit(cx: RequestContext, body: BytesMut) -> Result<Call<File>, DecodeError> {
    let request = decode_request(cx.version(), body.freeze())?;
    Ok(Call::Admitted(Box::pin(async move {
        let response = respond(&cx, request).await;
        let rows = || response.topics.iter().flat_map(|(_, rows)| rows);
        // Unlike Fetch, a throttled response keeps its records, because they are already locked.
        if let Some(throttle) = &cx.throttle {
            throttle.charge(
                QuotaKind::Fetch,
                rows().map(|row| row.records.len()).sum::<usize>() as f64,
            );
        }
        let errors = rows().flat_map(|row| [&row.fetch_error, &row.acknowledge_error]);
        cx.record_metrics(errors.chain([&response.error]).flatten().count());
        response
            .encode(cx.version(), cx.header.correlation_id, cx.apply_throttle())
            .map_or_else(Response::from, Response::Chunks)
    })))
}

/// Serves a ShareFetch, or a ShareAcknowledge that was converted to one.
pub(super) async fn respond(
    cx: &RequestContext,
    request: ShareFetchRequest,
) -> ShareFetchResponse<File> {
    exchange(cx, request)
        .await
        .unwrap_or_else(|error| ShareFetchResponse {
            error: Some(error.into_parts()),
            acquisition_lock_timeout_ms: 0,
            topics: Vec::new(),
            node_endpoints: Vec::new(),
        })
}

async fn exchange(
    cx: &RequestContext,
    request: ShareFetchRequest,
) -> Result<ShareFetchResponse<File>, Rejection> {
    let (Some(connection), Some(group_id)) = (&cx.share_connection, &request.group_id) else {
        return reject(ErrorCode::InvalidRequest, "the group id is null");
    };
    cx.authorize_item(Resource::group(group_id))
        .map_err(denial)?;
    let fetch = fetch_limits(cx, &request)?;
    let mut session = update_session(cx, connection, group_id, &request)?;
    let image = cx.image();
    let mut rows = Rows::default();
    let mut acks = BTreeMap::new();
    for ((topic_id, index), parsed) in acks::parse(&request) {
        match resolve(cx, &image, topic_id, index).and_then(|id| Ok((id, parsed?))) {
            Ok(entry) => acks.extend([entry]),
            Err(error) => rows.row(topic_id, index).acknowledge_error = Some(error.into_parts()),
        }
    }
    let partition_count = session.partitions.len();
    // The partitions of a session are authorized again on every fetch.
    session.partitions.retain(|id| {
        let topic_id = id.topic_id.uuid();
        let index = id.partition.get();
        let error = resolve(cx, &image, topic_id, index).err();
        let is_valid = error.is_none();
        if !is_valid || session.added.contains(id) {
            rows.row(topic_id, index).fetch_error = error.map(Rejection::into_parts);
        }
        is_valid
    });
    if partition_count - session.partitions.len() > UNRESOLVED_MAX {
        // Close the session. The client still gets the partition errors, and opens a new session
        // after its next request fails.
        let close = ShareFetchRequest::default()
            .with_member_id(request.member_id.clone())
            .with_share_session_epoch(-1);
        session = update_session(cx, connection, group_id, &close)?;
    }
    // A long poll holds request memory, so it ends when other requests wait for memory (guarantee
    // `bounded-resources`).
    let interrupt = async {
        let reclaiming = cx.shared.budgets.memory.reclaiming(&cx.peer.tenant);
        connection.closing.run_until_cancelled(reclaiming).await;
    };
    let fetched = fetch.is_some().then(|| session.partitions.clone());
    let request = ShareRequest {
        session,
        acks,
        fetch,
        tenant: cx.peer.tenant.clone(),
    };
    let (lock_ms, outcomes) = cx.shares().exchange(group_id, request, interrupt).await;
    cx.record_group(group_id);
    if let Some(partitions) = fetched {
        record_fetch(cx, &partitions, &outcomes);
    }
    let response = rows.into_response(cx, lock_ms, outcomes);
    record_errors(cx, &response);
    Ok(response)
}

/// Records the first offset that was acquired in each partition.
fn record_fetch(
    cx: &RequestContext,
    partitions: &[PartitionId],
    outcomes: &BTreeMap<PartitionId, PartitionOutcome>,
) {
    let fetched = partitions.iter().map(|id| {
        let delivery = outcomes
            .get(id)
            .and_then(|outcome| outcome.fetched.as_ref()?.as_ref().ok());
        let first = delivery.and_then(|delivery| delivery.acquired.first());
        Fetched {
            offset: first.map(|acquired| acquired.offsets.start),
            has_records: first.is_some(),
            ..Fetched::without_offset(*id)
        }
    });
    if let Some(activity) = cx.activity() {
        activity.on_fetch(Instant::now(), fetched);
    }
}

fn record_errors(cx: &RequestContext, response: &ShareFetchResponse<File>) {
    let errors = response.topics.iter().flat_map(|(topic_id, rows)| {
        let errors = rows
            .iter()
            .flat_map(|row| row.fetch_error.iter().chain(&row.acknowledge_error));
        errors.map(|error| (*topic_id, error))
    });
    for (topic_id, (code, message)) in errors.take(RECORDED_ERRORS_MAX) {
        cx.record_error(&ErrorSite {
            code: &mut code.code(),
            message,
            topic: "",
            topic_id,
        });
    }
}

/// Returns the limits of the request's fetch, or `None` if it acquires nothing.
fn fetch_limits(
    cx: &RequestContext,
    request: &ShareFetchRequest,
) -> Result<Option<FetchLimits>, Rejection> {
    let limits = [
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.max_records,
    ];
    if request.is_renew_ack && limits != [0; 4] {
        return reject(
            ErrorCode::InvalidRequest,
            "a request that renews locks must have zero wait, byte and record limits",
        );
    }
    if !matches!(request.share_acquire_mode, 0 | 1) {
        return reject(ErrorCode::InvalidRequest, "unknown acquire mode");
    }
    // Unlike Fetch, which always returns one batch, Kafka returns no records for a limit of 0
    // bytes.
    let acquires = request.max_records > 0 && request.max_bytes > 0;
    Ok(acquires.then(|| FetchLimits {
        acquire: AcquireLimit {
            records: request.max_records.into(),
            is_exact: request.share_acquire_mode == 1,
            range_records: match request.share_acquire_mode {
                0 if request.batch_size > 0 => request.batch_size.into(),
                _ => i64::MAX,
            },
        },
        bytes: response_bytes_max(cx, request.max_bytes),
        deadline: wait_deadline(cx, request.max_wait_ms).min(cx.arrived + WAIT_MAX),
    }))
}

fn update_session(
    cx: &RequestContext,
    connection: &ShareConnection,
    group_id: &str,
    request: &ShareFetchRequest,
) -> Result<SessionView, Rejection> {
    let member_id = request.member_id.as_deref().unwrap_or_default();
    if check_group_id(group_id).is_err() || !(1..=MEMBER_ID_BYTES_MAX).contains(&member_id.len()) {
        return reject(
            ErrorCode::InvalidRequest,
            "the group id or member id is empty or too long",
        );
    }
    let is_fetch = cx.header.api == Api::ShareFetch;
    let mut update = SessionUpdate {
        key: SessionKey {
            member_id: member_id.to_owned(),
            group_id: group_id.to_owned(),
        },
        tenant: cx.peer.tenant.clone(),
        connection: connection.id,
        epoch: request.share_session_epoch,
        added: Vec::new(),
        forgotten: Vec::new(),
    };
    let id = |topic_id, index| {
        Some(PartitionId {
            topic_id: TopicId::new(topic_id)?,
            partition: PartitionIndex(index),
        })
    };
    for topic in request.topics.iter().filter(|_| is_fetch) {
        for partition in &topic.partitions {
            if update.epoch == 0 && !partition.acknowledgement_batches.is_empty() {
                return reject(
                    ErrorCode::InvalidRequest,
                    "the first request of a session cannot acknowledge records",
                );
            }
            update
                .added
                .extend(id(topic.topic_id, partition.partition_index));
        }
    }
    for topic in &request.forgotten_topics_data {
        update.forgotten.extend(
            topic
                .partitions
                .iter()
                .filter_map(|index| id(topic.topic_id, *index)),
        );
    }
    let session = cx.shares().update_session(&update, is_fetch);
    session.map_err(|error| Rejection::new(error_code::share(error), error))
}

fn resolve(
    cx: &RequestContext,
    image: &Image,
    topic_id: Uuid,
    index: i32,
) -> Result<PartitionId, Rejection> {
    cx.topic(image, &TopicKey::Id(topic_id))
        .and_then(|topic| lookup::partition(topic, index))
        .map_err(|code| Rejection::new(code, code.name()))
}
