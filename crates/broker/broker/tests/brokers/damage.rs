//! Tests of segment corruption detected while the broker is serving (P-28, S-2).

use std::{os::unix::fs::FileExt as _, path::PathBuf};

use crate::support::cluster::{Cluster, partition, read_all, soon, wait_for};
use ottla_broker::{
    BrokerHandle, FetchError, FetchPartition, FetchRequest, FetchedRecords, Isolation, Reader,
};
use ottla_types::{Offset, PartitionId};

const CONSUMER: Reader = Reader::Consumer { rack: None };
/// Topic config for segments of about ten batches.
const SMALL: (&str, &str) = ("segment.bytes", "1000");

/// Returns the segment files of a replica, oldest first.
fn segments(cluster: &Cluster, broker: i32, topic: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(cluster.dir(broker).join(format!("{topic}-0"))).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    paths
}

/// Corrupts a record in the first batch of the second segment. Returns that batch's base offset.
fn damage(cluster: &Cluster, broker: i32, topic: &str) -> Offset {
    flip(cluster, broker, topic, 66)
}

/// Flips a bit at byte `position` of the second segment. Returns that segment's base offset.
fn flip(cluster: &Cluster, broker: i32, topic: &str, position: u64) -> Offset {
    let segments = segments(cluster, broker, topic);
    assert!(segments.len() > 3, "{segments:?}");
    let file = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(&segments[1])
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[byte[0] ^ 0x20], position).unwrap();
    let name = segments[1].file_stem().unwrap().to_str().unwrap();
    Offset::saturating(name.parse().unwrap())
}

async fn fill(cluster: &Cluster, id: PartitionId, from: usize, to: usize) -> Vec<String> {
    let mut values = Vec::new();
    for n in from..to {
        values.push(format!("value {n}"));
        cluster.produce_all(id, &values[n - from]).await;
    }
    values
}

