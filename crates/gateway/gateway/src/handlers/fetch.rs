//! Fetch: returns records to consumers from memory or, with `sendfile`, from segment files.

mod activity;

use std::time::Duration;

use bytes::BytesMut;
use tokio::time::Instant;
use uuid::Uuid;

use ottla_broker::{
    ClientRack, FetchPartition, FetchResult, FetchSource, FetchedPartition, FetchedRecords,
    Isolation, QuietPartitions, Reader,
};
use ottla_metadata::Image;
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use ottla_wire::{
    Api, DecodeError, EpochEnd, ErrorCode, FetchPartitionResponse, FetchResponse,
    FetchTopicResponse, Records, TopicKey, decode_request,
    messages::{FetchRequest, TopicName},
};

use crate::{
    connection::{Call, FREE_BYTES, Response},
    context::RequestContext,
    fetch_session::{FetchContext, FetchParams, PartitionKey, PartitionStatus, SessionRequest},
    outbox::File,
    silent_leaders::add_hint_for_consumer,
    translate::{
        error_code,
        leader_hint::{current_leader, node_endpoints},
        lookup,
    },
};

/// The replica id of a debugging consumer.
const DEBUG_REPLICA: i32 = -2;
const CONSUMER: i32 = -1;
/// The first Fetch version that names topics by id (KIP-516).
const TOPIC_IDS_VERSION: i16 = 13;

pub(super) fn admit(cx: RequestContext, body: BytesMut) -> Result<Call<File>, DecodeError> {
    let request = decode_request(cx.version(), body.freeze())?;
    let response = async move { handle(&cx, request).await };
    Ok(Call::Admitted(Box::pin(response)))
}

async fn handle(cx: &RequestContext, request: FetchRequest) -> Response<File> {
    let mut response = respond(cx, request).await;
    response.throttle_time_ms = cx.apply_throttle();
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let errors = partitions
        .filter(|row| row.error_code != ErrorCode::None)
        .count();
    if errors > 0 {
        activity::record_errors(cx, &response);
    }
    cx.record_metrics(errors + usize::from(response.error_code != ErrorCode::None));
    response
        .encode(cx.version(), cx.header.correlation_id)
        .map_or_else(Response::from, Response::Chunks)
}

async fn respond(cx: &RequestContext, request: FetchRequest) -> FetchResponse<File> {
    let session = SessionRequest {
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        by_topic_id: cx.version() >= TOPIC_IDS_VERSION,
        owner: cx.shared.sessions.owner(cx.peer.principal.as_str()),
        tenant: cx.peer.tenant.clone(),
    };
    let by_id = session.by_topic_id;
    let reader = match reader(cx, &request) {
        Ok(reader) => reader,
        Err(code) => return failed(code),
    };
    let limits = Limits::new(cx, &request);
    activity::record_wait(cx, request.max_wait_ms, limits.deadline);
    let params = params(&request, by_id);
    let forgotten = forgotten(&request, by_id);
    let sessions = &cx.shared.sessions;
    let mut context = match sessions.begin(session, params, &forgotten, cx.arrived) {
        Ok(context) => context,
        Err(error) => return failed(error_code::session(error)),
    };
    let image = cx.image();
    select_partitions(cx, &image, &mut context, &forgotten);
    let (read, status): (Vec<Row>, Vec<PartitionStatus>) =
        read(cx, &image, &mut context, reader, limits)
            .await
            .into_iter()
            .unzip();
    if let Some(throttle) = &cx.throttle
        && !throttle.admit_fetch(read.iter().map(|row| row.records.len()).sum())
    {
        return outcome(cx, context.session_id(), std::iter::empty());
    }
    if (request.max_wait_ms < 10 || request.min_bytes <= 0)
        && !status.iter().any(|partition| partition.has_records)
    {
        cx.peer.client.note(crate::telemetry::Risk::BusyPolling);
    }
    let fresh_id = || rand::random_range(1..=i32::MAX);
    let (session_id, listed) = match sessions.end(&mut context, &status, Instant::now(), fresh_id) {
        Ok(ended) => ended,
        Err(error) => return failed(error_code::session(error)),
    };
    let rows = context.partitions.into_iter().zip(read).zip(listed);
    let rows = rows
        .filter(|(_, listed)| *listed)
        .map(|(((key, _), mut row), _)| {
            if row.error_code == ErrorCode::UnknownTopicId && request.session_epoch > 0 {
                row.error_code = deleted_topic_error(cx, &key.topic).unwrap_or(row.error_code);
            }
            (key.topic, row)
        });
    outcome(cx, session_id, rows)
}

