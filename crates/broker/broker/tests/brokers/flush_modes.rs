//! Tests of replication between brokers with different flush modes.

use crate::support::cluster::{Cluster, partition};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_in_mode_page_flushes_for_a_leader_in_mode_ack() {
    let mut cluster = Cluster::start(2).await;
    let topic = cluster.create_topic("mixed", 1, 2, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "a").await;
    let follower = 3 - cluster.leader(id).await.broker_id().get();
    cluster.stop(follower).await;
    cluster.in_mode_page.insert(follower);
    cluster.start_broker(follower).await;
    cluster.wait_running(follower).await;
    cluster.wait_in_sync(id, 2).await;
    let epoch = || {
        let image = cluster.controller.image();
        image.partition(id).unwrap().partition_epoch()
    };
    let before = epoch();
    cluster.produce_all(id, "b").await;
    assert_eq!(epoch(), before, "the ISR must not shrink");
}
