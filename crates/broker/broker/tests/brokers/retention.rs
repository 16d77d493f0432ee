//! Tests of log retention during startup.

use std::time::Duration;

use crate::support::cluster::{Cluster, partition, read_all, wait_for};
use ottla_broker::Reader;
use ottla_types::{BrokerId, Offset};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p22_retention_waits_for_the_topic_config() {
    let mut cluster = Cluster::start(1).await;
    // The record timestamps are from 1970, so the default retention would delete them.
    let configs = [("retention.ms", "-1"), ("segment.bytes", "200")];
    let topic = cluster.create_topic("kept", 1, 1, &configs).await;
    let id = partition(topic, 0);
    for value in 0..10 {
        cluster.produce_all(id, &format!("{value}")).await;
    }
    cluster.stop(1).await;
    cluster.controller.mute(Some(BrokerId(1)));
    cluster.retention_check_interval_ms = Some(1_000);
    cluster.start_broker(1).await;
    let handle = cluster.handle(1);
    wait_for("the log to be open", || handle.replica_status(id).is_some()).await;
    // Wait longer than the retention check interval.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let start = handle.replica_status(id).unwrap().log_start_offset;
    assert_eq!(start, Offset::ZERO);
    cluster.controller.mute(None);
    cluster.wait_running(1).await;
    let leader = cluster.leader(id).await;
    assert_eq!(
        read_all(&leader, id, Reader::Consumer { rack: None })
            .await
            .len(),
        10
    );
}