/// Returns the error for a topic that was deleted while it was in a fetch session, or `None` if no
/// deletion is known. Kafka does not return UNKNOWN_TOPIC_ID in this case, because its sessions
/// remember the topic's name.
#[cold]
fn deleted_topic_error(cx: &RequestContext, topic: &TopicKey) -> Option<ErrorCode> {
    let (TopicKey::Id(id), image) = (topic, cx.image()) else {
        return None;
    };
    let id = ottla_types::TopicId::new(*id)?;
    let soft_deleted = image.soft_deleted_topics.get(&id);
    if soft_deleted.is_some_and(|topic| cx.topic_by_name(&image, &topic.name).is_ok()) {
        return Some(ErrorCode::InconsistentTopicId);
    }
    (soft_deleted.is_some() || image.deleted_topics.contains(&id))
        .then_some(ErrorCode::UnknownTopicOrPartition)
}

/// Returns a Fetch response with a top-level error and no partitions.
fn failed(error_code: ErrorCode) -> FetchResponse<File> {
    FetchResponse {
        throttle_time_ms: 0,
        error_code,
        session_id: 0,
        topics: Vec::new(),
        node_endpoints: Vec::new(),
    }
}

/// Determines the consumer type from the replica id. Fetching as a follower is rejected (guarantee
/// `access-control`).
fn reader(cx: &RequestContext, request: &FetchRequest) -> Result<Reader, ErrorCode> {
    let replica_id = if cx.version() >= 15 {
        request.replica_state.replica_id.0
    } else {
        request.replica_id.0
    };
    let has_rack = !request.rack_id.is_empty() && cx.config().server.replication.is_rack_aware;
    match replica_id {
        CONSUMER if cx.version() < 11 => Ok(Reader::LeaderConsumer),
        CONSUMER => Ok(Reader::Consumer {
            rack: has_rack.then(|| ClientRack {
                name: request.rack_id.to_string(),
                listener: cx.peer.listener.clone(),
            }),
        }),
        DEBUG_REPLICA => Ok(Reader::Debug),
        _ => Err(ErrorCode::ClusterAuthorizationFailed),
    }
}

/// Maximum long-poll time for a large Fetch request, which holds request memory while waiting
/// (guarantee `bounded-resources`).
const LARGE_WAIT_MAX: Duration = Duration::from_millis(500);

/// A long poll ends this long before its session does, so that the client gets a response and can log in
/// again without losing its connection.
const SESSION_MARGIN: Duration = Duration::from_millis(100);

struct Limits {
    max_bytes: usize,
    min_bytes: usize,
    deadline: Instant,
    isolation: Isolation,
}

impl Limits {
    fn new(cx: &RequestContext, request: &FetchRequest) -> Limits {
        let max_bytes = response_bytes_max(cx, request.max_bytes);
        Limits {
            max_bytes,
            // A `min_bytes` above `max_bytes` could never be satisfied.
            min_bytes: usize::try_from(request.min_bytes)
                .unwrap_or(0)
                .min(max_bytes),
            deadline: wait_deadline(cx, request.max_wait_ms),
            isolation: match request.isolation_level {
                1 => Isolation::ReadCommitted,
                _ => Isolation::ReadUncommitted,
            },
        }
    }
}

/// Limits a requested response size by `fetch.max.bytes` and by the client's quota.
pub(super) fn response_bytes_max(cx: &RequestContext, requested: i32) -> usize {
    let quota = cx
        .throttle
        .as_ref()
        .map_or(usize::MAX, |throttle| throttle.fetch_bytes_max());
    usize::try_from(requested)
        .unwrap_or(0)
        .min(cx.config().server.network.fetch_max_bytes)
        .min(quota)
}

/// Returns the time at which a long poll ends.
pub(super) fn wait_deadline(cx: &RequestContext, max_wait_ms: i32) -> Instant {
    let mut deadline = cx.deadline(max_wait_ms);
    if let Some(end) = cx.rights.as_ref().and_then(|rights| rights.session_end()) {
        deadline = deadline.min(end.checked_sub(SESSION_MARGIN).unwrap_or(end));
    }
    if cx.frame_bytes > FREE_BYTES {
        deadline.min(cx.arrived + LARGE_WAIT_MAX)
    } else {
        deadline
    }
}

/// Returns the topic id or name, depending on the Fetch version. A zero id never falls back to the
/// name.
fn topic_key(by_id: bool, name: &TopicName, id: Uuid) -> TopicKey {
    if by_id {
        TopicKey::Id(id)
    } else {
        TopicKey::Name(name.0.clone())
    }
}

