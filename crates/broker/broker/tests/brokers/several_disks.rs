//! Tests of a broker whose only shard has partitions on three disks.

use crate::support::cluster::{Cluster, entry, partition, produce, soon, wait_for};
use ottla_broker::{Acks, BrokerHandle};
use ottla_storage::testing::{Faults, MemFiles};
use ottla_types::PartitionId;

/// Returns the cluster, and the partition on each disk. Their flushes use the journals.
async fn start() -> (Cluster, [PartitionId; 3]) {
    let mut cluster = Cluster::start(0).await;
    let [a, b, c] = [1, 2, 3].map(MemFiles::with_seed);
    cluster
        .start_on_disks(1, &[("/a", &a), ("/b", &b), ("/c", &c)])
        .await;
    cluster.wait_running(1).await;
    let topic = cluster.create_topic("spread", 3, 1, &[]).await;
    let broker = cluster.handle(1);
    let mut ids = [0, 1, 2].map(|at| partition(topic, at));
    for id in ids {
        let before = journal_writes(&broker);
        let deadline = soon();
        while journal_writes(&broker) == before {
            assert!(
                tokio::time::Instant::now() < deadline,
                "the journal is unused"
            );
            cluster.produce_all(id, "first").await;
        }
    }
    ids.sort_by_key(|id| broker.log_dir_of(*id));
    assert_eq!(ids.map(|id| broker.log_dir_of(id)), [0, 1, 2].map(Some));
    (cluster, ids)
}

fn journal_writes(broker: &BrokerHandle) -> u64 {
    broker.metrics_snapshot().journal.writes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_syncs_do_not_delay_acknowledgements_on_another_disk() {
    let (cluster, [first, second, healthy]) = start().await;
    let broker = cluster.handle(1);
    let disks = &cluster.disks[&1];
    // Two disks are enough to block both threads of the shard, if each ran a sync.
    let mut blocked = Vec::new();
    for (id, (_, disk)) in [first, second].into_iter().zip(disks) {
        disk.set_faults(Faults {
            hold_syncs: true,
            ..Faults::default()
        });
        blocked.push(broker.produce(vec![entry(id, "held", None)], Acks::All, soon()));
        wait_for("the append", || {
            let status = broker.replica_status(id).unwrap();
            status.log_end_offset > status.high_watermark
        })
        .await;
    }
    let before = journal_writes(&broker);
    for _ in 0..10 {
        produce(&broker, healthy, "passes", Acks::All)
            .await
            .unwrap();
    }
    assert!(journal_writes(&broker) >= before + 10);
    for id in [first, second] {
        let status = broker.replica_status(id).unwrap();
        assert!(status.log_end_offset > status.high_watermark);
    }
    for (request, (_, disk)) in blocked.into_iter().zip(disks) {
        disk.set_faults(Faults::default());
        request.await.remove(0).unwrap();
    }
}
