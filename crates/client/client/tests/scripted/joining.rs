//! Tests group membership against a scripted coordinator.

use std::{sync::Arc, time::Duration};

use crate::fake_broker::{FakeCluster, Handler, Model, Reply, TOPIC, node_id, respond};
use bytes::{BufMut, Bytes, BytesMut};
use ottla_client::{ClientConfig, Consumer, ConsumerConfig, ConsumerError, ErrorCode, GroupError};
use ottla_wire::{
    Api, RequestHeader, StrBytes, decode_request,
    messages::{
        FindCoordinatorResponse, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
        LeaveGroupResponse, SyncGroupResponse, find_coordinator_response::Coordinator,
        join_group_response::JoinGroupResponseMember,
    },
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// An encoded empty assignment: version 0, no topics, null user data.
const EMPTY_ASSIGNMENT: &[u8] = &[0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];

/// The state of a fake group coordinator. By default another member is the group leader.
#[derive(Default)]
struct Group {
    coordinator: usize,
    /// The broker that received each JoinGroup request.
    joins: Vec<usize>,
    heartbeats: usize,
    leaves: usize,
    /// Whether to reject every join with FENCED_INSTANCE_ID.
    is_fencing: bool,
    /// Whether a join with a member id hangs forever, as if waiting for other members.
    waits_for_others: bool,
    /// Whether the first join hangs while the coordinator moves to the next broker.
    hangs_and_moves: bool,
    /// Whether the consumer is the group leader, with another member subscribed to [`TOPIC`].
    is_leader: bool,
    /// Whether the JoinGroup response sets `skip_assignment`.
    skips_assignment: bool,
}

async fn start(group: Group) -> (FakeCluster, Arc<Mutex<Group>>) {
    let cluster = FakeCluster::start(2).await;
    let group = Arc::new(Mutex::new(group));
    let served = Arc::clone(&group);
    let handler: Handler = Box::new(move |model, broker, header, body| {
        served.lock().handle(model, broker, header, body)
    });
    cluster.model.lock().handler = Some(handler);
    (cluster, group)
}

impl Group {
    fn handle(
        &mut self,
        model: &Model,
        broker: usize,
        header: &RequestHeader,
        body: Bytes,
    ) -> Reply {
        match header.api {
            Api::FindCoordinator => self.find_coordinator(model, header),
            Api::JoinGroup => {
                let request = decode_request(header.version, body).unwrap();
                self.join(broker, header, &request)
            }
            Api::SyncGroup => {
                let assignment = Bytes::from_static(EMPTY_ASSIGNMENT);
                respond(
                    header,
                    &SyncGroupResponse::default().with_assignment(assignment),
                )
            }
            Api::Heartbeat => {
                self.heartbeats += 1;
                respond(header, &HeartbeatResponse::default())
            }
            Api::LeaveGroup => {
                self.leaves += 1;
                respond(header, &LeaveGroupResponse::default())
            }
            other => panic!("{other:?} is not expected"),
        }
    }

    fn find_coordinator(&self, model: &Model, header: &RequestHeader) -> Reply {
        let (host, port) = &model.addresses[self.coordinator];
        let row = Coordinator::default()
            .with_node_id(node_id(self.coordinator).into())
            .with_host(StrBytes::from_string(host.clone()))
            .with_port((*port).into());
        respond(
            header,
            &FindCoordinatorResponse::default().with_coordinators(vec![row]),
        )
    }

    fn join(&mut self, broker: usize, header: &RequestHeader, request: &JoinGroupRequest) -> Reply {
        self.joins.push(broker);
        if self.waits_for_others {
            if !request.member_id.is_empty() {
                return Reply::Hang;
            }
            let response = JoinGroupResponse::default()
                .with_error_code(ErrorCode::MemberIdRequired.code())
                .with_member_id(StrBytes::from_static_str("member"));
            return respond(header, &response);
        }
        if std::mem::take(&mut self.hangs_and_moves) {
            self.coordinator += 1;
            return Reply::Hang;
        }
        let mut response = JoinGroupResponse::default();
        if self.is_fencing {
            response.error_code = ErrorCode::FencedInstanceId.code();
        }
        response.generation_id = 1;
        response.protocol_type = Some(StrBytes::from_static_str("consumer"));
        response.protocol_name = Some(StrBytes::from_static_str("range"));
        response.leader = StrBytes::from_static_str("another");
        response.member_id = StrBytes::from_static_str("member");
        if self.is_leader {
            response.leader = response.member_id.clone();
            response.skip_assignment = self.skips_assignment;
            let member = |id, metadata| {
                JoinGroupResponseMember::default()
                    .with_member_id(StrBytes::from_static_str(id))
                    .with_metadata(metadata)
            };
            response.members = vec![
                member("member", request.protocols[0].metadata.clone()),
                member("another", subscription(TOPIC)),
            ];
        }
        respond(header, &response)
    }
}

/// Encodes a v0 subscription to one topic.
fn subscription(topic: &str) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    bytes.put_i16(topic.len().try_into().unwrap());
    bytes.put_slice(topic.as_bytes());
    bytes.put_i32(-1);
    bytes.freeze()
}

