//! Tests of DeleteRecords across replicas, and of DescribeProducers.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::cluster::{Cluster, entry, partition, soon, wait_for};
use ottla_broker::{
    Acks, BrokerHandle, DeleteRecordsError, DescribeProducersError, FetchError, FetchPartition,
    FetchRequest, FetchedPartition, Isolation, NotServed, ProduceEntry, Reader,
};
use ottla_records::{BatchBuilder, BatchHeader};
use ottla_types::{BrokerId, Offset, PartitionId};

const SMALL_SEGMENTS: &[(&str, &str)] = &[("segment.bytes", "300")];

fn o(offset: i64) -> Offset {
    Offset::saturating(offset)
}

async fn fill(cluster: &Cluster, id: PartitionId, values: std::ops::Range<usize>) {
    for value in values {
        cluster.produce_all(id, &format!("v{value}")).await;
    }
}

fn log_start(broker: &BrokerHandle, id: PartitionId) -> Offset {
    broker.replica_status(id).unwrap().log_start_offset
}

async fn fetch(
    broker: &BrokerHandle,
    id: PartitionId,
    offset: i64,
    min_bytes: usize,
) -> Result<FetchedPartition, FetchError> {
    let request = FetchRequest {
        partitions: vec![FetchPartition {
            id,
            offset: o(offset),
            max_bytes: 1 << 20,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }],
        max_bytes: 1 << 20,
        min_bytes,
        deadline: soon(),
        isolation: Isolation::ReadUncommitted,
        reader: Reader::Consumer { rack: None },
    };
    broker.fetch(request).await.remove(0).result
}

