//! Tests of ordering when a broker rejects an idempotent batch while later batches of that producer
//! are in flight (P-9).

use crate::support::cluster::{Cluster, entry, partition, soon, wait_for};
use ottla_broker::{Acks, NotServed, ProduceError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p8_a_batch_cannot_overtake_a_throttled_batch() {
    let mut cluster = Cluster::start(1).await;
    let topic = cluster.create_topic("throttled", 1, 1, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "first").await;
    cluster.stop(1).await;
    cluster.admission_entries_max = Some(1);
    cluster.start_broker(1).await;
    cluster.wait_running(1).await;
    let leader = cluster.leader(id).await;
    let send = |producer, sequence| {
        let batch = entry(id, "v", Some((producer, 0, sequence)));
        leader.produce(vec![batch], Acks::All, soon())
    };
    let mut throttled = 0;
    for producer in 1..=200 {
        // The filler batch usually fills the shard's queue, so that the next batch is throttled.
        let filler = leader.produce(vec![entry(id, "x", None)], Acks::All, soon());
        let rejected = send(producer, 0).await.remove(0);
        filler.await.remove(0).unwrap();
        if rejected.is_ok() {
            continue;
        }
        assert_eq!(rejected, Err(ProduceError::Throttled));
        throttled += 1;
        // The next sequence number must not be appended before the rejected one.
        let later = send(producer, 1).await.remove(0);
        assert_eq!(later, Err(ProduceError::EarlierBatchRejected));
        let again = send(producer, 0).await.remove(0).unwrap();
        let next = send(producer, 1).await.remove(0).unwrap();
        assert!(next.base_offset > again.base_offset);
    }
    assert!(throttled > 0, "the queue was never full");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p8_a_batch_cannot_overtake_one_rejected_before_the_broker_became_leader() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("elsewhere", 1, 3, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "first").await;
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await.broker_id().get();
    let send = |broker: ottla_broker::BrokerHandle, sequence| async move {
        let batch = entry(id, "v", Some((7, 0, sequence)));
        broker
            .produce(vec![batch], Acks::All, soon())
            .await
            .remove(0)
    };
    // Simulate a client that learns of the next leader before that broker does.
    for broker in [1, 2, 3].into_iter().filter(|broker| *broker != leader) {
        let rejected = send(cluster.handle(broker), 0).await.unwrap_err();
        assert!(
            matches!(rejected, ProduceError::NotServed(NotServed::NotLeader(_))),
            "{rejected}"
        );
    }
    cluster.kill(leader).await;
    let next = cluster.leader(id).await;
    // Wait until acks=all writes succeed again with the smaller ISR.
    let value = cluster.produce_all(id, "second").await;
    assert_eq!(
        send(next.clone(), 1).await,
        Err(ProduceError::EarlierBatchRejected)
    );
    let again = send(next.clone(), 0).await.unwrap();
    assert!(again.base_offset > value.base_offset);
    assert!(send(next, 1).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p8_a_batch_cannot_overtake_one_that_the_previous_leader_rejected() {
    let mut cluster = Cluster::start(2).await;
    let id = partition(cluster.create_topic("moved", 1, 2, &[]).await, 0);
    cluster.wait_in_sync(id, 2).await;
    let send = |broker: &ottla_broker::BrokerHandle, producer, sequence| {
        let batch = entry(id, "v", Some((producer, 0, sequence)));
        let response = broker.produce(vec![batch], Acks::Leader, soon());
        async move { response.await.remove(0) }
    };
    let old = cluster.leader(id).await;
    send(&old, 7, 0).await.unwrap();
    cluster.produce_all(id, "replicated").await;
    cluster.stop(old.broker_id().get()).await;
    let new = cluster.leader(id).await;
    for (producer, missing) in [(7, 1), (8, 0)] {
        let early = send(&new, producer, missing + 1).await;
        assert_eq!(early, Err(ProduceError::EarlierBatchRejected));
        send(&new, producer, missing).await.unwrap();
        send(&new, producer, missing + 1).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p8_a_batch_cannot_overtake_one_rejected_below_min_isr() {
    let mut cluster = Cluster::start(3).await;
    let configs = [("min.insync.replicas", "2")];
    let topic = cluster.create_topic("too-few", 1, 3, &configs).await;
    let id = partition(topic, 0);
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await;
    let send = |sequence| {
        let batch = entry(id, "v", Some((7, 0, sequence)));
        let response = leader.produce(vec![batch], Acks::All, soon());
        async move { response.await.remove(0) }
    };
    let has_isr_size = |in_sync: usize| {
        let status = leader.replica_status(id);
        status.is_some_and(|status| status.isr.len() == in_sync)
    };
    send(0).await.unwrap();
    let local = leader.broker_id().get();
    let others: Vec<i32> = (1..=3).filter(|broker| *broker != local).collect();
    for other in &others {
        cluster.kill(*other).await;
    }
    wait_for("the isr to shrink", || has_isr_size(1)).await;
    let rejected = send(1).await.unwrap_err();
    assert!(
        matches!(rejected, ProduceError::NotEnoughReplicas { .. }),
        "{rejected}"
    );
    cluster.start_broker(others[0]).await;
    wait_for("the isr to grow", || has_isr_size(2)).await;
    assert_eq!(send(2).await, Err(ProduceError::EarlierBatchRejected));
    send(1).await.unwrap();
    send(2).await.unwrap();
    let lost = send(9).await;
    assert_eq!(
        lost,
        Err(ProduceError::OutOfOrderSequence),
        "a real sequence gap"
    );
}
