//! Tests of replication, failover and restart with in-process brokers.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::cluster::{Cluster, partition, produce, read_all, soon, wait_for};
use ottla_broker::{
    Acks, FetchPartition, FetchRequest, Isolation, NotServed, OffsetQuery, ProduceError, Reader,
    ReplicaRole,
};
use ottla_types::{BrokerId, Offset};

const CONSUMER: Reader = Reader::Consumer { rack: None };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_and_rejoins() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("failover", 1, 3, &[]).await;
    let id = partition(topic, 0);
    let mut expected = Vec::new();
    for round in 0..3 {
        for value in 0..10 {
            let value = format!("r{round}-{value}");
            cluster.produce_all(id, &value).await;
            expected.push(value);
        }
        let leader = cluster.leader(id).await.broker_id().get();
        let killed_at = Instant::now();
        cluster.kill(leader).await;
        let value = format!("r{round}-after");
        cluster.produce_all(id, &value).await;
        expected.push(value);
        let stall = killed_at.elapsed();
        assert!(stall < Duration::from_secs(5), "fast-failover: {stall:?}");
        println!("failover took {stall:?}");
        cluster.start_broker(leader).await;
        cluster.wait_running(leader).await;
        cluster.wait_in_sync(id, 3).await;
    }
    for broker in cluster.brokers.values() {
        let values = read_all(&broker.handle(), id, Reader::LocalReplica).await;
        // This producer is not idempotent, so a retry after the leader died may be a duplicate.
        let mut once = values.clone();
        once.dedup();
        assert_eq!(once, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_far_behind_catches_up_while_the_leader_appends() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster
        .create_topic("catchup", 1, 3, &[("segment.bytes", "4000000")])
        .await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "first").await;
    let leader = cluster.leader(id).await;
    let gone = *cluster
        .brokers
        .keys()
        .find(|b| **b != leader.broker_id().get())
        .unwrap();
    cluster.kill(gone).await;
    let big = "x".repeat(200_000);
    for _ in 0..150 {
        cluster.produce_all(id, &big).await;
    }
    cluster.start_broker(gone).await;
    for value in 0..200 {
        cluster.produce_all(id, &format!("live{value}")).await;
    }
    cluster.wait_in_sync(id, 3).await;
    let values = read_all(&cluster.handle(gone), id, Reader::LocalReplica).await;
    assert_eq!(values.len(), 351);
    assert_eq!(values.last().unwrap(), "live199");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controlled_shutdown_hands_over_and_restarts_clean() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("handover", 6, 3, &[]).await;
    for number in 0..6 {
        cluster
            .produce_all(partition(topic, number), "before")
            .await;
    }
    let started = Instant::now();
    cluster.stop(1).await;
    assert!(started.elapsed() < Duration::from_secs(10));
    for number in 0..6 {
        let id = partition(topic, number);
        assert_ne!(cluster.leader(id).await.broker_id().get(), 1);
        cluster.produce_all(id, "while away").await;
    }
    cluster.start_broker(1).await;
    cluster.wait_running(1).await;
    for number in 0..6 {
        cluster.wait_in_sync(partition(topic, number), 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_restart_loses_no_records_and_a_single_broker_serves_alone() {
    let mut cluster = Cluster::start(1).await;
    let topic = cluster.create_topic("alone", 2, 1, &[]).await;
    let id = partition(topic, 1);
    for value in 0..10 {
        cluster.produce_all(id, &format!("v{value}")).await;
    }
    cluster.kill(1).await;
    cluster.start_broker(1).await;
    cluster.produce_all(id, "after kill").await;
    cluster.stop(1).await;
    cluster.start_broker(1).await;
    cluster.produce_all(id, "after stop").await;
    let values = read_all(&cluster.handle(1), id, CONSUMER).await;
    assert_eq!(values.len(), 12, "{values:?}");
    cluster.delete_topic(topic).await;
    let handle = cluster.handle(1);
    wait_for("the partitions to be deleted", || {
        handle.local_partitions().is_empty()
    })
    .await;
    // A topic recreated with the same name starts empty (guarantee `epoch-fencing`).
    let again = cluster.create_topic("alone", 2, 1, &[]).await;
    cluster.produce_all(partition(again, 1), "new").await;
    assert_eq!(
        read_all(&handle, partition(again, 1), CONSUMER).await,
        ["new"]
    );
    let gone = produce(&handle, id, "old", Acks::All).await;
    assert_eq!(
        gone,
        Err(ProduceError::NotServed(NotServed::UnknownPartition))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_waits_for_records_and_is_woken_by_them() {
    let cluster = Cluster::start(1).await;
    let topic = cluster.create_topic("waits", 1, 1, &[]).await;
    let id = partition(topic, 0);
    let leader = cluster.leader(id).await;
    let request = FetchRequest {
        partitions: vec![FetchPartition {
            id,
            offset: Offset::ZERO,
            max_bytes: 1 << 20,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }],
        max_bytes: 1 << 20,
        min_bytes: 1,
        deadline: Instant::now() + Duration::from_secs(5),
        isolation: Isolation::ReadUncommitted,
        reader: CONSUMER,
        tenant: None,
    };
    let waiting = tokio::spawn({
        let leader = leader.clone();
        let request = request.clone();
        async move { leader.fetch(request).await }
    });
    wait_for("the fetch to wait", || {
        leader.metrics_snapshot().fetch_purgatory_size == 1
    })
    .await;
    let started = Instant::now();
    produce(&leader, id, "here", Acks::Leader).await.unwrap();
    let response = waiting.await.unwrap().remove(0).result.unwrap();
    assert!(!response.records.is_empty());
    assert!(
        started.elapsed() < Duration::from_secs(2),
        "the append must wake the fetch"
    );
    wait_for("the fetch purgatory to empty", || {
        leader.metrics_snapshot().fetch_purgatory_size == 0
    })
    .await;
    let empty = FetchRequest {
        partitions: vec![FetchPartition {
            offset: Offset::saturating(1),
            ..request.partitions[0].clone()
        }],
        deadline: Instant::now() + Duration::from_millis(50),
        ..request
    };
    let response = leader.fetch(empty).await.remove(0).result.unwrap();
    assert!(response.records.is_empty());
    let latest = leader
        .list_offset(
            id,
            None,
            OffsetQuery::Latest,
            Isolation::ReadUncommitted,
            &ottla_ledger::Tenant::named("client"),
            soon(),
        )
        .await
        .unwrap()
        .unwrap();
    assert_eq!(latest.offset, Offset::saturating(1));
    assert_eq!(leader.replica_status(id).unwrap().role, ReplicaRole::Leader);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_with_a_failed_directory_leaves_all_isrs_until_repaired() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("moved", 3, 3, &[]).await;
    let ids: Vec<_> = (0..3).map(|number| partition(topic, number)).collect();
    for id in &ids {
        cluster.produce_all(*id, "before").await;
    }
    // Replace the checkpoint file with a directory, so that the next checkpoint fails.
    let checkpoint = cluster.dir(1).join("replication-offset-checkpoint");
    let _ = std::fs::remove_file(&checkpoint);
    std::fs::create_dir_all(checkpoint.join("in-the-way")).unwrap();
    let started = Instant::now();
    let one = BrokerId(1);
    let records = |cluster: &Cluster| {
        let image = cluster.controller.image();
        ids.iter()
            .map(|id| image.partition(*id).unwrap().clone())
            .collect::<Vec<_>>()
    };
    // Advance the high watermarks to trigger a checkpoint.
    for id in &ids {
        cluster.produce_all(*id, "during").await;
    }
    wait_for("broker 1 to leave all ISRs", || {
        let mut records = records(&cluster).into_iter();
        records.all(|record| record.leader() != Some(one) && !record.isr().contains(&one))
    })
    .await;
    println!("moved within {:?}", started.elapsed());
    for id in &ids {
        cluster.produce_all(*id, "after").await;
    }
    let image = cluster.controller.image();
    assert!(
        !image.broker(one).unwrap().fenced,
        "the broker still serves metadata"
    );
    assert!(image.is_replica_offline(one));
    assert!(
        records(&cluster)
            .iter()
            .all(|record| record.replicas().contains(&one))
    );
    // After a repair and restart, the broker catches up and rejoins the ISRs.
    cluster.kill(1).await;
    std::fs::remove_dir_all(&checkpoint).unwrap();
    cluster.start_broker(1).await;
    for id in &ids {
        cluster.wait_in_sync(*id, 3).await;
    }
}