fn config(cluster: &FakeCluster) -> ConsumerConfig {
    let mut config = ConsumerConfig::new(ClientConfig::new(cluster.bootstrap())).group("g");
    config.heartbeat_interval = Duration::from_millis(50);
    config.client.stall_probe_after = Duration::from_millis(100);
    config
}

pub(crate) async fn until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while !condition() {
        assert!(Instant::now() < deadline, "{description}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn heartbeats_start_before_the_next_poll() {
    let (cluster, group) = start(Group::default()).await;
    let mut consumer = Consumer::new(config(&cluster)).unwrap();
    consumer.subscribe([TOPIC]).await.unwrap();
    consumer.poll(Duration::ZERO).await.unwrap();
    // The join completes and heartbeats start without another poll.
    until("two heartbeats", || group.lock().heartbeats >= 2).await;
    assert_eq!(group.lock().joins, [0]);
    consumer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn join_fails_over_when_the_coordinator_moves() {
    let (cluster, group) = start(Group {
        hangs_and_moves: true,
        ..Group::default()
    })
    .await;
    let mut consumer = Consumer::new(config(&cluster)).unwrap();
    consumer.subscribe([TOPIC]).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(10);
    while group.lock().heartbeats == 0 {
        assert!(Instant::now() < deadline, "{:?}", group.lock().joins);
        consumer.poll(Duration::from_millis(20)).await.unwrap();
    }
    assert_eq!(group.lock().joins, [0, 1]);
    consumer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn unsubscribing_during_a_join_leaves_the_group() {
    let (cluster, group) = start(Group::default()).await;
    let mut consumer = Consumer::new(config(&cluster)).unwrap();
    consumer.subscribe([TOPIC]).await.unwrap();
    consumer.poll(Duration::ZERO).await.unwrap();
    // The JoinGroup request has not reached the coordinator yet.
    assert_eq!(group.lock().joins, [0; 0]);
    consumer.unsubscribe().await;
    until("the member leaves", || group.lock().leaves == 1).await;
    assert_eq!(group.lock().joins, [0]);
    assert_eq!(group.lock().heartbeats, 0);
    consumer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn closing_during_the_first_join_leaves_the_group() {
    let (cluster, group) = start(Group {
        waits_for_others: true,
        ..Group::default()
    })
    .await;
    let mut consumer = Consumer::new(config(&cluster)).unwrap();
    consumer.subscribe([TOPIC]).await.unwrap();
    consumer.poll(Duration::ZERO).await.unwrap();
    until("two joins", || group.lock().joins.len() == 2).await;
    let started = Instant::now();
    consumer.close(Duration::from_secs(5)).await;
    assert_eq!(group.lock().leaves, 1);
    assert!(started.elapsed() < Duration::from_secs(2));
}

#[tokio::test]
async fn a_fenced_member_does_not_join_before_the_next_subscription() {
    let (cluster, group) = start(Group {
        is_fencing: true,
        ..Group::default()
    })
    .await;
    let mut config = config(&cluster);
    config.group_instance_id = Some("one".to_owned());
    let mut consumer = Consumer::new(config).unwrap();
    for joins in 1..=2 {
        consumer.subscribe([TOPIC]).await.unwrap();
        let error = consumer.poll(Duration::from_secs(10)).await.unwrap_err();
        let fenced = matches!(
            error,
            ConsumerError::Group(GroupError::Rejected(ErrorCode::FencedInstanceId))
        );
        assert!(fenced, "{error:?}");
        // Poll for several times the retry backoff, to show that no join is retried.
        consumer.poll(Duration::from_millis(500)).await.unwrap();
        assert_eq!(group.lock().joins.len(), joins);
    }
    consumer.close(Duration::from_secs(5)).await;
}

/// Polls until the coordinator has received `count` joins.
async fn joins(consumer: &mut Consumer, group: &Mutex<Group>, count: usize) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while group.lock().joins.len() < count {
        assert!(Instant::now() < deadline, "{:?}", group.lock().joins);
        consumer.poll(Duration::from_millis(20)).await.unwrap();
    }
}

#[tokio::test]
async fn leader_rejoins_when_another_members_topic_is_created() {
    let (cluster, group) = start(Group {
        is_leader: true,
        ..Group::default()
    })
    .await;
    cluster.model.lock().hides_topic = true;
    let mut config = config(&cluster);
    config.client.metadata_max_age = Duration::from_millis(50);
    let mut consumer = Consumer::new(config).unwrap();
    consumer.subscribe(["own"]).await.unwrap();
    joins(&mut consumer, &group, 1).await;
    cluster.model.lock().hides_topic = false;
    joins(&mut consumer, &group, 2).await;
    consumer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn restarted_static_leader_rejoins_when_partitions_are_added() {
    let (cluster, group) = start(Group {
        is_leader: true,
        skips_assignment: true,
        ..Group::default()
    })
    .await;
    let mut config = config(&cluster);
    config.client.metadata_max_age = Duration::from_millis(50);
    config.group_instance_id = Some("one".to_owned());
    let mut consumer = Consumer::new(config).unwrap();
    consumer.subscribe([TOPIC]).await.unwrap();
    joins(&mut consumer, &group, 1).await;
    until("a heartbeat in the generation", || {
        group.lock().heartbeats > 0
    })
    .await;
    cluster.model.lock().partitions += 1;
    joins(&mut consumer, &group, 2).await;
    consumer.close(Duration::from_secs(5)).await;
}
