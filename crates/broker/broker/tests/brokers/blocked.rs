//! Tests of brokers whose writes hang, as on a frozen file system (guarantees
//! `disk-failure-isolation`, `majority-stays-writable`).

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::{
    disk_faults::{ONE, Rig},
    support::cluster::{Cluster, entry, partition, produce, read_all, wait_for},
};
use ottla_broker::{
    Acks, BrokerHandle, DeleteRecordsError, FetchError, FetchPartition, FetchRequest, Isolation,
    NotServed, ProduceError, Reader,
};
use ottla_storage::testing::{Faults, MemFiles};
use ottla_types::{BrokerId, Offset, PartitionId};

const CONSUMER: Reader = Reader::Consumer { rack: None };

/// Holds the writes of a disk until it is dropped.
struct Frozen(MemFiles);

impl Frozen {
    fn new(files: &MemFiles) -> Frozen {
        files.set_faults(Faults {
            hold_writes: true,
            ..Faults::default()
        });
        Frozen(files.clone())
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.0.set_faults(Faults::default());
    }
}

fn never() -> Instant {
    Instant::now() + Duration::from_secs(3_600)
}

async fn answered<T>(request: impl Future<Output = T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(30);
    timeout_at(deadline, request).await.expect("a response")
}

/// Waits for records after the first, and returns the error that ends the wait.
async fn fetch_error(broker: &BrokerHandle, id: PartitionId) -> FetchError {
    let request = FetchRequest {
        partitions: vec![FetchPartition {
            id,
            offset: Offset::saturating(1),
            max_bytes: 1 << 20,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }],
        max_bytes: 1 << 20,
        min_bytes: 1,
        deadline: never(),
        isolation: Isolation::ReadUncommitted,
        reader: CONSUMER,
        tenant: None,
    };
    broker.fetch(request).await.remove(0).result.unwrap_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_leader_sends_its_clients_to_the_new_one() {
    let cluster = Cluster::start_in_memory(3).await;
    let id = partition(cluster.create_topic("t", 1, 3, &[]).await, 0);
    cluster.produce_all(id, "first").await;
    cluster.wait_in_sync(id, 3).await;
    let old = cluster.leader(id).await;
    let frozen = Frozen::new(&cluster.memory[&old.broker_id().get()]);

    let pending = old.produce(vec![entry(id, "unknown", None)], Acks::All, never());
    let (produced, fetched) =
        answered(async { tokio::join!(pending, fetch_error(&old, id)) }).await;
    assert_eq!(produced, [Err(ProduceError::OutcomeUnknown)]);
    let new = cluster.leader(id).await;
    let epoch = new.replica_status(id).unwrap().leader_epoch;
    let moved = NotServed::NotLeader(Some((new.broker_id(), epoch)));
    assert_eq!(fetched, moved.into());
    assert_eq!(produce(&old, id, "no", Acks::All).await, Err(moved.into()));
    let deleted = answered(old.delete_records(id, None, never())).await;
    assert_eq!(deleted, Err(DeleteRecordsError::from(moved)));
    assert!(!old.leads(id));

    cluster.produce_all(id, "second").await;
    drop(frozen);
    cluster.wait_in_sync(id, 3).await;
    assert_eq!(read_all(&old, id, Reader::Debug).await, ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_follower_sends_its_consumers_back_to_the_leader_and_catches_up_later() {
    let cluster = Cluster::start_in_memory(3).await;
    let id = partition(cluster.create_topic("t", 1, 3, &[]).await, 0);
    cluster.produce_all(id, "first").await;
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await;
    let follower = cluster.handle(leader.broker_id().get() % 3 + 1);
    let frozen = Frozen::new(&cluster.memory[&follower.broker_id().get()]);

    produce(&leader, id, "second", Acks::None).await.unwrap();
    let error = answered(fetch_error(&follower, id)).await;
    let FetchError::NotServed(NotServed::NotLeader(Some((named, _)))) = error else {
        panic!("{error:?}");
    };
    assert_eq!(named, leader.broker_id());
    // Wait for this first. Otherwise the leader would redirect the consumer to the blocked follower
    // again.
    let isr = follower.image().partition(id).unwrap().isr().to_vec();
    assert!(!isr.contains(&follower.broker_id()));

    // The blocked follower drops this frame. No later frame reveals the gap, so the follower must
    // resubscribe on its own.
    cluster.produce_all(id, "third").await;
    drop(frozen);
    cluster.wait_in_sync(id, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_disk_stops_no_replica_on_another_disk_and_loses_no_records() {
    let rig = Rig::start().await;
    let only = rig.create("only", &[1], "/a").await;
    let followed = rig.create("followed", &[2, 1], "/a").await;
    let led = rig.create("led", &[1, 2], "/b").await;
    let stuck = rig.create("stuck", &[1], "/b").await;
    let broker = rig.cluster.handle(1);
    let frozen = Frozen::new(&rig.b);
    let idempotent = || vec![entry(stuck, "second", Some((7, 0, 0)))];
    let pending = broker.produce(idempotent(), Acks::All, never());

    // An idempotent batch is safe to retry, so it must fail early instead of blocking its
    // connection.
    assert_eq!(answered(pending).await, [Err(ProduceError::TimedOut)]);
    let refused = produce(&broker, stuck, "no", Acks::All).await;
    assert_eq!(refused, Err(ProduceError::Throttled));
    wait_for("another leader", || {
        rig.record(led).leader() == Some(BrokerId(2))
    })
    .await;
    let new = rig.create_on("new", &[1]).await;
    for id in [only, followed, led, new] {
        rig.cluster.produce_all(id, "second").await;
        assert_eq!(rig.values(id).await, ["first", "second"]);
    }
    rig.cluster.wait_in_sync(followed, 2).await;
    let image = rig.cluster.controller.image();
    assert_eq!(image.broker(ONE).unwrap().demotion(), None);

    drop(frozen);
    rig.cluster.wait_in_sync(led, 2).await;
    let resent = answered(broker.produce(idempotent(), Acks::All, never())).await;
    assert!(resent[0].is_ok(), "{resent:?}");
    assert_eq!(rig.values(stuck).await, ["first", "second"]);
    assert!(broker.log_dirs().iter().all(|dir| !dir.failed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_whose_creation_hangs_gives_up_its_leadership() {
    let rig = Rig::start().await;
    rig.cluster
        .handle(1)
        .move_replica("new", 0, "/b")
        .unwrap_err();
    let frozen = Frozen::new(&rig.b);
    let id = rig.assign("new", &[1, 2]);
    wait_for("another leader", || {
        rig.record(id).leader() == Some(BrokerId(2))
    })
    .await;
    drop(frozen);
    wait_for("the disk fault to be cleared", || {
        rig.record(id).disk_fault(ONE).is_none()
    })
    .await;
    rig.cluster.produce_all(id, "first").await;
    rig.cluster.wait_in_sync(id, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_disk_does_not_stop_the_rebuild_of_a_failed_one() {
    let mut rig = Rig::start().await;
    let a = rig.a.clone();
    let b = rig.b.clone();
    let c = MemFiles::with_seed(4);
    rig.restart(&[("/a", &a), ("/b", &b), ("/c", &c)]).await;
    let stuck = rig.create("stuck", &[1], "/b").await;
    let lost = rig.create("lost", &[2, 1], "/c").await;
    let broker = rig.cluster.handle(1);
    let _frozen = Frozen::new(&b);
    let idempotent = vec![entry(stuck, "second", Some((7, 0, 0)))];
    let pending = broker.produce(idempotent, Acks::All, never());
    assert_eq!(answered(pending).await, [Err(ProduceError::TimedOut)]);
    c.set_faults(Faults {
        fail_writes: true,
        ..Faults::default()
    });
    rig.wait_rebuilt(lost).await;
    assert!(broker.is_ready());
}