fn params(request: &FetchRequest, by_id: bool) -> Vec<(PartitionKey, FetchParams)> {
    let partitions = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let topic = topic_key(by_id, &topic.topic, topic.topic_id);
            let params = FetchParams {
                fetch_offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
            };
            (
                PartitionKey {
                    topic,
                    partition: partition.partition,
                },
                params,
            )
        })
    });
    partitions.collect()
}

fn forgotten(request: &FetchRequest, by_id: bool) -> Vec<PartitionKey> {
    let partitions = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| PartitionKey {
            topic: topic_key(by_id, &topic.topic, topic.topic_id),
            partition: *partition,
        })
    });
    partitions.collect()
}

type Row = FetchPartitionResponse<File>;

/// Decides whether a session's fetch may skip its quiet partitions, and takes those out of them that
/// the request has named or `forgotten`.
fn select_partitions(
    cx: &RequestContext,
    image: &Image,
    context: &mut FetchContext,
    forgotten: &[PartitionKey],
) {
    let is_current = |quiet: &&mut QuietPartitions| quiet.is_current(cx.broker(), image);
    let Some(quiet) = context.quiet.as_mut().filter(is_current) else {
        return context.include_quiet();
    };
    for key in context
        .partitions
        .iter()
        .map(|(key, _)| key)
        .chain(forgotten)
    {
        let topic = lookup::topic(image, &key.topic);
        if let Ok(id) = topic.and_then(|topic| lookup::partition(topic, key.partition)) {
            quiet.remove(id);
        }
    }
}

/// Reads the partitions of `context`, and adds to them the quiet ones that have changed. Long-polls only
/// if every requested partition is valid.
async fn read(
    cx: &RequestContext,
    image: &Image,
    context: &mut FetchContext,
    reader: Reader,
    limits: Limits,
) -> Vec<(Row, PartitionStatus)> {
    let mut found = resolve(cx, image, &context.partitions);
    let mut quiet = context.quiet.take();
    let has_quiet = quiet.as_ref().is_some_and(|quiet| !quiet.is_empty());
    if !has_quiet {
        add_hint_for_consumer(cx, image, &mut found);
    }
    if quiet.is_none() && context.is_incremental() {
        quiet = Some(QuietPartitions::new(cx.broker(), image));
    }
    let all_valid = (has_quiet || !found.is_empty()) && found.iter().all(Result::is_ok);
    let committed_only = limits.isolation == Isolation::ReadCommitted;
    let has_rack = matches!(reader, Reader::Consumer { rack: Some(_) });
    let request = |deadline| ottla_broker::FetchRequest {
        partitions: found.iter().flatten().cloned().collect(),
        max_bytes: limits.max_bytes,
        min_bytes: limits.min_bytes,
        deadline,
        isolation: limits.isolation,
        reader: reader.clone(),
        tenant: Some(cx.peer.tenant.clone()),
    };
    let deadline = if all_valid {
        limits.deadline
    } else {
        cx.arrived
    };
    let (mut outcomes, mut quiet) = long_poll(cx, context, request, deadline, quiet).await;
    for outcome in outcomes.split_off(found.iter().flatten().count().min(outcomes.len())) {
        let Some((key, params)) = context.find(&key_of(cx, image, outcome.id)) else {
            // A later request has changed the session, so this response will be refused.
            break;
        };
        // This request has not yet checked the permission for a partition that was quiet.
        let topic = cx.topic(image, &key.topic);
        let partition = topic.and_then(|_| fetch_partition(outcome.id, &params));
        if partition.is_ok() {
            outcomes.push(outcome);
        } else {
            quiet = None;
        }
        found.push(partition);
        context.partitions.push((key, params));
    }
    context.quiet = quiet;
    activity::record_partitions(cx, found.iter().flatten(), &outcomes, committed_only);
    let image = cx.image(); // Reload the metadata, which may have changed during the long poll.
    let mut outcomes = outcomes.into_iter();
    let row_of = |(found, (key, _)): (Result<FetchPartition, ErrorCode>, &(PartitionKey, _))| {
        let outcome = |asked| Ok((asked, outcomes.next().ok_or(ErrorCode::UnknownServerError)?));
        let (asked, outcome) = match found.and_then(outcome) {
            Ok(both) => both,
            Err(code) => return with_status(error_row(key.partition, code), false),
        };
        let mut row = row(&image, cx.version(), key.partition, outcome, committed_only);
        if has_rack && row.error_code == ErrorCode::NotLeaderOrFollower {
            let leader = leader_to_return_to(&image, cx.broker().broker_id(), &asked);
            row.preferred_read_replica = leader.map_or(-1, BrokerId::get);
        }
        let is_quiet = |quiet: &QuietPartitions| quiet.contains(asked.id);
        with_status(row, context.quiet.as_ref().is_some_and(is_quiet))
    };
    found
        .into_iter()
        .zip(&context.partitions)
        .map(row_of)
        .collect()
}