fn found_and_healed(cluster: &Cluster, broker: i32) -> (u64, u64) {
    let counters = cluster.handle(broker).metrics_snapshot().counters;
    (
        counters.damaged_replicas_found,
        counters.damaged_replicas_healed,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p28_corruption_found_by_a_scrub_is_repaired_from_a_healthy_replica() {
    for of_leader in [true, false] {
        let cluster = Cluster::start(3).await;
        let topic = cluster.create_topic("rot", 1, 3, &[SMALL]).await;
        let other = cluster.create_topic("other", 1, 3, &[SMALL]).await;
        let id = partition(topic, 0);
        let mut values = fill(&cluster, id, 0, 60).await;
        fill(&cluster, partition(other, 0), 0, 2).await;
        cluster.wait_in_sync(id, 3).await;
        let before = cluster.controller.image();
        let leader = cluster.leader(id).await.broker_id().get();
        let bad = if of_leader {
            leader
        } else {
            (1..=3).find(|broker| *broker != leader).unwrap()
        };
        damage(&cluster, bad, "rot");
        cluster.handle(bad).scrub();
        wait_for("the damage to be found", || {
            found_and_healed(&cluster, bad).0 == 1
        })
        .await;
        values.extend(fill(&cluster, id, 60, 80).await);
        wait_for("the replica to heal", || {
            found_and_healed(&cluster, bad) == (1, 1)
        })
        .await;
        cluster.wait_in_sync(id, 3).await;
        for broker in cluster.brokers.values() {
            let handle = broker.handle();
            let mut read = read_all(&handle, id, Reader::LocalReplica).await;
            // A leader change may have lost a response, so the retry may be a duplicate.
            read.dedup();
            assert_eq!(read, values);
            assert!(handle.scrub_status().damaged.is_empty());
        }
        // The broker keeps its broker epoch, and its other partitions are unaffected.
        let after = cluster.controller.image();
        let epochs = |image: &ottla_metadata::Image| {
            let other = image.partition(partition(other, 0)).unwrap().leader_epoch();
            (
                other,
                image.broker(ottla_types::BrokerId(bad)).unwrap().epoch,
            )
        };
        assert_eq!(epochs(&before), epochs(&after));
        let remaining = segments(&cluster, bad, "rot");
        assert!(remaining.iter().all(|path| path.exists()));
        let left = std::fs::read_dir(cluster.dir(bad).join("rot-0")).unwrap();
        let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
        let is_quarantined =
            |name: &std::ffi::OsString| name.to_string_lossy().ends_with("damaged");
        assert!(!left.iter().any(is_quarantined), "{left:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p28_a_leader_that_hits_corruption_while_replicating_steps_down() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("rot", 1, 3, &[SMALL]).await;
    let id = partition(topic, 0);
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await.broker_id().get();
    let behind = (1..=3).find(|broker| *broker != leader).unwrap();
    cluster.kill(behind).await;
    let values = fill(&cluster, id, 0, 60).await;
    damage(&cluster, leader, "rot");
    cluster.start_broker(behind).await;
    cluster.wait_running(behind).await;
    // The corrupt replica gives up leadership immediately, but leaves the ISR only once the
    // restarted broker has rejoined, to keep two members.
    wait_for("the former leader to heal", || {
        found_and_healed(&cluster, leader) == (1, 1)
    })
    .await;
    cluster.wait_in_sync(id, 3).await;
    for broker in cluster.brokers.values() {
        let read = read_all(&broker.handle(), id, Reader::LocalReplica).await;
        assert_eq!(read, values);
    }
}

/// Fetches once from offset `at`, verifies the CRCs and returns the number of batches.
async fn fetch(broker: &BrokerHandle, id: PartitionId, at: Offset) -> Result<usize, FetchError> {
    let request = FetchRequest {
        partitions: vec![FetchPartition {
            id,
            offset: at,
            max_bytes: 100_000,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }],
        max_bytes: 100_000,
        min_bytes: 0,
        deadline: soon(),
        isolation: Isolation::ReadUncommitted,
        reader: CONSUMER,
    };
    let fetched = broker.fetch(request).await.remove(0).result?;
    let bytes = match fetched.records {
        FetchedRecords::Empty => return Ok(0),
        FetchedRecords::Memory(bytes) => bytes,
        FetchedRecords::File(slice) => slice.read().unwrap(),
    };
    let verified = ottla_records::batches(&bytes).map(|batch| {
        let (_, batch) = batch.unwrap();
        assert!(ottla_records::check_crc(batch), "P-28");
    });
    Ok(verified.count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p28_a_corrupt_sole_replica_serves_valid_batches_and_reports_the_loss() {
    let cluster = Cluster::start(1).await;
    let topic = cluster.create_topic("rot", 1, 1, &[SMALL]).await;
    let id = partition(topic, 0);
    fill(&cluster, id, 0, 60).await;
    let broker = cluster.handle(1);
    let end = broker.replica_status(id).unwrap().log_end_offset;
    let lost = damage(&cluster, 1, "rot");
    broker.scrub();
    wait_for("the loss to be reported", || {
        let status = broker.scrub_status();
        status.damaged.iter().any(|replica| replica.is_lost)
    })
    .await;
    let status = broker.scrub_status();
    assert_eq!((status.damaged[0].offset, status.damaged.len()), (lost, 1));
    assert_eq!(fetch(&broker, id, lost).await, Err(FetchError::Lost));
    let mut at = Offset::ZERO;
    while at < lost {
        let read = fetch(&broker, id, at).await.unwrap();
        at = at.plus(i64::try_from(read).unwrap());
    }
    assert_eq!(at, lost, "each batch has one record");
    assert!(fetch(&broker, id, lost.next()).await.unwrap() > 0);
    // The partition still accepts writes, and the log was not truncated.
    let produced = cluster.produce_all(id, "more").await;
    assert_eq!(produced.base_offset, end);
    assert_eq!(found_and_healed(&cluster, 1), (1, 0));
}

/// Deletes all but the newest producer snapshot, so that a truncation must rebuild producer state
/// from the log.
fn lose_older_snapshots(cluster: &Cluster, broker: i32, topic: &str) {
    let entries = std::fs::read_dir(cluster.dir(broker).join(format!("{topic}-0"))).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "producers")
    });
    paths.sort();
    paths.pop();
    for path in paths {
        std::fs::remove_file(path).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_found_during_truncation_is_repaired() {
    // Startup reads only the headers after a segment's last index entry.
    restart_with_a_corrupt_header("200").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s24_corruption_found_at_startup_is_counted_and_repaired() {
    restart_with_a_corrupt_header("4096").await;
}

async fn restart_with_a_corrupt_header(index_interval_bytes: &str) {
    let mut cluster = Cluster::start(2).await;
    let alone = ("min.insync.replicas", "1");
    let unclean = ("unclean.leader.election.enable", "true");
    let index = ("index.interval.bytes", index_interval_bytes);
    let configs = [SMALL, alone, unclean, index];
    let topic = cluster.create_topic("rot", 1, 2, &configs).await;
    let id = partition(topic, 0);
    let mut values = fill(&cluster, id, 0, 60).await;
    cluster.wait_in_sync(id, 2).await;
    let longer = cluster.leader(id).await.broker_id().get();
    let shorter = 3 - longer;
    cluster.kill(shorter).await;
    fill(&cluster, id, 60, 80).await;
    cluster.stop(longer).await;
    cluster.start_broker(shorter).await;
    values.extend(fill(&cluster, id, 80, 90).await);
    flip(&cluster, longer, "rot", 16);
    lose_older_snapshots(&cluster, longer, "rot");
    cluster.start_broker(longer).await;
    wait_for("the replica to heal", || {
        found_and_healed(&cluster, longer) == (1, 1)
    })
    .await;
    cluster.wait_in_sync(id, 2).await;
    for broker in cluster.brokers.values() {
        let read = read_all(&broker.handle(), id, Reader::LocalReplica).await;
        assert_eq!(read, values);
    }
}
