//! Tests how the consumer reports unreadable and lost partitions.

use std::{sync::Arc, time::Duration};

use crate::{
    consuming::batch,
    fake_broker::{FakeCluster, Handler, Model, Reply, TOPIC, node_id, respond},
    joining::until,
};
use bytes::{BufMut, Bytes, BytesMut};
use ottla_client::{
    Assignor, ClientConfig, Consumer, ConsumerConfig, ConsumerError, ErrorCode, RebalanceEvent,
    TopicPartition,
};
use ottla_wire::{
    Api, RequestHeader, StrBytes, decode_request,
    messages::{
        FetchRequest, FetchResponse, FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse,
        JoinGroupResponse, LeaveGroupResponse, ListOffsetsResponse, OffsetCommitRequest,
        OffsetCommitResponse, OffsetFetchResponse, SyncGroupResponse,
        fetch_response::{FetchableTopicResponse, PartitionData},
        find_coordinator_response::Coordinator,
        offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
    },
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of records in each fetch response.
const RECORDS: i64 = 100;
/// The partition whose fetches fail with TOPIC_AUTHORIZATION_FAILED.
const FORBIDDEN: i32 = 1;

/// A fake coordinator that assigns partition 0 to its only member.
#[derive(Default)]
struct Group {
    joins: usize,
    generation: i32,
    /// The generation of the last heartbeat.
    heartbeat_generation: i32,
    committed: Vec<i64>,
    /// Whether to trigger a rebalance that completes immediately.
    needs_rebalance: bool,
    /// Whether to trigger a rebalance that never completes.
    is_rebalancing: bool,
    /// Whether the coordinator has stopped responding.
    is_silent: bool,
}

impl Group {
    fn handle(&mut self, model: &Model, header: &RequestHeader, body: Bytes) -> Reply {
        match header.api {
            Api::Fetch => return fetch(model, header, body),
            Api::FindCoordinator => return find_coordinator(model, header),
            Api::ListOffsets => return respond(header, &ListOffsetsResponse::default()),
            _ if self.is_silent => return Reply::Hang,
            _ => {}
        }
        match header.api {
            Api::OffsetFetch => respond(header, &OffsetFetchResponse::default()),
            Api::JoinGroup => {
                self.joins += 1;
                if self.is_rebalancing {
                    return Reply::Hang;
                }
                self.needs_rebalance = false;
                self.generation += 1;
                let mut response = JoinGroupResponse::default();
                response.generation_id = self.generation;
                response.protocol_type = Some(StrBytes::from_static_str("consumer"));
                response.protocol_name = Some(StrBytes::from_static_str("cooperative-sticky"));
                response.leader = StrBytes::from_static_str("another");
                response.member_id = StrBytes::from_static_str("member");
                respond(header, &response)
            }
            Api::SyncGroup => {
                let response = SyncGroupResponse::default().with_assignment(assignment());
                respond(header, &response)
            }
            Api::OffsetCommit => self.commit(header, body),
            Api::Heartbeat => {
                let request: HeartbeatRequest = decode_request(header.version, body).unwrap();
                self.heartbeat_generation = request.generation_id;
                let mut response = HeartbeatResponse::default();
                if self.is_rebalancing || self.needs_rebalance {
                    response.error_code = ErrorCode::RebalanceInProgress.code();
                }
                respond(header, &response)
            }
            Api::LeaveGroup => respond(header, &LeaveGroupResponse::default()),
            other => panic!("{other:?} is not expected"),
        }
    }

    fn commit(&mut self, header: &RequestHeader, body: Bytes) -> Reply {
        let request: OffsetCommitRequest = decode_request(header.version, body).unwrap();
        let mut row = OffsetCommitResponsePartition::default();
        if request.generation_id_or_member_epoch == self.generation {
            let offset = request.topics[0].partitions[0].committed_offset;
            self.committed.push(offset);
        } else {
            row.error_code = ErrorCode::IllegalGeneration.code();
        }
        let mut topic = OffsetCommitResponseTopic::default().with_partitions(vec![row]);
        topic.name.0 = StrBytes::from_static_str(TOPIC);
        let response = OffsetCommitResponse::default().with_topics(vec![topic]);
        respond(header, &response)
    }
}

/// Encodes a v0 assignment of partition 0.
fn assignment() -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    bytes.put_i16(TOPIC.len().try_into().unwrap());
    bytes.put_slice(TOPIC.as_bytes());
    bytes.put_i32(1);
    bytes.put_i32(0);
    bytes.put_i32(-1);
    bytes.freeze()
}

fn find_coordinator(model: &Model, header: &RequestHeader) -> Reply {
    let (host, port) = &model.addresses[0];
    let row = Coordinator::default()
        .with_node_id(node_id(0).into())
        .with_host(StrBytes::from_string(host.clone()))
        .with_port((*port).into());
    let response = FindCoordinatorResponse::default().with_coordinators(vec![row]);
    respond(header, &response)
}

/// Serves a fetch from an infinite log.
pub(crate) fn fetch(model: &Model, header: &RequestHeader, body: Bytes) -> Reply {
    let request: FetchRequest = decode_request(header.version, body).unwrap();
    let requested = &request.topics[0];
    let partitions = requested.partitions.iter().map(|requested| {
        let mut data = PartitionData::default().with_partition_index(requested.partition);
        data.preferred_read_replica = (-1).into();
        if requested.partition == FORBIDDEN {
            data.error_code = ErrorCode::TopicAuthorizationFailed.code();
        } else {
            let offsets = requested.fetch_offset..requested.fetch_offset + RECORDS;
            let batches = offsets.map(|offset| batch(offset, model.leader_epoch));
            data.records = Some(Bytes::from(batches.collect::<Vec<_>>().concat()));
        }
        data
    });
    let topic = FetchableTopicResponse::default()
        .with_topic_id(requested.topic_id)
        .with_topic(requested.topic.clone())
        .with_partitions(partitions.collect());
    let response = FetchResponse::default().with_responses(vec![topic]);
    respond(header, &response)
}

