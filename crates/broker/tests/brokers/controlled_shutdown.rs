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
    let successor = controller.image().partition(id).unwrap().leader;
    assert!(
        successor.is_some_and(|successor| successor != leader),
        "P-31: {successor:?}"
    );
}
