//! Tests that the producer loses, duplicates and reorders no records under scripted broker faults.

use std::time::Duration;

use crate::fake_broker::{FakeCluster, Fault, TOPIC};
use ottla_client::{
    Acks, BatchSize, ClientConfig, Codec, DeliveryError, ErrorCode, Producer, ProducerConfig,
    ProducerRecord, SendError,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

fn config(cluster: &FakeCluster) -> ProducerConfig {
    let mut client = ClientConfig::new(cluster.bootstrap());
    client.stall_probe_after = Duration::from_millis(100);
    ProducerConfig::new(client)
}

/// Sends `count` numbered records and waits for all deliveries.
async fn produce(producer: &Producer, count: usize) -> Vec<Result<Option<i64>, DeliveryError>> {
    let mut deliveries = Vec::new();
    for number in 0..count {
        let record = ProducerRecord::to(TOPIC).value(number.to_string());
        deliveries.push(producer.send(record).await.unwrap());
        if number % 3 == 0 {
            tokio::task::yield_now().await;
        }
    }
    let mut results = Vec::new();
    for delivery in deliveries {
        results.push(delivery.await.map(|written| written.offset));
    }
    results
}

fn log(cluster: &FakeCluster) -> Vec<usize> {
    let model = cluster.model.lock();
    model
        .log
        .iter()
        .map(|value| std::str::from_utf8(value).unwrap().parse().unwrap())
        .collect()
}

/// Configures small batches, so that several are in flight at the same time.
fn small_batches(mut config: ProducerConfig) -> ProducerConfig {
    config.batch_size = BatchSize::Fixed(150);
    config.linger = Duration::ZERO;
    config
}

async fn survives(faults: Vec<Option<Fault>>, records: usize) {
    let cluster = FakeCluster::start(3).await;
    cluster.script(faults.clone());
    let producer = Producer::new(small_batches(config(&cluster))).unwrap();
    let results = produce(&producer, records).await;
    assert_eq!(
        log(&cluster),
        (0..records).collect::<Vec<_>>(),
        "{faults:?}"
    );
    for (number, result) in results.into_iter().enumerate() {
        let offset = result.unwrap();
        assert_eq!(offset, Some(i64::try_from(number).unwrap()), "{faults:?}");
    }
    producer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn each_fault_is_retried_transparently() {
    for fault in [
        Fault::CloseBeforeWrite,
        Fault::CloseAfterWrite,
        Fault::MoveLeader,
        Fault::MoveLeaderAfterWrite,
        Fault::MoveLeaderWithHint,
        Fault::HangAndMove,
        Fault::Reject(ErrorCode::NotEnoughReplicas),
        Fault::Reject(ErrorCode::NotLeaderOrFollower),
        Fault::Reject(ErrorCode::CorruptMessage),
    ] {
        // Inject the fault on the first request, among pipelined requests, and twice in a row.
        survives(vec![Some(fault)], 20).await;
        survives(vec![None, None, Some(fault)], 40).await;
        survives(
            vec![None, None, Some(fault), Some(fault), None, Some(fault)],
            60,
        )
        .await;
    }
}

#[tokio::test]
async fn random_faults_neither_duplicate_nor_reorder() {
    let seed: u64 =
        std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let rounds = (0..20).map(|_| {
        let faults = (0..30).map(|_| match random.random_range(0..20) {
            0 | 1 => Some(Fault::CloseBeforeWrite),
            2 | 3 => Some(Fault::CloseAfterWrite),
            4 => Some(Fault::MoveLeader),
            5 => Some(Fault::MoveLeaderAfterWrite),
            6 => Some(Fault::MoveLeaderWithHint),
            7 => Some(Fault::Reject(ErrorCode::NotEnoughReplicas)),
            8 => Some(Fault::Reject(ErrorCode::LeaderNotAvailable)),
            _ => None,
        });
        survives(faults.collect(), 150)
    });
    futures::future::join_all(rounds).await;
}

#[tokio::test]
async fn leader_hint_avoids_a_metadata_request() {
    let cluster = FakeCluster::start(3).await;
    let producer = Producer::new(config(&cluster)).unwrap();
    produce(&producer, 1).await;
    let before = cluster.model.lock().metadata_requests;
    cluster.script([Some(Fault::MoveLeaderWithHint)]);
    let results = produce(&producer, 1).await;
    assert_eq!(results, [Ok(Some(1))]);
    assert_eq!(cluster.model.lock().metadata_requests, before);
    producer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn rejected_batch_fails_alone_and_the_rest_continue_in_a_new_epoch() {
    let cluster = FakeCluster::start(1).await;
    cluster.script([None, Some(Fault::Reject(ErrorCode::InvalidRecord))]);
    let producer = Producer::new(small_batches(config(&cluster))).unwrap();
    let results = produce(&producer, 40).await;
    let failed: Vec<usize> = results
        .iter()
        .enumerate()
        .filter_map(|(number, result)| result.is_err().then_some(number))
        .collect();
    assert!((1..=3).contains(&failed.len()), "{failed:?}");
    for number in &failed {
        let error = results[*number].as_ref().unwrap_err();
        assert!(matches!(
            error,
            DeliveryError::Rejected {
                code: ErrorCode::InvalidRecord,
                ..
            }
        ));
        assert!(!error.may_have_happened());
    }
    let written: Vec<usize> = (0..40).filter(|number| !failed.contains(number)).collect();
    assert_eq!(log(&cluster), written);
}

#[tokio::test]
async fn errors_report_whether_the_write_may_have_happened() {
    let cluster = FakeCluster::start(1).await;
    let mut config = small_batches(config(&cluster));
    config.delivery_timeout = Duration::from_millis(300);
    cluster.script(vec![Some(Fault::CloseAfterWrite); 100]);
    let producer = Producer::new(config.clone()).unwrap();
    let results = produce(&producer, 1).await;
    let error = results[0].as_ref().unwrap_err();
    assert!(matches!(error, DeliveryError::TimedOut { .. }) && error.may_have_happened());

    cluster.model.lock().faults.clear();
    cluster.script(vec![Some(Fault::Reject(ErrorCode::NotEnoughReplicas)); 100]);
    let producer = Producer::new(config).unwrap();
    let results = produce(&producer, 1).await;
    let error = results[0].as_ref().unwrap_err();
    assert!(!error.may_have_happened(), "{error:?}");
}

#[tokio::test]
async fn all_codecs_and_acks_and_old_brokers_work() {
    for codec in [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ] {
        for (acks, api_versions_max, produce_max) in [
            (Acks::All, 4, 13),
            (Acks::Leader, 3, 12),
            (Acks::All, 2, 8),
            (Acks::Leader, 0, 7),
        ] {
            let cluster = FakeCluster::start(1).await;
            cluster.model.lock().api_versions_max = api_versions_max;
            cluster.model.lock().produce_max = produce_max;
            let mut config = config(&cluster).acks(acks);
            config.compression = codec;
            let producer = Producer::new(config).unwrap();
            let results = produce(&producer, 50).await;
            assert!(
                results.iter().all(Result::is_ok),
                "{codec} {acks:?}: {results:?}"
            );
            assert_eq!(log(&cluster), (0..50).collect::<Vec<_>>());
            producer.close(Duration::from_secs(5)).await;
        }
    }
}

#[tokio::test]
async fn send_times_out_when_the_buffer_is_full() {
    let cluster = FakeCluster::start(1).await;
    let mut config = config(&cluster);
    config.buffer_bytes = 5_000;
    config.block_max = Duration::from_millis(200);
    config.linger = Duration::from_secs(60);
    config.batch_size = BatchSize::Fixed(100_000);
    let producer = Producer::new(config).unwrap();
    let record = ProducerRecord::to(TOPIC).value(vec![b'1'; 2_000]);
    let _first = producer.send(record.clone()).await.unwrap();
    let _second = producer.send(record.clone()).await.unwrap();
    let started = tokio::time::Instant::now();
    let error = producer.send(record).await.unwrap_err();
    assert!(
        matches!(error, ottla_client::SendError::BufferFull),
        "{error:?}"
    );
    assert!(started.elapsed() >= Duration::from_millis(200));
    producer.flush().await;
    assert_eq!(cluster.model.lock().log.len(), 2);
}

#[tokio::test]
async fn producer_fails_over_from_an_unresponsive_leader_after_a_late_election() {
    let cluster = FakeCluster::start(2).await;
    let mut config = config(&cluster);
    config.client.stall_probe_after = Duration::from_millis(50);
    let producer = Producer::new(config).unwrap();
    produce(&producer, 1).await;
    cluster.script([Some(Fault::Hang)]);
    let sent = ProducerRecord::to(TOPIC).value("1");
    let delivery = producer.send(sent).await.unwrap();
    // Move the leader only after several metadata refreshes have shown no change.
    let requested = |cluster: &FakeCluster| cluster.model.lock().metadata_requests;
    let before = requested(&cluster);
    let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
    while requested(&cluster) < before + 3 {
        assert!(
            tokio::time::Instant::now() < deadline,
            "metadata was not refreshed"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.model.lock().move_leader();
    let delivered = tokio::time::timeout(Duration::from_secs(5), delivery).await;
    assert_eq!(delivered.unwrap().unwrap().offset, Some(1));
}

#[tokio::test]
async fn producing_to_a_newly_added_partition_refreshes_the_metadata() {
    let cluster = FakeCluster::start(1).await;
    // Disable idempotence, because the fake cluster's partitions share one log.
    let producer = Producer::new(config(&cluster).acks(Acks::Leader)).unwrap();
    produce(&producer, 1).await;
    cluster.model.lock().partitions += 1;
    let record = |partition| ProducerRecord::to(TOPIC).partition(partition).value("1");
    let delivery = producer.send(record(1)).await.unwrap();
    assert_eq!(delivery.await.unwrap().offset, Some(1));
    let error = producer.send(record(2)).await.unwrap_err();
    assert!(matches!(error, SendError::NoSuchPartition(_)), "{error:?}");
    producer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn idle_topic_is_dropped_from_metadata_requests() {
    let cluster = FakeCluster::start(1).await;
    let mut config = config(&cluster);
    config.client.metadata_max_age = Duration::from_millis(50);
    let producer = Producer::new(config).unwrap();
    produce(&producer, 1).await;
    let requested = || cluster.model.lock().metadata_requests;
    let is_forgotten = async || {
        cluster.model.lock().requested_topics.clear();
        let before = requested();
        while requested() < before + 4 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        !cluster.model.lock().requested_topics.contains(TOPIC)
    };
    let forgotten = async { while !is_forgotten().await {} };
    // This topic does not exist, so the send keeps triggering metadata requests.
    let other = producer.send(ProducerRecord::to("other").value("1"));
    tokio::select! {
        sent = other => panic!("{sent:?}"),
        () = forgotten => {}
    }
    assert!(is_forgotten().await, "the idle topic is still requested");
    // Producing to the dropped topic fetches its metadata again.
    assert_eq!(produce(&producer, 1).await, [Ok(Some(1))]);
    producer.close(Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_partition_is_not_starved_by_the_backlog_of_other_partitions() {
    let cluster = FakeCluster::start(1).await;
    cluster.model.lock().partitions = 3;
    let mut config = config(&cluster).acks(Acks::Leader);
    // Allow one batch per request and one request in flight.
    config.batch_size = BatchSize::Fixed(1);
    config.in_flight_max = 1;
    config.request_bytes_max = 200;
    let producer = Producer::new(config).unwrap();
    let mut deliveries = Vec::new();
    for partition in [[0; 30], [1; 30]].concat().into_iter().chain([2]) {
        let record = ProducerRecord::to(TOPIC)
            .partition(partition)
            .value(format!("{partition:0100}"));
        deliveries.push(producer.send(record).await.unwrap());
    }
    futures::future::join_all(deliveries).await;
    let order = log(&cluster);
    assert_eq!(order.len(), 61);
    let position = order.iter().position(|partition| *partition == 2).unwrap();
    assert!(position < 10, "{order:?}");
}

#[tokio::test]
async fn a_flush_ends_when_the_producer_is_closed() {
    let cluster = FakeCluster::start(1).await;
    cluster.script([Some(Fault::Hang)]);
    let producer = Producer::new(config(&cluster)).unwrap();
    let record = || ProducerRecord::to(TOPIC).value("kept");
    let delivery = producer.send(record()).await.unwrap();
    let flushed = tokio::time::timeout(Duration::from_secs(5), producer.flush());
    let closed = producer.close(Duration::from_millis(200));
    let (flushed, ()) = tokio::join!(flushed, closed);
    flushed.unwrap();
    let error = delivery.await.unwrap_err();
    let happened = matches!(
        error,
        DeliveryError::Closed {
            may_have_happened: true
        }
    );
    assert!(happened, "{error:?}");
    assert!(!producer.has_undelivered());
    assert!(matches!(
        producer.send(record()).await,
        Err(SendError::Closed)
    ));
    let later = tokio::time::timeout(Duration::from_secs(5), producer.flush()).await;
    later.unwrap();
}

/// Queues a backlog of 3 MB at once, and returns the size of the largest batch that carried it.
async fn largest_batch(
    change: impl FnOnce(&FakeCluster, ProducerConfig) -> ProducerConfig,
) -> usize {
    let cluster = FakeCluster::start(1).await;
    let producer = Producer::new(change(&cluster, config(&cluster))).unwrap();
    let record = |number| ProducerRecord::to(TOPIC).value(format!("{number:01000}"));
    let records = Vec::from_iter((0..3_000).map(record));
    let mut deliveries = Vec::new();
    let queued = producer.send_all(&records, |delivery| deliveries.push(delivery));
    queued.await.unwrap();
    for (offset, delivery) in (0..).zip(deliveries) {
        assert_eq!(delivery.await.unwrap().offset, Some(offset));
    }
    assert_eq!(log(&cluster), Vec::from_iter(0..3_000));
    let sizes = &cluster.model.lock().batch_sizes;
    sizes.iter().copied().max().unwrap()
}

#[tokio::test]
async fn only_an_idempotent_producer_without_a_size_or_a_throttle_merges_its_backlog() {
    let merged = largest_batch(|_, config| config).await;
    assert!((100_000..=1_000_000).contains(&merged), "{merged}");
    let fixed = |_: &_, config| ProducerConfig {
        batch_size: BatchSize::Fixed(BatchSize::DEFAULT_BYTES),
        ..config
    };
    let throttled = |cluster: &FakeCluster, config| {
        cluster.model.lock().throttle_ms = 1;
        config
    };
    for largest in [
        largest_batch(fixed).await,
        largest_batch(throttled).await,
        largest_batch(|_, config| config.acks(Acks::Leader)).await,
    ] {
        assert!(largest <= BatchSize::DEFAULT_BYTES, "{largest}");
    }
}

#[tokio::test]
async fn a_backlog_survives_faults_and_refusals_of_its_merged_batches() {
    for fault in [
        Fault::CloseAfterWrite,
        Fault::Reject(ErrorCode::MessageTooLarge),
        Fault::Reject(ErrorCode::InvalidRecord),
    ] {
        largest_batch(|cluster, config| {
            cluster.script([None, Some(fault)]);
            config
        })
        .await;
    }
}

#[tokio::test]
async fn sending_many_records_stops_at_the_first_that_cannot_be_queued() {
    let cluster = FakeCluster::start(1).await;
    let producer = Producer::new(config(&cluster)).unwrap();
    let record = |value: String| ProducerRecord::to(TOPIC).value(value);
    let too_large = record("0".repeat(2 << 20));
    for bad in [too_large, record("9".to_owned()).partition(7)] {
        let records = [record("1".to_owned()), bad, record("2".to_owned())];
        let mut queued = 0;
        assert!(producer.send_all(&records, |_| queued += 1).await.is_err());
        assert_eq!(queued, 1);
    }
    producer.flush().await;
    assert_eq!(log(&cluster), [1, 1]);
}