async fn start() -> (FakeCluster, Arc<Mutex<Group>>) {
    let cluster = FakeCluster::start(1).await;
    let group = Arc::new(Mutex::new(Group::default()));
    let served = Arc::clone(&group);
    let handler: Handler =
        Box::new(move |model, _, header, body| served.lock().handle(model, header, body));
    cluster.model.lock().handler = Some(handler);
    (cluster, group)
}

fn config(cluster: &FakeCluster) -> ConsumerConfig {
    let mut config = ConsumerConfig::new(ClientConfig::new(cluster.bootstrap()));
    config.poll_records_max = 1;
    config.auto_commit = None;
    config
}

#[tokio::test]
async fn a_fetch_error_is_reported_even_while_another_partition_returns_records() {
    let (cluster, _group) = start().await;
    cluster.model.lock().partitions = 2;
    let mut consumer = Consumer::new(config(&cluster)).unwrap();
    let partitions = [0, FORBIDDEN].map(|index| TopicPartition::new(TOPIC, index));
    consumer.assign(partitions.clone()).await;
    for partition in &partitions {
        consumer.seek(partition, 0).unwrap();
    }
    // A single fetch response contains both the error and the records.
    let error = consumer.poll(Duration::from_secs(10)).await.unwrap_err();
    assert!(matches!(error, ConsumerError::Rejected { .. }), "{error:?}");
    let polled = consumer.poll(Duration::from_secs(10)).await.unwrap();
    assert_eq!(polled.records.len(), 1);
    consumer.close(Duration::from_secs(5)).await;
}

/// Returns a cooperative consumer that has joined the group and owns partition 0.
async fn member(cluster: &FakeCluster) -> Consumer {
    let mut config = config(cluster).group("g");
    config.assignors = vec![Assignor::CooperativeSticky];
    config.heartbeat_interval = Duration::from_millis(50);
    config.session_timeout = Duration::from_millis(600);
    let mut consumer = Consumer::new(config).unwrap();
    consumer.subscribe([TOPIC]).await.unwrap();
    let first = TopicPartition::new(TOPIC, 0);
    let polled = consumer.poll(Duration::from_secs(10)).await.unwrap();
    assert_eq!(
        polled.events,
        [RebalanceEvent::Assigned(vec![first.clone()])]
    );
    consumer.seek(&first, 0).unwrap();
    consumer
}

/// Polls until the member sends its second JoinGroup, sleeping for `pause` after each poll.
async fn begin_rebalance(consumer: &mut Consumer, group: &Mutex<Group>, pause: Duration) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while group.lock().joins < 2 {
        assert!(Instant::now() < deadline);
        consumer.poll(Duration::from_millis(20)).await.unwrap();
        tokio::time::sleep(pause).await;
    }
}

/// Returns a cooperative consumer that is stuck in a rebalance.
async fn stuck_in_rebalance(cluster: &FakeCluster, group: &Mutex<Group>) -> Consumer {
    let mut consumer = member(cluster).await;
    group.lock().is_rebalancing = true;
    begin_rebalance(&mut consumer, group, Duration::from_millis(5)).await;
    consumer
}

#[tokio::test]
async fn cooperative_member_commits_after_a_rebalance_between_polls() {
    let (cluster, group) = start().await;
    let mut consumer = member(&cluster).await;
    group.lock().needs_rebalance = true;
    // Sleep long enough for the rebalance to complete between two polls.
    begin_rebalance(&mut consumer, &group, Duration::from_millis(100)).await;
    until("a heartbeat in the new generation", || {
        group.lock().heartbeat_generation == 2
    })
    .await;
    consumer.commit().await.unwrap();
    let position = consumer.position(&TopicPartition::new(TOPIC, 0)).unwrap();
    assert_eq!(group.lock().committed, [position]);
    consumer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn cooperative_member_keeps_consuming_during_a_rebalance() {
    let (cluster, group) = start().await;
    let mut consumer = stuck_in_rebalance(&cluster, &group).await;
    let until = Instant::now() + Duration::from_millis(1_500);
    while Instant::now() < until {
        let polled = consumer.poll(Duration::from_secs(10)).await.unwrap();
        assert_eq!(polled.events, []);
        assert_eq!(polled.records.len(), 1);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    consumer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_cooperative_member_that_cannot_rejoin_gives_its_partitions_up() {
    let (cluster, group) = start().await;
    let mut consumer = stuck_in_rebalance(&cluster, &group).await;
    group.lock().is_silent = true;
    let deadline = Instant::now() + Duration::from_secs(10);
    let events = loop {
        assert!(
            Instant::now() < deadline,
            "the partitions were never reported lost"
        );
        let polled = consumer.poll(Duration::from_millis(20)).await.unwrap();
        if !polled.events.is_empty() {
            break polled.events;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    let first = TopicPartition::new(TOPIC, 0);
    assert_eq!(events, [RebalanceEvent::Lost(vec![first])]);
    assert!(consumer.assignment().is_empty());
    let polled = consumer.poll(Duration::from_millis(300)).await.unwrap();
    assert!(polled.is_empty());
    consumer.close(Duration::from_millis(100)).await;
}
