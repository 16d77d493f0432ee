//! Tests of when a fetch waits for `min_bytes`.

use std::time::Duration;

use tokio::time::Instant;

use crate::support::cluster::{Cluster, partition};
use ottla_broker::{BrokerHandle, FetchPartition, FetchRequest, Isolation, Reader};
use ottla_types::{Offset, PartitionId};

const WAIT: Duration = Duration::from_secs(2);

/// Fetches with both `min_bytes` and the partition's `max_bytes` set to `bytes`. Returns the
/// response size and whether the fetch waited until its deadline.
async fn fetch(broker: &BrokerHandle, id: PartitionId, offset: i64, bytes: usize) -> (usize, bool) {
    let started = Instant::now();
    let request = FetchRequest {
        partitions: vec![FetchPartition {
            id,
            offset: Offset::saturating(offset),
            max_bytes: bytes,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }],
        max_bytes: 1 << 20,
        min_bytes: bytes,
        deadline: started + WAIT,
        isolation: Isolation::ReadUncommitted,
        reader: Reader::Consumer { rack: None },
    };
    let fetched = broker.fetch(request).await.remove(0).result.unwrap();
    (fetched.records.len(), started.elapsed() >= WAIT)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_consumer_does_not_wait_for_min_bytes() {
    let cluster = Cluster::start(1).await;
    for (name, segment_bytes, limit) in [("limit", "100000", 500), ("segment", "300", 1 << 20)] {
        let configs = [("segment.bytes", segment_bytes)];
        let topic = cluster.create_topic(name, 1, 1, &configs).await;
        let id = partition(topic, 0);
        for _ in 0..20 {
            cluster.produce_all(id, "value").await;
        }
        let leader = cluster.leader(id).await;
        let (len, waited) = fetch(&leader, id, 0, limit).await;
        assert!(len > 0 && len < limit && !waited, "{name}: {len}");
        let (len, waited) = fetch(&leader, id, 19, limit).await;
        assert!(
            len > 0 && waited,
            "{name}: a fetch at the log end must wait"
        );
    }
}
