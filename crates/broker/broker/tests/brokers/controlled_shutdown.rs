//! Tests of controlled shutdown during a controller failover.

use std::time::Duration;

use crate::support::cluster::{Cluster, partition, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controlled_shutdown_waits_for_a_controller_failover() {
    let cluster = Cluster::start(2).await;
    let topic = cluster.create_topic("waits", 1, 2, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "a").await;
    cluster.wait_in_sync(id, 2).await;
    let leader = cluster.leader(id).await.broker_id();
    let controller = &cluster.controller;
    controller.set_unavailable(true);
    wait_for("the sessions to end", || controller.sessions() == 0).await;
    let back = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        controller.set_unavailable(false);
    };
    tokio::join!(cluster.brokers[&leader.get()].controlled_shutdown(), back);
    let successor = controller.image().partition(id).unwrap().leader();
    assert!(
        successor.is_some_and(|successor| successor != leader),
        "safe-rolling-restart: {successor:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controlled_shutdown_gives_up_without_a_controller() {
    // The wait for a controller takes 3 s, unless the shutdown timeout is shorter.
    for (timeout_ms, expected_ms) in [(30_000, 3_000..30_000), (100, 100..30_000)] {
        let mut cluster = Cluster::start(2).await;
        cluster.shutdown_timeout_ms = timeout_ms;
        cluster.stop(1).await;
        cluster.start_broker(1).await;
        cluster.wait_running(1).await;
        let topic = cluster.create_topic("stuck", 1, 2, &[]).await;
        cluster.wait_in_sync(partition(topic, 0), 2).await;
        cluster.controller.set_unavailable(true);
        wait_for("the sessions to end", || cluster.controller.sessions() == 0).await;
        let started = tokio::time::Instant::now();
        cluster.brokers[&1].controlled_shutdown().await;
        let elapsed_ms = started.elapsed().as_millis();
        assert!(expected_ms.contains(&elapsed_ms), "{elapsed_ms}");
    }
}
