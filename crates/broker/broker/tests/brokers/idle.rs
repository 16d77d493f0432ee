//! Tests of partitions without records or traffic (ADR 43).

use ottla_broker::Reader;
use ottla_types::Offset;

use crate::support::cluster::{Cluster, partition, read_all};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_gets_its_files_with_its_first_record_also_after_restarts() {
    let mut cluster = Cluster::start(3).await;
    let id = partition(cluster.create_topic("idle", 1, 3, &[]).await, 0);
    let leader = cluster.leader(id).await;
    assert!(
        read_all(&leader, id, Reader::Consumer { rack: None })
            .await
            .is_empty()
    );
    let epoch = leader.replica_status(id).unwrap().leader_epoch;
    let end = leader.offset_for_leader_epoch(id, None, epoch).await;
    assert_eq!(end.unwrap(), Some((epoch, Offset::ZERO)));
    cluster.kill(1).await;
    cluster.stop(2).await;
    assert!(cluster.dir(2).join(".kafka_cleanshutdown").exists());
    for broker in [1, 2] {
        cluster.start_broker(broker).await;
        cluster.wait_running(broker).await;
    }
    cluster.wait_in_sync(id, 3).await;
    let files = |broker| {
        std::fs::read_dir(cluster.dir(broker).join("idle-0"))
            .unwrap()
            .count()
    };
    assert_eq!([1, 2, 3].map(files), [1; 3]);

    cluster.produce_all(id, "first").await;
    cluster.wait_in_sync(id, 3).await;
    for broker in cluster.brokers.values() {
        let handle = broker.handle();
        assert_eq!(read_all(&handle, id, Reader::LocalReplica).await, ["first"]);
        assert_eq!(handle.metrics().damaged_replicas_found.get(), 0);
    }
}
