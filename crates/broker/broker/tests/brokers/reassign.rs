//! Tests of partition reassignment (P-32, R-20, R-21).

use crate::support::cluster::{Cluster, partition, produce, read_all, soon, wait_for};
use ottla_broker::{Acks, Reader};
use ottla_metadata::{Command, Outcome, PartitionRecord, Reassignment};
use ottla_types::{BrokerId, PartitionId};

/// Reassigns a partition and waits for the reassignment to complete.
async fn reassign(cluster: &Cluster, topic: &str, id: PartitionId, replicas: &[BrokerId]) {
    let reassignments = vec![Reassignment {
        topic: topic.to_owned(),
        partition: id.partition,
        replicas: Some(replicas.to_vec()),
    }];
    let command = Command::AlterPartitionReassignments {
        reassignments,
        allow_replication_factor_change: true,
    };
    let (_, outcome) = cluster.any().execute(command, soon()).await.unwrap();
    assert_eq!(outcome, Outcome::Reassigned(vec![Ok(())]));
    wait_for("the reassignment to complete", || {
        let record = record(cluster, id);
        !record.is_reassigning() && record.replicas() == replicas
    })
    .await;
}

fn record(cluster: &Cluster, id: PartitionId) -> PartitionRecord {
    cluster.controller.image().partition(id).cloned().unwrap()
}

fn holds(cluster: &Cluster, broker: BrokerId, id: PartitionId) -> bool {
    let handle = cluster.handle(broker.get());
    handle.replica_status(id).is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassigning_followers_does_not_fail_any_produce() {
    let cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("moved", 1, 3, &[]).await;
    let id = partition(topic, 0);
    let leader = cluster.leader(id).await;
    let me = leader.broker_id();
    let others: Vec<_> = [1, 2, 3]
        .map(BrokerId)
        .into_iter()
        .filter(|b| *b != me)
        .collect();
    let stop = tokio_util::sync::CancellationToken::new();
    let (until, from) = (stop.clone(), leader.clone());
    // This producer never retries, so any error during a reassignment fails the test.
    let load = tokio::spawn(async move {
        let mut acked = Vec::new();
        while !until.is_cancelled() {
            let value = format!("v{}", acked.len());
            produce(&from, id, &value, Acks::All).await.unwrap();
            acked.push(value);
        }
        acked
    });
    for round in 0..6 {
        let (gone, stays) = (others[round % 2], others[(round + 1) % 2]);
        reassign(&cluster, "moved", id, &[me, stays]).await;
        wait_for("the deletion", || !holds(&cluster, gone, id)).await;
        reassign(&cluster, "moved", id, &[me, stays, gone]).await;
    }
    let one = std::time::Duration::from_millis(100);
    tokio::time::sleep(one).await;
    stop.cancel();
    let acked = load.await.unwrap();
    assert!(acked.len() > 20, "{}", acked.len());
    cluster.wait_in_sync(id, 3).await;
    assert_eq!(record(&cluster, id).leader(), Some(me));
    for broker in [1, 2, 3] {
        let copy = read_all(&cluster.handle(broker), id, Reader::LocalReplica).await;
        assert_eq!(copy, acked, "broker {broker}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassigning_the_leader_keeps_all_acknowledged_records() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("moved", 1, 1, &[]).await;
    let id = partition(topic, 0);
    let mut expected = Vec::new();
    for round in 0..4 {
        for value in 0..10 {
            let value = format!("r{round}-{value}");
            cluster.produce_all(id, &value).await;
            expected.push(value);
        }
        let from = cluster.leader(id).await.broker_id();
        let to = BrokerId(from.get() % 3 + 1);
        reassign(&cluster, "moved", id, &[to]).await;
        assert_eq!(cluster.leader(id).await.broker_id(), to);
        wait_for("the deletion", || !holds(&cluster, from, id)).await;
        let copy = read_all(&cluster.handle(to.get()), id, Reader::LocalReplica).await;
        assert_eq!(copy, expected);
    }
    // Restart the only replica. It must serve the same records afterwards.
    let holder = cluster.leader(id).await.broker_id().get();
    cluster.kill(holder).await;
    cluster.start_broker(holder).await;
    cluster.wait_running(holder).await;
    cluster.leader(id).await;
    let copy = read_all(&cluster.handle(holder), id, Reader::LocalReplica).await;
    assert_eq!(copy, expected);
}
