//! Tests of replication, failover and restart with in-process brokers.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::cluster::{Cluster, entry, partition, produce, read_all, soon, wait_for};
use ottla_broker::{
    Acks, FetchError, FetchPartition, FetchRequest, Isolation, NotServed, OffsetQuery,
    ProduceError, Reader, ReplicaRole,
};
use ottla_metadata::Command;
use ottla_types::Offset;

const CONSUMER: Reader = Reader::Consumer { rack: None };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_record_is_on_every_in_sync_replica() {
    let cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("orders", 3, 3, &[]).await;
    for number in 0..3 {
        let id = partition(topic, number);
        let leader = cluster.leader(id).await;
        for value in 0..20 {
            let produced = produce(&leader, id, &format!("v{value}"), Acks::All)
                .await
                .unwrap();
            assert_eq!(produced.base_offset, Offset::saturating(value));
        }
        cluster.wait_in_sync(id, 3).await;
        for broker in cluster.brokers.values() {
            let status = broker.handle().replica_status(id).unwrap();
            assert_eq!(status.flushed_offset, Offset::saturating(20));
            let local = read_all(&broker.handle(), id, Reader::LocalReplica).await;
            assert_eq!(local, (0..20).map(|v| format!("v{v}")).collect::<Vec<_>>());
        }
        assert_eq!(read_all(&leader, id, CONSUMER).await.len(), 20);
    }
}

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
        assert!(stall < Duration::from_secs(5), "F-1: {stall:?}");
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
        assert_eq!(once, expected, "P-2, P-10");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_log_is_truncated_by_leader_epoch() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("diverge", 1, 3, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "common").await;
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await;
    let old = leader.broker_id().get();
    // Kill both followers, then append records that only the leader has.
    let others: Vec<i32> = cluster
        .brokers
        .keys()
        .copied()
        .filter(|b| *b != old)
        .collect();
    for other in &others {
        cluster.kill(*other).await;
    }
    for value in 0..5 {
        let _ = produce(&leader, id, &format!("lost{value}"), Acks::Leader).await;
    }
    assert_eq!(
        leader.replica_status(id).unwrap().log_end_offset,
        Offset::saturating(6)
    );
    assert_eq!(
        read_all(&leader, id, CONSUMER).await,
        ["common"],
        "P-4: uncommitted records are invisible"
    );
    drop(leader);
    cluster.kill(old).await;
    // Restart the old leader too: if the ISR shrank to it, no other replica can be elected.
    for id in others.iter().copied().chain([old]) {
        cluster.start_broker(id).await;
    }
    for id in others.iter().copied().chain([old]) {
        cluster.wait_running(id).await;
    }
    cluster.produce_all(id, "after").await;
    cluster.wait_in_sync(id, 3).await;
    let first = read_all(&cluster.handle(1), id, Reader::LocalReplica).await;
    assert_eq!(first.first().map(String::as_str), Some("common"));
    assert_eq!(first.last().map(String::as_str), Some("after"));
    for broker in cluster.brokers.values() {
        let values = read_all(&broker.handle(), id, Reader::LocalReplica).await;
        assert_eq!(values, first, "R-2");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idempotent_retry_returns_the_original_offset() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("idempotent", 1, 3, &[]).await;
    let id = partition(topic, 0);
    let leader = cluster.leader(id).await;
    let send = |broker: ottla_broker::BrokerHandle, sequence: i32| async move {
        let entries = vec![entry(id, &format!("s{sequence}"), Some((7, 0, sequence)))];
        broker.produce(entries, Acks::All, soon()).await.remove(0)
    };
    // Send five batches together, so that sequences are checked within one group commit.
    let responses: Vec<_> = (0..5)
        .map(|sequence| {
            let entries = vec![entry(id, &format!("s{sequence}"), Some((7, 0, sequence)))];
            leader.produce(entries, Acks::All, soon())
        })
        .collect();
    for (sequence, response) in responses.into_iter().enumerate() {
        let produced = response.await.remove(0).unwrap();
        assert_eq!(produced.base_offset.get(), i64::try_from(sequence).unwrap());
    }
    assert_eq!(
        send(leader.clone(), 2).await.unwrap().base_offset,
        Offset::saturating(2)
    );
    assert_eq!(
        send(leader.clone(), 9).await,
        Err(ProduceError::OutOfOrderSequence)
    );
    // The new leader must deduplicate the same batches (R-16, P-8).
    let old = leader.broker_id().get();
    drop(leader);
    cluster.kill(old).await;
    let leader = cluster.leader(id).await;
    wait_for("the isr to shrink", || {
        cluster
            .controller
            .image()
            .partition(id)
            .is_some_and(|record| record.isr().len() == 2)
    })
    .await;
    assert_eq!(
        send(leader.clone(), 4).await.unwrap().base_offset,
        Offset::saturating(4)
    );
    assert_eq!(
        send(leader.clone(), 5).await.unwrap().base_offset,
        Offset::saturating(5)
    );
    assert_eq!(read_all(&leader, id, CONSUMER).await.len(), 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_min_isr_acks_all_is_rejected_and_reads_continue() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster
        .create_topic("minisr", 1, 3, &[("min.insync.replicas", "2")])
        .await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "one").await;
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await;
    let others: Vec<i32> = cluster
        .brokers
        .keys()
        .copied()
        .filter(|b| *b != leader.broker_id().get())
        .collect();
    for other in &others {
        cluster.kill(*other).await;
    }
    wait_for("the isr to shrink", || {
        leader
            .replica_status(id)
            .is_some_and(|status| status.isr.len() == 1)
    })
    .await;
    let rejected = produce(&leader, id, "two", Acks::All).await;
    assert!(
        matches!(rejected, Err(ProduceError::NotEnoughReplicas { .. })),
        "{rejected:?}"
    );
    produce(&leader, id, "three", Acks::Leader).await.unwrap();
    assert_eq!(read_all(&leader, id, CONSUMER).await, ["one"], "P-5");
    cluster.start_broker(others[0]).await;
    wait_for("the isr to grow", || {
        leader
            .replica_status(id)
            .is_some_and(|status| status.isr.len() == 2)
    })
    .await;
    cluster.produce_all(id, "four").await;
    assert_eq!(
        read_all(&leader, id, CONSUMER).await,
        ["one", "three", "four"]
    );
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
async fn a_full_restart_loses_nothing_and_a_single_broker_serves_alone() {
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
    // A topic recreated with the same name starts empty.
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
    };
    let waiting = tokio::spawn({
        let (leader, request) = (leader.clone(), request.clone());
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
            soon(),
        )
        .await
        .unwrap()
        .unwrap();
    assert_eq!(latest.offset, Offset::saturating(1));
    assert_eq!(leader.replica_status(id).unwrap().role, ReplicaRole::Leader);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_current_leader_can_confirm_leadership() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("confirm", 1, 3, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "a").await;
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await;
    let epoch = leader.replica_status(id).unwrap().leader_epoch;
    for _ in 0..3 {
        assert!(leader.confirm_leadership(id, epoch, soon()).await);
    }
    assert!(!leader.confirm_leadership(id, epoch.next(), soon()).await);
    for broker in cluster.brokers.values().map(|broker| broker.handle()) {
        if broker.broker_id() != leader.broker_id() {
            assert!(!broker.confirm_leadership(id, epoch, soon()).await);
        }
    }
    // Replace the leader while withholding metadata from it. Its former followers must not confirm
    // its leadership (P-29).
    cluster.controller.mute(Some(leader.broker_id()));
    cluster.controller.apply(Command::FenceBroker {
        broker_id: leader.broker_id(),
        broker_epoch: leader.broker_epoch().unwrap(),
    });
    let successor = cluster.leader(id).await;
    assert_ne!(successor.broker_id(), leader.broker_id());
    let status = leader.replica_status(id).unwrap();
    assert_eq!(
        (status.role, status.leader_epoch),
        (ReplicaRole::Leader, epoch),
        "the deposed leader still considers itself leader"
    );
    let moment = Instant::now() + Duration::from_millis(300);
    assert!(!leader.confirm_leadership(id, epoch, moment).await);
    cluster.controller.mute(None);
    cluster.wait_in_sync(id, 3).await;

    // Leadership confirmation waits until a dead follower has left the ISR. Below
    // `min.insync.replicas` it queries the controller instead.
    let epoch = successor.replica_status(id).unwrap().leader_epoch;
    let others: Vec<i32> = cluster
        .brokers
        .keys()
        .copied()
        .filter(|broker| *broker != successor.broker_id().get())
        .collect();
    for other in others {
        cluster.kill(other).await;
        assert!(successor.confirm_leadership(id, epoch, soon()).await);
    }
    wait_for("the isr to be below its minimum", || {
        successor.metrics_snapshot().under_min_isr_partitions == 1
    })
    .await;
    assert!(successor.confirm_leadership(id, epoch, soon()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p29_a_deposed_leader_does_not_report_a_stale_log_end() {
    let cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("beyond", 1, 3, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "a").await;
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await;
    let epoch = leader.replica_status(id).unwrap().leader_epoch;
    let request = FetchRequest {
        partitions: vec![FetchPartition {
            id,
            offset: Offset::saturating(2),
            current_leader_epoch: Some(epoch),
            last_fetched_epoch: None,
            max_bytes: 1 << 20,
        }],
        reader: CONSUMER,
        isolation: Isolation::ReadUncommitted,
        min_bytes: 1,
        max_bytes: 1 << 20,
        deadline: Instant::now(),
    };
    let fetched = leader.fetch(request.clone()).await.remove(0).result;
    let beyond = matches!(fetched, Err(FetchError::OffsetOutOfRange { .. }));
    assert!(beyond, "{fetched:?}");
    let end = leader.offset_for_leader_epoch(id, Some(epoch), epoch.next());
    assert_eq!(end.await.unwrap(), None);
    let late = OffsetQuery::Timestamp(i64::MAX);
    let by_time = || {
        let deadline = Instant::now() + Duration::from_secs(5);
        leader.list_offset(id, None, late, Isolation::ReadUncommitted, deadline)
    };
    assert_eq!(by_time().await, Ok(None));
    let gap = leader.confirm_gap(id).await;
    assert_eq!(gap, ProduceError::OutOfOrderSequence);

    // Replace the leader while withholding metadata from it. The requested offset may now exist on
    // the new leader.
    cluster.controller.mute(Some(leader.broker_id()));
    cluster.controller.apply(Command::FenceBroker {
        broker_id: leader.broker_id(),
        broker_epoch: leader.broker_epoch().unwrap(),
    });
    assert_ne!(cluster.leader(id).await.broker_id(), leader.broker_id());
    let (mut fetched, end, late, gap) = tokio::join!(
        leader.fetch(request),
        leader.offset_for_leader_epoch(id, Some(epoch), epoch.next()),
        by_time(),
        leader.confirm_gap(id)
    );
    assert_eq!(gap, NotServed::NotLeader(None).into());
    let fetched = fetched.remove(0).result;
    let not_leader = matches!(
        fetched,
        Err(FetchError::NotServed(NotServed::NotLeader(None)))
    );
    assert!(not_leader, "{fetched:?}");
    assert_eq!(end, Err(NotServed::NotLeader(None).into()));
    assert_eq!(late, Err(NotServed::NotLeader(None).into()));
}