/// Returns the id of a broker that does not lead the partition.
async fn follower_of(cluster: &Cluster, id: PartitionId) -> i32 {
    let leader = cluster.leader(id).await.broker_id().get();
    [1, 2, 3].into_iter().find(|id| *id != leader).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_deletion_applies_to_every_live_replica() {
    let cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("gone", 1, 3, SMALL_SEGMENTS).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0..30).await;
    let leader = cluster.leader(id).await;
    let below = leader.delete_records(id, Some(o(17)), soon()).await;
    assert_eq!(below, Ok(o(17)));
    for broker in cluster.brokers.values() {
        assert_eq!(log_start(&broker.handle(), id), o(17));
        let dir = cluster.dir(broker.handle().broker_id().get());
        let first = dir.join("gone-0/00000000000000000000.log");
        assert!(
            !first.exists(),
            "segments below the log start must be deleted"
        );
    }
    let fetched = fetch(&leader, id, 17, 0).await.unwrap();
    assert_eq!(fetched.log_start_offset, o(17));
    assert!(!fetched.records.is_empty());
    let rejected = fetch(&leader, id, 16, 0).await.unwrap_err();
    assert!(
        matches!(rejected, FetchError::OffsetOutOfRange { log_start, .. } if log_start == o(17))
    );
    // Deleting below the log start offset is a no-op; above the high watermark it is an error.
    let delete = |before: Option<i64>| leader.delete_records(id, before.map(o), soon());
    assert_eq!(delete(Some(3)).await, Ok(o(17)));
    let high_watermark = o(30);
    let rejected = DeleteRecordsError::OffsetOutOfRange { high_watermark };
    assert_eq!(delete(Some(31)).await, Err(rejected));
    assert_eq!(delete(None).await, Ok(high_watermark));
    assert!(fetch(&leader, id, 30, 0).await.unwrap().records.is_empty());
    fill(&cluster, id, 30..31).await;
    assert!(!fetch(&leader, id, 30, 0).await.unwrap().records.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_deletes() {
    let cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("elsewhere", 1, 2, &[]).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0..2).await;
    let leader = cluster.leader(id).await.broker_id();
    for broker in cluster.brokers.values() {
        let broker = broker.handle();
        if broker.broker_id() == leader {
            continue;
        }
        let rejected = broker.delete_records(id, None, soon()).await.unwrap_err();
        let named = matches!(rejected, DeleteRecordsError::NotServed(NotServed::NotLeader(Some((named, _))))
            if named == leader);
        assert!(named, "{rejected:?}");
    }
    let any = cluster.any();
    let nowhere = any.delete_records(partition(topic, 7), None, soon());
    assert_eq!(
        nowhere.await,
        Err(DeleteRecordsError::NotServed(NotServed::UnknownPartition))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r17_deleted_records_stay_deleted_after_a_power_failure() {
    for seed in 0..3 {
        let mut cluster = Cluster::start_in_memory(3).await;
        let topic = cluster.create_topic("power", 1, 3, &[]).await;
        let id = partition(topic, 0);
        fill(&cluster, id, 0..20).await;
        let leader = cluster.leader(id).await;
        let below = leader.delete_records(id, Some(o(11)), soon()).await;
        assert_eq!(below, Ok(o(11)));
        drop(leader);
        for broker in 1..=3 {
            let files = cluster.memory[&broker].after_power_cut(seed);
            cluster.kill(broker).await;
            cluster.memory.insert(broker, files);
        }
        for broker in 1..=3 {
            cluster.start_broker(broker).await;
        }
        for broker in 1..=3 {
            cluster.wait_running(broker).await;
        }
        cluster.wait_in_sync(id, 3).await;
        for broker in cluster.brokers.values() {
            assert_eq!(log_start(&broker.handle(), id), o(11));
            let end = broker.handle().replica_status(id).unwrap().log_end_offset;
            assert_eq!(end, o(20));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offline_replica_applies_the_deletion_after_restart() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("down", 1, 3, SMALL_SEGMENTS).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0..10).await;
    cluster.wait_in_sync(id, 3).await;
    // Delete first below the offline replica's log end offset, then beyond it.
    for (until, before) in [(20, 5), (40, 33)] {
        let absent = follower_of(&cluster, id).await;
        cluster.kill(absent).await;
        let controller = cluster.controller.clone();
        wait_for("the follower to be fenced", || {
            !controller
                .image()
                .broker(BrokerId(absent))
                .unwrap()
                .in_service()
        })
        .await;
        fill(&cluster, id, until - 10..until).await;
        let leader = cluster.leader(id).await;
        let deleted = leader.delete_records(id, Some(o(before)), soon()).await;
        assert_eq!(deleted, Ok(o(before)), "must not wait for a fenced broker");
        cluster.start_broker(absent).await;
        cluster.wait_running(absent).await;
        cluster.wait_in_sync(id, 3).await;
        let back = cluster.handle(absent);
        wait_for("the log start", || log_start(&back, id) == o(before)).await;
        if until == 20 {
            fill(&cluster, id, 20..30).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_waits_for_a_live_replica_that_lags() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("lagging", 1, 3, &[]).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0..5).await;
    cluster.wait_in_sync(id, 3).await;
    let lagging = follower_of(&cluster, id).await;
    cluster.kill(lagging).await;
    fill(&cluster, id, 5..10).await;
    // Restart the follower with a full disk, so that it cannot catch up.
    cluster.full.insert(lagging);
    cluster.start_broker(lagging).await;
    cluster.wait_running(lagging).await;
    // Wait until the follower has subscribed and rejected records. If it subscribed after the
    // deletion, it would reset to the new log start, which needs no disk space.
    wait_for("the follower to reject records", || {
        let counters = cluster.handle(lagging).metrics_snapshot().counters;
        counters.no_space_rejections > 0
    })
    .await;
    let leader = cluster.leader(id).await;
    let unfenced_at = cluster.controller.image().index;
    assert!(leader.wait_for_image(unfenced_at, soon()).await);
    let deleted = leader.delete_records(id, Some(o(4)), soon()).await;
    assert_eq!(deleted, Ok(o(4)), "deletion needs no disk space (P-23)");
    let deadline = Instant::now() + Duration::from_secs(1);
    let response = leader.delete_records(id, Some(o(8)), deadline).await;
    assert_eq!(response, Err(DeleteRecordsError::TimedOut));
    assert_eq!(log_start(&leader, id), o(8), "deleted despite the timeout");
    drop(leader);
    cluster.kill(lagging).await;
    cluster.full.clear();
    cluster.start_broker(lagging).await;
    cluster.wait_running(lagging).await;
    let leader = cluster.leader(id).await;
    assert_eq!(
        leader.delete_records(id, Some(o(8)), soon()).await,
        Ok(o(8))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_waits_for_eligible_leader_replicas() {
    let mut cluster = Cluster::start(2).await;
    let both = [("min.insync.replicas", "2")];
    let topic = cluster.create_topic("eligible", 1, 2, &both).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0..10).await;
    cluster.wait_in_sync(id, 2).await;
    let leader = cluster.leader(id).await;
    let absent = 3 - leader.broker_id().get();
    cluster.kill(absent).await;
    wait_for("the follower to enter the ELR", || {
        let image = leader.image();
        image.partition(id).unwrap().elr() == [BrokerId(absent)]
    })
    .await;
    let deadline = Instant::now() + Duration::from_millis(500);
    let response = leader.delete_records(id, Some(o(8)), deadline).await;
    assert_eq!(response, Err(DeleteRecordsError::TimedOut), "R-17");
    let waiting = tokio::spawn({
        let leader = leader.clone();
        async move { leader.delete_records(id, Some(o(8)), soon()).await }
    });
    cluster.start_broker(absent).await;
    assert_eq!(waiting.await.unwrap(), Ok(o(8)));
    assert_eq!(log_start(&cluster.handle(absent), id), o(8));
}

/// Builds a batch of twenty records.
fn large_entry(id: PartitionId) -> ProduceEntry {
    let mut builder = BatchBuilder::new(1);
    for _ in 0..20 {
        builder.push(1, None, Some(b"v"), &[]);
    }
    let batch = builder.build();
    let header = BatchHeader::parse(&batch).unwrap();
    ProduceEntry {
        id,
        batch,
        header,
        condition: ottla_broker::AppendCondition::None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_start_inside_a_batch_is_persisted_before_it_is_acknowledged() {
    let mut cluster = Cluster::start(2).await;
    let alone = [("min.insync.replicas", "1")];
    let topic = cluster.create_topic("inside", 1, 2, &alone).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0..1).await;
    cluster.wait_in_sync(id, 2).await;
    let leader = cluster.leader(id).await;
    let follower = 3 - leader.broker_id().get();
    cluster.kill(follower).await;
    let entries = vec![large_entry(id)];
    let produced = leader.produce(entries, Acks::All, soon()).await.remove(0);
    assert_eq!(produced.unwrap().base_offset, o(1));
    let deleted = leader.delete_records(id, Some(o(15)), soon()).await;
    assert_eq!(deleted, Ok(o(15)));
    // The follower resets to a log start offset inside the batch and receives the whole batch.
    cluster.checkpoint_interval_ms = 3_600_000;
    cluster.start_broker(follower).await;
    cluster.wait_running(follower).await;
    cluster.wait_in_sync(id, 2).await;
    let deleted = leader.delete_records(id, Some(o(15)), soon()).await;
    assert_eq!(deleted, Ok(o(15)), "persisted on both replicas");
    cluster.kill(leader.broker_id().get()).await;
    assert_eq!(cluster.leader(id).await.broker_id().get(), follower);
    cluster.kill(follower).await;
    cluster.start_broker(follower).await;
    let elected = cluster.leader(id).await;
    assert_eq!(log_start(&elected, id), o(15), "R-17");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_waiting_below_the_new_log_start_fails_immediately() {
    let cluster = Cluster::start(1).await;
    let topic = cluster.create_topic("waiting", 1, 1, &[]).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0..5).await;
    let leader = cluster.leader(id).await;
    let waiting = tokio::spawn({
        let leader = leader.clone();
        async move { fetch(&leader, id, 2, 1 << 20).await }
    });
    let began = Instant::now();
    wait_for("the fetch to wait", || {
        leader.metrics_snapshot().fetch_purgatory_size > 0
    })
    .await;
    leader.delete_records(id, Some(o(4)), soon()).await.unwrap();
    let response = waiting.await.unwrap().unwrap_err();
    assert!(
        matches!(response, FetchError::OffsetOutOfRange { .. }),
        "{response:?}"
    );
    assert!(began.elapsed() < Duration::from_secs(5));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_describes_the_same_producers() {
    let cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("known", 1, 2, &[]).await;
    let id = partition(topic, 0);
    let leader = cluster.leader(id).await;
    for (producer, sequence) in [(9, 0), (7, 0), (9, 1)] {
        let entries = vec![entry(id, "v", Some((producer, 3, sequence)))];
        leader
            .produce(entries, Acks::All, soon())
            .await
            .remove(0)
            .unwrap();
    }
    // Producer state must survive the deletion of the producers' records.
    leader.delete_records(id, None, soon()).await.unwrap();
    let replicas = cluster
        .controller
        .image()
        .partition(id)
        .unwrap()
        .replicas()
        .to_vec();
    for broker in cluster.brokers.values() {
        let broker = broker.handle();
        let described = broker.describe_producers(id).await;
        if !replicas.contains(&broker.broker_id()) {
            assert!(matches!(
                described,
                Err(DescribeProducersError::NotServed(NotServed::NotLeader(_)))
            ));
            continue;
        }
        let described = described.unwrap().into_iter().map(|producer| {
            assert_eq!(producer.producer_epoch.get(), 3);
            assert_eq!(producer.transaction_start_offset, None);
            (producer.producer_id.get(), producer.last_sequence)
        });
        assert_eq!(described.collect::<Vec<_>>(), [(7, Some(0)), (9, Some(1))]);
    }
    let nowhere = cluster.any().describe_producers(partition(topic, 7)).await;
    assert_eq!(
        nowhere,
        Err(DescribeProducersError::NotServed(
            NotServed::UnknownPartition
        ))
    );
}

/// Deletes a producer's only batch, and checks that a follower which lacks it learns the producer.
/// The follower is offline meanwhile, or loses power afterwards with `power_cut` as the seed.
async fn restart_follower_without_a_deleted_batch(power_cut: Option<u64>) {
    let mut cluster = Cluster::start_in_memory(3).await;
    let mode_page = [("flush.messages", "1000")];
    let id = partition(cluster.create_topic("lacks", 1, 3, &mode_page).await, 0);
    fill(&cluster, id, 0..1).await;
    cluster.wait_in_sync(id, 3).await;
    let follower = follower_of(&cluster, id).await;
    if power_cut.is_none() {
        cluster.stop(follower).await;
    }
    let leader = cluster.leader(id).await;
    let entries = vec![entry(id, "v", Some((7, 0, 0)))];
    let mut produced = leader.produce(entries, Acks::All, soon()).await;
    produced.remove(0).unwrap();
    assert_eq!(leader.delete_records(id, None, soon()).await, Ok(o(2)));
    if let Some(seed) = power_cut {
        let files = cluster.memory[&follower].after_power_cut(seed);
        cluster.kill(follower).await;
        cluster.memory.insert(follower, files);
    }
    cluster.start_broker(follower).await;
    cluster.wait_running(follower).await;
    fill(&cluster, id, 2..3).await;
    cluster.wait_in_sync(id, 3).await;
    let described = cluster.handle(follower).describe_producers(id).await;
    assert_eq!(described, leader.describe_producers(id).await);
    assert_eq!(described.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p8_a_follower_that_missed_a_deleted_batch_learns_its_producer() {
    restart_follower_without_a_deleted_batch(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p8_a_follower_that_lost_a_deleted_batch_learns_its_producer() {
    for seed in 0..3 {
        restart_follower_without_a_deleted_batch(Some(seed)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_replica_copies_the_whole_log_after_an_unclean_election() {
    let mut cluster = Cluster::start(2).await;
    let unclean = ("unclean.leader.election.enable", "true");
    let configs = [("min.insync.replicas", "1"), unclean];
    let topic = cluster.create_topic("emptied", 1, 2, &configs).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0..10).await;
    cluster.wait_in_sync(id, 2).await;
    let emptied = cluster.leader(id).await.broker_id().get();
    let shorter = 3 - emptied;
    cluster.kill(shorter).await;
    fill(&cluster, id, 10..20).await;
    let leader = cluster.leader(id).await;
    assert_eq!(leader.delete_records(id, None, soon()).await, Ok(o(20)));
    drop(leader);
    cluster.stop(emptied).await;
    cluster.start_broker(shorter).await;
    fill(&cluster, id, 20..35).await;
    cluster.start_broker(emptied).await;
    cluster.wait_in_sync(id, 2).await;
    let back = cluster.handle(emptied).replica_status(id).unwrap();
    assert_eq!(
        (back.log_start_offset, back.log_end_offset),
        (o(0), o(25)),
        "R-4"
    );
}