/// Returns how the request's version names the partition `id`, which was looked up in `image`.
fn key_of(cx: &RequestContext, image: &Image, id: PartitionId) -> PartitionKey {
    let uuid = id.topic_id.uuid();
    let topic = match lookup::topic_by_id(image, uuid) {
        Ok(topic) if cx.version() < TOPIC_IDS_VERSION => {
            TopicKey::Name(topic.name.to_string().into())
        }
        Ok(_) | Err(_) => TopicKey::Id(uuid),
    };
    let partition = id.partition.get();
    PartitionKey { topic, partition }
}

/// Returns the leader that broker `local` names as the preferred read replica when it refuses a
/// consumer with a rack. Without that, librdkafka may keep repeating the refused fetch
/// (docs/internals/replication.md#fetching-from-followers).
///
/// librdkafka ignores the error of such a response, and does not refresh its metadata. So this
/// returns `None` if the consumer has sent another leader epoch. It also returns `None` while
/// `local` is in the ISR, where a refusal is temporary or rests on stale metadata.
fn leader_to_return_to(image: &Image, local: BrokerId, asked: &FetchPartition) -> Option<BrokerId> {
    let record = image.partition(asked.id)?;
    let is_current = asked
        .current_leader_epoch
        .is_none_or(|epoch| epoch == record.leader_epoch());
    let is_out_of_sync = !record.isr().contains(&local);
    record.leader().filter(|_| is_current && is_out_of_sync)
}

/// Long-polls until the deadline. Returns early if other requests wait for this request's memory,
/// or if its fetch session is evicted or starts another fetch (guarantee `bounded-resources`).
async fn long_poll(
    cx: &RequestContext,
    context: &FetchContext,
    request: impl Fn(Instant) -> ottla_broker::FetchRequest,
    deadline: Instant,
    quiet: Option<QuietPartitions>,
) -> (Vec<FetchResult>, Option<QuietPartitions>) {
    let fetch = async {
        let Some(quiet) = quiet else {
            return (cx.broker().fetch(request(deadline)).await, None);
        };
        let (outcomes, quiet) = cx.broker().fetch_in_session(request(deadline), quiet).await;
        (outcomes, Some(quiet))
    };
    tokio::select! {
        biased;
        fetched = fetch => return fetched,
        () = cx.shared.budgets.memory.reclaiming(&cx.peer.tenant) => {}
        () = context.superseded() => {}
    }
    (cx.broker().fetch(request(cx.arrived)).await, None)
}

/// Authorizes and looks up the partitions. The partitions of a fetch session are authorized again
/// after every change of the metadata, which has the ACLs.
fn resolve(
    cx: &RequestContext,
    image: &Image,
    partitions: &[(PartitionKey, FetchParams)],
) -> Vec<Result<FetchPartition, ErrorCode>> {
    let mut found = Vec::with_capacity(partitions.len());
    for run in partitions.chunk_by(|(a, _), (b, _)| a.topic == b.topic) {
        let topic = cx.topic(image, &run[0].0.topic);
        found.extend(run.iter().map(|(key, params)| {
            fetch_partition(lookup::partition(topic?, key.partition)?, params)
        }));
    }
    found
}

fn fetch_partition(id: PartitionId, params: &FetchParams) -> Result<FetchPartition, ErrorCode> {
    Ok(FetchPartition {
        id,
        offset: Offset::new(params.fetch_offset).ok_or(ErrorCode::OffsetOutOfRange)?,
        max_bytes: usize::try_from(params.max_bytes).unwrap_or(0),
        current_leader_epoch: LeaderEpoch::new(params.current_leader_epoch),
        last_fetched_epoch: LeaderEpoch::new(params.last_fetched_epoch),
    })
}

fn error_row(partition_index: i32, error_code: ErrorCode) -> Row {
    FetchPartitionResponse {
        partition_index,
        error_code,
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        diverging_epoch: None,
        current_leader: None,
        aborted_transactions: None,
        preferred_read_replica: -1,
        records: Records::Empty,
    }
}

