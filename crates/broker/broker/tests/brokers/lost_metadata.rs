//! Tests that brokers keep their logs when the controllers have lost all metadata (guarantee
//! `unique-node-identity`).

use std::time::Duration;

use ottla_broker::BrokerState;

use crate::support::{
    cluster::{Cluster, partition, wait_for},
    controller::FakeController,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_keeps_its_logs_when_the_controllers_lose_their_disks() {
    let mut cluster = Cluster::start(1).await;
    let topic = cluster.create_topic("kept", 1, 1, &[]).await;
    cluster.produce_all(partition(topic, 0), "precious").await;
    cluster.kill(1).await;
    let log = cluster.dir(1).join("kept-0/00000000000000000000.log");
    let stored = std::fs::read(&log).unwrap();

    // Start an empty controller with the same cluster id.
    cluster.controller = FakeController::start().await;
    cluster.start_broker(1).await;
    let handle = cluster.handle(1);
    wait_for("the registration to be rejected", || {
        handle.refused().is_some()
    })
    .await;
    assert!(handle.refused().unwrap().contains("quorum was recreated"));
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_ne!(handle.state(), BrokerState::Running);
    assert!(!stored.is_empty());
    assert_eq!(std::fs::read(&log).unwrap(), stored);
}
