//! Tests the admin client against scripted brokers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{
    fake_broker::{FakeCluster, Handler, Reply, TOPIC, respond},
    joining::until,
};
use bytes::Bytes;
use ottla_client::{
    Admin, AdminError, BrokerId, ClientConfig, ConfigResource, ElectionType, ErrorCode,
    RequestError, TopicPartition,
};
use ottla_wire::{
    Api, RequestHeader, StrBytes, decode_request,
    messages::{
        DeleteRecordsRequest, DeleteRecordsResponse, DescribeClusterResponse, ListGroupsResponse,
        ListOffsetsResponse, ListTransactionsResponse,
        delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
        list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
    },
};
use parking_lot::Mutex;

/// A fake log that keeps growing while two DeleteRecords attempts fail.
#[derive(Default)]
struct Log {
    /// The offset of each DeleteRecords request.
    deletions: Vec<i64>,
}

impl Log {
    fn handle(&mut self, header: &RequestHeader, body: Bytes) -> Reply {
        match header.api {
            Api::ListOffsets => self.list_offsets(header),
            Api::DeleteRecords => self.delete_records(header, body),
            other => panic!("{other:?} is not expected"),
        }
    }

    fn list_offsets(&self, header: &RequestHeader) -> Reply {
        let end = if self.deletions.is_empty() { 10 } else { 20 };
        let row = ListOffsetsPartitionResponse::default().with_offset(end);
        let mut topic = ListOffsetsTopicResponse::default().with_partitions(vec![row]);
        topic.name.0 = StrBytes::from_static_str(TOPIC);
        let response = ListOffsetsResponse::default().with_topics(vec![topic]);
        respond(header, &response)
    }

    fn delete_records(&mut self, header: &RequestHeader, body: Bytes) -> Reply {
        let request: DeleteRecordsRequest = decode_request(header.version, body).unwrap();
        self.deletions.push(request.topics[0].partitions[0].offset);
        let code = match self.deletions.len() {
            1 => ErrorCode::NotLeaderOrFollower,
            // The new leader's high watermark has not caught up yet.
            2 => ErrorCode::OffsetOutOfRange,
            _ => ErrorCode::None,
        };
        let row = DeleteRecordsPartitionResult::default()
            .with_error_code(code.code())
            .with_low_watermark(10);
        let mut topic = DeleteRecordsTopicResult::default().with_partitions(vec![row]);
        topic.name.0 = StrBytes::from_static_str(TOPIC);
        let response = DeleteRecordsResponse::default().with_topics(vec![topic]);
        respond(header, &response)
    }
}

#[tokio::test]
async fn deleting_all_records_keeps_those_appended_during_retries() {
    let cluster = FakeCluster::start(1).await;
    let log: Arc<Mutex<Log>> = Arc::default();
    let served = Arc::clone(&log);
    let handler: Handler = Box::new(move |_, _, header, body| served.lock().handle(header, body));
    cluster.model.lock().handler = Some(handler);
    let admin = Admin::new(ClientConfig::new(cluster.bootstrap())).unwrap();
    let partition = TopicPartition::new(TOPIC, 0);
    let all = BTreeMap::from([(partition.clone(), None)]);
    let mut deleted = admin.delete_records(all).await;
    assert_eq!(deleted.remove(&partition).unwrap().unwrap(), 10);
    assert_eq!(log.lock().deletions, [10, 10, 10]);
    admin.close().await;
}

#[tokio::test]
async fn listing_groups_or_transactions_retries_while_a_coordinator_is_loading() {
    let cluster = FakeCluster::start(1).await;
    let codes = [ErrorCode::CoordinatorLoadInProgress, ErrorCode::None];
    let mut codes = codes.map(ErrorCode::code).into_iter().cycle();
    let handler: Handler = Box::new(move |_, _, header, _| {
        let code = codes.next().unwrap();
        match header.api {
            Api::ListGroups => {
                respond(header, &ListGroupsResponse::default().with_error_code(code))
            }
            _ => respond(
                header,
                &ListTransactionsResponse::default().with_error_code(code),
            ),
        }
    });
    cluster.model.lock().handler = Some(handler);
    let admin = Admin::new(ClientConfig::new(cluster.bootstrap())).unwrap();
    admin.list_transactions().await.unwrap();
    admin.list_groups().await.unwrap();
    admin.close().await;
}

#[tokio::test]
async fn dropped_admin_sends_no_requests() {
    let cluster = FakeCluster::start(1).await;
    let handler: Handler =
        Box::new(|_, _, header, _| respond(header, &DescribeClusterResponse::default()));
    cluster.model.lock().handler = Some(handler);
    let mut config = ClientConfig::new(cluster.bootstrap());
    config.metadata_max_age = Duration::from_millis(20);
    let admin = Admin::new(config).unwrap();
    admin.describe_cluster().await.unwrap();
    let requested = || cluster.model.lock().metadata_requests;
    let before = requested();
    until("metadata is refreshed", || requested() > before).await;
    drop(admin);
    // Wait for requests that were already in flight.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let last = requested();
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(requested(), last);
}

#[tokio::test]
async fn request_to_an_unknown_broker_fails_quickly() {
    let cluster = FakeCluster::start(1).await;
    let admin = Admin::new(ClientConfig::new(cluster.bootstrap())).unwrap();
    let resource = ConfigResource::Broker(BrokerId(9));
    let described = admin.describe_configs(&resource);
    let described = tokio::time::timeout(Duration::from_secs(2), described).await;
    let error = described.unwrap().unwrap_err();
    let is_unknown = matches!(
        error,
        AdminError::Request(RequestError::UnknownBroker(BrokerId(9)))
    );
    assert!(is_unknown, "{error:?}");
    admin.close().await;
}

#[tokio::test]
async fn a_feature_dry_run_is_not_sent_in_a_version_that_would_apply_it() {
    let cluster = FakeCluster::start(1).await;
    let admin = Admin::new(ClientConfig::new(cluster.bootstrap())).unwrap();
    let result = admin.update_features(&BTreeMap::new(), true).await;
    assert!(matches!(result, Err(AdminError::Request(error)) if !error.may_have_happened()));
}

#[tokio::test]
async fn an_unclean_election_is_not_sent_in_a_version_that_has_only_preferred_ones() {
    let cluster = FakeCluster::start(1).await;
    let admin = Admin::new(ClientConfig::new(cluster.bootstrap())).unwrap();
    let result = admin.elect_leaders(ElectionType::Unclean, None).await;
    assert!(matches!(result, Err(AdminError::Request(error)) if !error.may_have_happened()));
}
