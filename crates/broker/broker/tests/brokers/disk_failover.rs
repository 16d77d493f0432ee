//! Tests of failover after a disk fills up, fails or loses unflushed data (P-13, P-23, P-25, R-14).

use std::time::Duration;

use tokio::time::Instant;

use crate::support::cluster::{Cluster, partition, produce, read_all, wait_for};
use ottla_broker::{Acks, ProduceError, Reader};
use ottla_types::BrokerId;

const CONSUMER: Reader = Reader::Consumer { rack: None };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_full_disk_stays_out_of_the_isr_until_space_is_freed() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("full", 1, 3, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "one").await;
    let leader = cluster.leader(id).await;
    let full = *cluster
        .brokers
        .keys()
        .find(|b| **b != leader.broker_id().get())
        .unwrap();
    cluster.kill(full).await;
    cluster.full.insert(full);
    cluster.produce_all(id, "two").await;
    cluster.start_broker(full).await;
    cluster.wait_running(full).await;
    for value in 0..50 {
        cluster.produce_all(id, &format!("more{value}")).await;
    }
    assert_eq!(
        cluster
            .controller
            .image()
            .partition(id)
            .unwrap()
            .isr()
            .len(),
        2
    );
    cluster.kill(full).await;
    cluster.full.clear();
    cluster.start_broker(full).await;
    cluster.wait_in_sync(id, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_full_disk_does_not_flap_in_the_isr() {
    let mut cluster = Cluster::start(3).await;
    // With this minimum, the high watermark stops while any replica is outside the ISR.
    let configs = [("min.insync.replicas", "3")];
    let topic = cluster.create_topic("full", 1, 3, &configs).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "one").await;
    let leader = cluster.leader(id).await;
    let me = leader.broker_id().get();
    let full = *cluster.brokers.keys().find(|b| **b != me).unwrap();
    cluster.kill(full).await;
    cluster.full.insert(full);
    cluster.start_broker(full).await;
    cluster.wait_running(full).await;
    let isr = || {
        cluster
            .controller
            .image()
            .partition(id)
            .unwrap()
            .isr()
            .len()
    };
    wait_for("the follower to join while nothing is written", || {
        isr() == 3
    })
    .await;
    produce(&leader, id, "two", Acks::Leader).await.unwrap();
    wait_for("the follower to leave", || isr() == 2).await;
    // The ISR must stay unchanged for longer than one follower backoff.
    let settled = cluster.controller.image().partition(id).cloned();
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    assert_eq!(cluster.controller.image().partition(id).cloned(), settled);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_low_on_disk_space_leads_only_as_a_last_resort() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(1).await;
    cluster.nearly_full.insert(1);
    cluster.start_broker(1).await;
    cluster.wait_running(1).await;
    let broker = |cluster: &Cluster| {
        let image = cluster.controller.image();
        image.broker(BrokerId(1)).unwrap().clone()
    };
    wait_for("the full disk to be reported", || broker(&cluster).no_space).await;
    let topic = cluster.create_topic("narrow", 6, 3, &[]).await;
    for number in 0..6 {
        let id = partition(topic, number);
        cluster.produce_all(id, "kept").await;
        cluster.wait_in_sync(id, 3).await;
    }
    // The broker with the full disk leads as the last resort, and rejects writes with `NoSpace`.
    cluster.kill(2).await;
    cluster.kill(3).await;
    let leader = cluster.leader(partition(topic, 0)).await;
    let rejected = produce(&leader, partition(topic, 0), "lost", Acks::Leader).await;
    assert_eq!(rejected, Err(ProduceError::NoSpace));
    cluster.start_broker(2).await;
    let image = || cluster.controller.image();
    wait_for("broker 2 to take over", || {
        let other = Some(BrokerId(2));
        image()
            .partitions()
            .all(|(_, record)| record.leader() == other)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_with_a_failed_directory_leaves_all_isrs_until_repaired() {
    let mut cluster = Cluster::start(3).await;
    let topic = cluster.create_topic("moved", 3, 3, &[]).await;
    let ids: Vec<_> = (0..3).map(|number| partition(topic, number)).collect();
    for id in &ids {
        cluster.produce_all(*id, "before").await;
    }
    // Replace the checkpoint file with a directory, so that the next checkpoint fails.
    let checkpoint = cluster.dir(1).join("replication-offset-checkpoint");
    let _ = std::fs::remove_file(&checkpoint);
    std::fs::create_dir_all(checkpoint.join("in-the-way")).unwrap();
    let started = Instant::now();
    let one = BrokerId(1);
    let records = |cluster: &Cluster| {
        let image = cluster.controller.image();
        ids.iter()
            .map(|id| image.partition(*id).unwrap().clone())
            .collect::<Vec<_>>()
    };
    // Advance the high watermarks to trigger a checkpoint.
    for id in &ids {
        cluster.produce_all(*id, "during").await;
    }
    wait_for("broker 1 to leave all ISRs", || {
        let mut records = records(&cluster).into_iter();
        records.all(|record| record.leader() != Some(one) && !record.isr().contains(&one))
    })
    .await;
    println!("moved within {:?}", started.elapsed());
    for id in &ids {
        cluster.produce_all(*id, "after").await;
    }
    let image = cluster.controller.image();
    assert!(
        !image.broker(one).unwrap().fenced,
        "the broker still serves metadata"
    );
    assert!(image.is_replica_offline(one));
    assert!(
        records(&cluster)
            .iter()
            .all(|record| record.replicas().contains(&one))
    );
    // After a repair and restart, the broker catches up and rejoins the ISRs.
    cluster.kill(1).await;
    std::fs::remove_dir_all(&checkpoint).unwrap();
    cluster.start_broker(1).await;
    for id in &ids {
        cluster.wait_in_sync(*id, 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_power_was_lost_everywhere_the_longest_log_of_a_page_topic_leads() {
    let mut cluster = Cluster::start(3).await;
    let configs = [("flush.messages", "10000")];
    let topic = cluster.create_topic("page", 1, 3, &configs).await;
    let id = partition(topic, 0);
    for number in 0..10 {
        cluster.produce_all(id, &format!("v{number}")).await;
    }
    cluster.wait_in_sync(id, 3).await;
    for broker in 1..=3 {
        cluster.kill(broker).await;
    }
    let fenced = |cluster: &Cluster| cluster.controller.image().fenced_brokers().count();
    wait_for("all to be fenced", || fenced(&cluster) == 3).await;
    let record = cluster.controller.image().partition(id).unwrap().clone();
    assert_eq!((record.leader(), record.isr().len()), (None, 1));
    // Simulate a reboot of every machine in which the last ISR member loses its whole log.
    for broker in 1..=3 {
        std::fs::remove_file(cluster.dir(broker).join("ottla-boot")).unwrap();
    }
    let last = record.isr().to_vec()[0].get();
    std::fs::remove_dir_all(cluster.dir(last).join("page-0")).unwrap();
    for broker in 1..=3 {
        cluster.start_broker(broker).await;
    }
    let leader = cluster.leader(id).await;
    let record = cluster.controller.image().partition(id).unwrap().clone();
    assert_ne!(leader.broker_id().get(), last);
    assert!(record.possible_loss(), "{record:?}");
    cluster.produce_all(id, "after").await;
    cluster.wait_in_sync(id, 3).await;
    let values = read_all(&cluster.leader(id).await, id, CONSUMER).await;
    assert_eq!(values.len(), 11, "{values:?}");
}