fn row(image: &Image, version: i16, index: i32, outcome: FetchResult, committed_only: bool) -> Row {
    match outcome.result {
        Ok(fetched) => fetched_row(index, fetched, committed_only),
        Err(error) => {
            // Adapt the error code to the API version here, because Fetch responses bypass
            // `RequestContext::respond`.
            let code = error_code::for_api(Api::Fetch, version, error_code::fetch(&error));
            let mut row = error_row(index, code);
            if matches!(
                code,
                ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
            ) {
                let hint = error_code::fetch_hint(&error);
                row.current_leader = current_leader(image, outcome.id, hint);
            }
            row
        }
    }
}

fn fetched_row(index: i32, fetched: FetchedPartition, committed_only: bool) -> Row {
    let aborted = || {
        let pairs = fetched.aborted.iter();
        let pairs = pairs.map(|aborted| (aborted.producer_id.get(), aborted.first_offset.get()));
        let mut pairs = Vec::from_iter(pairs);
        // The protocol prescribes no order, and Kafka uses that of the markers. But kafkajs 2.2.4
        // delivers aborted records unless the list is sorted by first offset.
        pairs.sort_unstable_by_key(|(_, first_offset)| *first_offset);
        pairs
    };
    FetchPartitionResponse {
        partition_index: index,
        error_code: ErrorCode::None,
        high_watermark: fetched.high_watermark.get(),
        last_stable_offset: fetched.last_stable_offset.get(),
        log_start_offset: fetched.log_start_offset.get(),
        diverging_epoch: fetched.diverging.map(|(epoch, end)| EpochEnd {
            epoch: epoch.get(),
            end_offset: end.get(),
        }),
        current_leader: None,
        aborted_transactions: committed_only.then(aborted),
        preferred_read_replica: match fetched.source {
            FetchSource::Redirect(follower) => follower.get(),
            FetchSource::Leader | FetchSource::Follower => -1,
        },
        records: wire_records(fetched.records),
    }
}

pub(super) fn wire_records(records: FetchedRecords) -> Records<File> {
    match records {
        FetchedRecords::Empty => Records::Empty,
        FetchedRecords::Memory(bytes) => Records::Memory(bytes),
        FetchedRecords::File(slice) => Records::File {
            bytes: slice.len,
            slice: File::new(slice),
        },
    }
}

fn with_status(row: Row, is_quiet: bool) -> (Row, PartitionStatus) {
    let status = PartitionStatus {
        high_watermark: row.high_watermark,
        log_start_offset: row.log_start_offset,
        has_records: !row.records.is_empty(),
        must_include: row.error_code != ErrorCode::None
            || row.diverging_epoch.is_some()
            || row.preferred_read_replica >= 0,
        is_quiet,
    };
    (row, status)
}

/// Builds the Fetch response: groups adjacent partitions by topic and adds leader endpoints
/// (KIP-951).
fn outcome(
    cx: &RequestContext,
    session_id: i32,
    rows: impl Iterator<Item = (TopicKey, Row)>,
) -> FetchResponse<File> {
    let mut topics: Vec<FetchTopicResponse<File>> = Vec::new();
    let mut leaders = Vec::new();
    for (topic, row) in rows {
        leaders.extend(row.current_leader.map(|leader| leader.leader_id));
        match topics.last_mut() {
            Some(last) if last.topic == topic => last.partitions.push(row),
            _ => topics.push(FetchTopicResponse {
                topic,
                partitions: vec![row],
            }),
        }
    }
    let node_endpoints = if leaders.is_empty() || cx.version() < 16 {
        Vec::new()
    } else {
        node_endpoints(&cx.image(), &cx.peer.listener, leaders)
    };
    let error_code = ErrorCode::None;
    FetchResponse {
        throttle_time_ms: 0,
        error_code,
        session_id,
        topics,
        node_endpoints,
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};

    use super::*;

    #[test]
    fn a_zero_topic_id_is_unknown_and_does_not_fall_back_to_the_topic_name() {
        let topic = FetchTopic::default().with_partitions(vec![FetchPartition::default()]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        let (key, _) = params(&request, true).remove(0);
        assert_eq!(key.topic, TopicKey::Id(Uuid::nil()));
        let found = lookup::topic(&Image::default(), &key.topic).map(drop);
        assert_eq!(found, Err(ErrorCode::UnknownTopicId));
        let (key, _) = params(&request, false).remove(0);
        assert!(matches!(key.topic, TopicKey::Name(_)));
    }
}
