//! Tests that no first attempt waits for a backoff, and that many groups share their requests.
//!
//! The backoffs here last an hour, so a needless wait makes a test time out.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{
    fake_broker::{FakeCluster, Handler, TOPIC, node_id, respond},
    losing::fetch,
};
use ottla_client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, ErrorCode, IsolationLevel, OffsetSpec,
    TopicPartition,
};
use ottla_wire::{
    Api, StrBytes, decode_request,
    messages::{
        DescribeGroupsRequest, DescribeGroupsResponse, FindCoordinatorRequest,
        FindCoordinatorResponse, ListOffsetsRequest, ListOffsetsResponse,
        describe_groups_response::DescribedGroup,
        find_coordinator_response::Coordinator,
        list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
    },
};
use parking_lot::Mutex;
use tokio::time::timeout;

const HOUR: Duration = Duration::from_secs(3600);
const LIMIT: Duration = Duration::from_secs(20);

fn patient(cluster: &FakeCluster) -> ClientConfig {
    ClientConfig {
        retry_backoff: HOUR,
        retry_backoff_max: HOUR,
        ..ClientConfig::new(cluster.bootstrap())
    }
}

/// Serves a log that starts at offset 0, and returns the APIs of its requests.
fn serve_log(cluster: &FakeCluster) -> Arc<Mutex<Vec<Api>>> {
    let requests = Arc::<Mutex<Vec<Api>>>::default();
    let seen = Arc::clone(&requests);
    let handler: Handler = Box::new(move |model, _, header, body| {
        seen.lock().push(header.api);
        if header.api != Api::ListOffsets {
            return fetch(model, header, body);
        }
        let request: ListOffsetsRequest = decode_request(header.version, body).unwrap();
        let rows = request.topics[0].partitions.iter().map(|row| {
            let found = ListOffsetsPartitionResponse::default().with_offset(0);
            found.with_partition_index(row.partition_index)
        });
        let mut topic = ListOffsetsTopicResponse::default().with_partitions(rows.collect());
        topic.name.0 = StrBytes::from_static_str(TOPIC);
        respond(
            header,
            &ListOffsetsResponse::default().with_topics(vec![topic]),
        )
    });
    cluster.model.lock().handler = Some(handler);
    requests
}

#[tokio::test]
async fn a_look_up_asks_at_once_and_only_for_the_topics_that_it_lacks() {
    let cluster = FakeCluster::start(1).await;
    serve_log(&cluster);
    let admin = Admin::new(patient(&cluster)).unwrap();
    admin.connect(LIMIT).await.unwrap();
    let list = |topic| {
        let wanted = BTreeMap::from([(TopicPartition::new(topic, 0), OffsetSpec::Earliest)]);
        admin.list_offsets(wanted, IsolationLevel::ReadUncommitted)
    };
    let listed = timeout(LIMIT, list(TOPIC)).await.unwrap();
    assert!(listed.values().all(Result::is_ok));
    let requests = cluster.model.lock().metadata_requests;
    list(TOPIC).await;
    assert_eq!(cluster.model.lock().metadata_requests, requests);
    cluster.model.lock().requested_topics.clear();
    let asked = async {
        while cluster.model.lock().requested_topics.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = list("missing") => panic!("the topic does not exist"),
        () = asked => {}
    }
    assert_eq!(
        Vec::from_iter(&cluster.model.lock().requested_topics),
        ["missing"]
    );
}

#[tokio::test]
async fn a_consumer_fetches_at_once_and_never_at_its_end() {
    let cluster = FakeCluster::start(1).await;
    let requests = serve_log(&cluster);
    let mut consumer = Consumer::new(ConsumerConfig::new(patient(&cluster))).unwrap();
    let partition = TopicPartition::new(TOPIC, 0);
    consumer.assign([partition.clone()]).await;
    consumer.seek(&partition, 0).unwrap();
    consumer.stop_at(BTreeMap::from([(partition.clone(), 1)]));
    let polled = consumer.poll(LIMIT).await.unwrap();
    assert_eq!(
        Vec::from_iter(polled.records.iter().map(|record| record.offset)),
        [0]
    );
    let polled = timeout(LIMIT, consumer.poll(HOUR)).await.unwrap().unwrap();
    assert!(polled.is_empty());
    assert_eq!(consumer.position(&partition), Some(1));
    assert_eq!(*requests.lock(), [Api::Fetch]);
}

#[tokio::test]
async fn the_partitions_of_one_leader_share_a_look_up() {
    let cluster = FakeCluster::start(1).await;
    cluster.model.lock().partitions = 2_000;
    let requests = serve_log(&cluster);
    let mut consumer = Consumer::new(ConsumerConfig::new(patient(&cluster))).unwrap();
    let partitions = (0..2_000).map(|index| TopicPartition::new(TOPIC, index));
    consumer.assign(partitions.clone()).await;
    consumer.stop_at(partitions.map(|partition| (partition, 0)).collect());
    timeout(LIMIT, consumer.poll(HOUR)).await.unwrap().unwrap();
    assert_eq!(consumer.positions().len(), 2_000);
    assert_eq!(*requests.lock(), [Api::ListOffsets]);
}

#[tokio::test]
async fn many_groups_share_requests_and_each_gets_its_own_result() {
    let cluster = FakeCluster::start(2).await;
    let described = Arc::<Mutex<Vec<usize>>>::default();
    let sizes = Arc::clone(&described);
    let mut is_loading = true;
    let handler: Handler = Box::new(move |model, broker, header, body| {
        let coordinator = |group: &str| group.parse::<usize>().unwrap() % 2;
        if header.api == Api::FindCoordinator {
            let request: FindCoordinatorRequest = decode_request(header.version, body).unwrap();
            let rows = request.coordinator_keys.iter().rev().map(|key| {
                let (host, port) = &model.addresses[coordinator(key)];
                Coordinator::default()
                    .with_key(key.clone())
                    .with_node_id(node_id(coordinator(key)).into())
                    .with_host(StrBytes::from_string(host.clone()))
                    .with_port((*port).into())
            });
            let response = FindCoordinatorResponse::default().with_coordinators(rows.collect());
            return respond(header, &response);
        }
        let request: DescribeGroupsRequest = decode_request(header.version, body).unwrap();
        sizes.lock().push(request.groups.len());
        let rows = request.groups.into_iter().map(|id| {
            assert_eq!(coordinator(&id.0), broker);
            let code = match &*id.0 {
                "7" => ErrorCode::GroupAuthorizationFailed,
                "8" if std::mem::take(&mut is_loading) => ErrorCode::CoordinatorLoadInProgress,
                _ => ErrorCode::None,
            };
            DescribedGroup::default()
                .with_protocol_data(id.0.clone())
                .with_group_id(id)
                .with_error_code(code.code())
        });
        respond(
            header,
            &DescribeGroupsResponse::default().with_groups(rows.collect()),
        )
    });
    cluster.model.lock().handler = Some(handler);
    let admin = Admin::new(ClientConfig::new(cluster.bootstrap())).unwrap();
    let names = Vec::from_iter((0..600).map(|number| number.to_string()));
    let mut groups = admin
        .describe_groups(&Vec::from_iter(names.iter().map(String::as_str)))
        .await;
    assert!(groups.remove("7").unwrap().is_err());
    assert_eq!(groups.len(), 599);
    for (name, group) in groups {
        assert_eq!(group.unwrap().protocol, name);
    }
    described.lock().sort_unstable();
    assert_eq!(*described.lock(), [1, 50, 50, 250, 250]);
}
