//! Tests the transactional producer's requests and error handling against scripted brokers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_client::{
    ClientConfig, CommittedOffset, Consumer, ConsumerConfig, ErrorCode, ProducerConfig,
    ProducerRecord, TopicPartition, TransactionConfig,
    TransactionError::{Abortable, Fatal, InvalidUse, TimedOut},
    TransactionalProducer,
};
use ottla_wire::{
    Api, decode_request,
    messages::{
        AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse,
        FindCoordinatorResponse, TxnOffsetCommitResponse, find_coordinator_response::Coordinator,
    },
};
use parking_lot::Mutex;

use crate::fake_broker::{FakeCluster, Fault, TOPIC, respond};

struct Fixture {
    cluster: FakeCluster,
    producer: TransactionalProducer,
    /// The error code of EndTxn responses.
    end_error: Arc<Mutex<ErrorCode>>,
}

impl Fixture {
    async fn start(transaction_version: i16) -> Fixture {
        let cluster = FakeCluster::start(1).await;
        let end_error = Arc::new(Mutex::new(ErrorCode::None));
        let error = Arc::clone(&end_error);
        cluster.model.lock().transaction_version = transaction_version;
        cluster.model.lock().handler = Some(Box::new(move |model, _, header, body| {
            let mut name = format!("{:?} v{}", header.api, header.version);
            let reply = match header.api {
                Api::FindCoordinator => {
                    let (host, port) = model.addresses[0].clone();
                    let row = Coordinator::default()
                        .with_node_id(1.into())
                        .with_host(host.into())
                        .with_port(port.into());
                    let response = FindCoordinatorResponse::default().with_coordinators(vec![row]);
                    return respond(header, &response);
                }
                Api::AddPartitionsToTxn => respond(header, &AddPartitionsToTxnResponse::default()),
                Api::AddOffsetsToTxn => respond(header, &AddOffsetsToTxnResponse::default()),
                Api::TxnOffsetCommit => respond(header, &TxnOffsetCommitResponse::default()),
                _ => {
                    let request: EndTxnRequest = decode_request(header.version, body).unwrap();
                    name += if request.committed {
                        " commit"
                    } else {
                        " abort"
                    };
                    let response = EndTxnResponse::default()
                        .with_error_code(error.lock().code())
                        .with_producer_id(request.producer_id)
                        .with_producer_epoch(request.producer_epoch + 1);
                    respond(header, &response)
                }
            };
            model.transaction_requests.push(name);
            reply
        }));
        let mut config = ProducerConfig::new(ClientConfig::new(cluster.bootstrap()));
        config.block_max = Duration::from_secs(1);
        config.linger = Duration::from_secs(60);
        let producer = TransactionalProducer::init(config, &TransactionConfig::new("id")).await;
        Fixture {
            cluster,
            producer: producer.unwrap(),
            end_error,
        }
    }

    async fn begin_and_send(&mut self) {
        self.producer.begin().unwrap();
        for value in ["a", "b"] {
            let record = ProducerRecord::to(TOPIC).value(value);
            self.producer.send(record).await.unwrap();
        }
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.cluster.model.lock().transaction_requests)
    }
}

/// Commits two transactions and an empty one. Returns the requests after the first transaction.
async fn requests_of_second_transaction(version: i16) -> Vec<String> {
    let mut fixture = Fixture::start(version).await;
    let client = ClientConfig::new(fixture.cluster.bootstrap());
    let mut consumer = Consumer::new(ConsumerConfig::new(client).group("group")).unwrap();
    let offsets = BTreeMap::from([(TopicPartition::new(TOPIC, 0), CommittedOffset::new(5))]);
    let offsets = consumer.group_offsets(offsets).unwrap();
    for _ in 0..2 {
        fixture.take_requests();
        fixture.begin_and_send().await;
        fixture.producer.send_offsets(&offsets).await.unwrap();
        fixture.producer.commit().await.unwrap();
    }
    fixture.producer.begin().unwrap();
    fixture.producer.commit().await.unwrap();
    fixture.take_requests()
}

#[tokio::test]
async fn transaction_version_1_adds_partitions_and_continues_sequences_across_commits() {
    let expected = [
        "AddPartitionsToTxn v3",
        "AddOffsetsToTxn v4",
        "TxnOffsetCommit v4",
        "Produce v11 epoch 0 sequence 2",
        "EndTxn v4 commit",
    ];
    assert_eq!(requests_of_second_transaction(1).await, expected);
}

#[tokio::test]
async fn transaction_version_2_starts_each_transaction_in_a_new_epoch() {
    let expected = [
        "TxnOffsetCommit v5",
        "Produce v13 epoch 1 sequence 0",
        "EndTxn v5 commit",
    ];
    assert_eq!(requests_of_second_transaction(2).await, expected);
}

#[tokio::test]
async fn a_failed_record_prevents_the_commit_and_the_abort_bumps_the_epoch() {
    for version in [1, 2] {
        for code in [
            ErrorCode::InvalidRecord,
            ErrorCode::OutOfOrderSequenceNumber,
        ] {
            let mut fixture = Fixture::start(version).await;
            fixture.cluster.script([Some(Fault::Reject(code))]);
            fixture.begin_and_send().await;
            let result = fixture.producer.commit().await;
            assert!(matches!(result, Err(Abortable(cause)) if cause.code() == Some(code)));
            assert!(matches!(fixture.producer.commit().await, Err(Abortable(_))));
            fixture.producer.abort().await.unwrap();
            assert!(!fixture.take_requests().concat().contains("commit"));
            fixture.begin_and_send().await;
            fixture.producer.commit().await.unwrap();
            assert!(
                fixture
                    .take_requests()
                    .concat()
                    .contains("epoch 1 sequence 0")
            );
        }
    }
}

#[tokio::test]
async fn an_abort_discards_unsent_records() {
    let mut fixture = Fixture::start(2).await;
    fixture.begin_and_send().await;
    fixture.producer.abort().await.unwrap();
    assert_eq!(fixture.take_requests(), ["EndTxn v5 abort"]);
}

#[tokio::test]
async fn a_commit_with_an_unknown_outcome_can_only_be_retried() {
    let mut fixture = Fixture::start(2).await;
    fixture.begin_and_send().await;
    *fixture.end_error.lock() = ErrorCode::CoordinatorNotAvailable;
    assert!(matches!(fixture.producer.commit().await, Err(TimedOut(_))));
    assert!(matches!(fixture.producer.abort().await, Err(InvalidUse(_))));
    assert!(matches!(fixture.producer.begin(), Err(InvalidUse(_))));
    *fixture.end_error.lock() = ErrorCode::None;
    fixture.producer.commit().await.unwrap();
}

#[tokio::test]
async fn a_fenced_producer_fails_permanently() {
    let mut fixture = Fixture::start(2).await;
    fixture.begin_and_send().await;
    *fixture.end_error.lock() = ErrorCode::ProducerFenced;
    assert!(matches!(fixture.producer.commit().await, Err(Fatal(_))));
    assert!(matches!(fixture.producer.abort().await, Err(Fatal(_))));
    assert!(matches!(fixture.producer.begin(), Err(Fatal(_))));
}
