//! Tests of unreadable logs and failing disks.

use std::{path::PathBuf, time::Duration};

use crate::support::cluster::{Cluster, partition, produce, read_all, soon, wait_for};
use ottla_broker::{Acks, NotServed, ProduceError, Reader};
use ottla_metadata::{Command, DeleteTopic, TopicRef};
use ottla_storage::testing::Faults;
use ottla_types::{BrokerId, PartitionId};
use tokio::time::Instant;

/// Returns the path of the first segment of a topic's partition 0 on a broker.
fn first_segment(cluster: &Cluster, broker: i32, name: &str) -> PathBuf {
    let dir = cluster.dir(broker).join(format!("{name}-0"));
    dir.join("00000000000000000000.log")
}

/// Replaces a segment file with a directory, so that opening it fails.
fn make_unreadable(segment: &PathBuf) {
    std::fs::remove_file(segment).unwrap();
    std::fs::create_dir(segment).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s5_a_log_that_could_not_be_opened_leaves_no_clean_marker() {
    let mut cluster = Cluster::start(1).await;
    let topics = [
        cluster.create_topic("good", 1, 1, &[]).await,
        cluster.create_topic("bad", 1, 1, &[]).await,
    ];
    for topic in topics {
        cluster.produce_all(partition(topic, 0), "v").await;
    }
    cluster.stop(1).await;
    let marker = cluster.dir(1).join(".kafka_cleanshutdown");
    assert!(marker.exists(), "every log was closed");
    make_unreadable(&first_segment(&cluster, 1, "bad"));
    cluster.start_broker(1).await;
    cluster.wait_running(1).await;
    // one unreadable log does not affect the broker's other partitions.
    cluster.produce_all(partition(topics[0], 0), "w").await;
    cluster.stop(1).await;
    assert!(!marker.exists(), "one log was not closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recreated_topic_does_not_wait_for_a_log_that_never_opened() {
    for deleted_while_down in [false, true] {
        let mut cluster = Cluster::start(1).await;
        let old = cluster.create_topic("again", 1, 1, &[]).await;
        cluster.produce_all(partition(old, 0), "old").await;
        cluster.stop(1).await;
        make_unreadable(&first_segment(&cluster, 1, "again"));
        let topics = vec![DeleteTopic {
            topic: TopicRef::Id(old),
            delay: None,
        }];
        let delete = Command::DeleteTopics { topics };
        if deleted_while_down {
            cluster.controller.apply(delete.clone());
        }
        cluster.start_broker(1).await;
        cluster.wait_running(1).await;
        if !deleted_while_down {
            cluster.controller.apply(delete);
        }
        let new = cluster.create_topic("again", 1, 1, &[]).await;
        let produced = cluster.produce_all(partition(new, 0), "new").await;
        assert_eq!(produced.base_offset.get(), 0);
    }
}

/// Shrinks the ISR to the leader, writes a record and kills the leader too. Returns its id.
async fn last_in_sync(cluster: &mut Cluster, id: PartitionId) -> i32 {
    cluster.wait_in_sync(id, 3).await;
    let last = cluster.leader(id).await.broker_id().get();
    for other in [1, 2, 3].into_iter().filter(|other| *other != last) {
        cluster.kill(other).await;
    }
    let controller = cluster.controller.clone();
    wait_for("the isr to shrink to one", || {
        controller
            .image()
            .partition(id)
            .is_some_and(|record| record.isr() == [BrokerId(last)])
    })
    .await;
    cluster.produce_all(id, "only here").await;
    cluster.kill(last).await;
    last
}

/// A kind of corruption that prevents a log from opening.
#[derive(Clone, Copy, Debug)]
enum Damage {
    /// A segment file cannot be opened.
    Segment,
    /// The topic id in `partition.metadata` is unreadable.
    TopicId,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r14_a_replica_whose_log_cannot_be_opened_is_not_elected() {
    for damage in [Damage::Segment, Damage::TopicId] {
        let mut cluster = Cluster::start(3).await;
        let alone = [("min.insync.replicas", "1")];
        let topic = cluster.create_topic("bad", 1, 3, &alone).await;
        let id = partition(topic, 0);
        cluster.produce_all(id, "everywhere").await;
        let last = last_in_sync(&mut cluster, id).await;
        let segment = first_segment(&cluster, last, "bad");
        match damage {
            Damage::Segment => make_unreadable(&segment),
            Damage::TopicId => {
                let metadata = segment.with_file_name("partition.metadata");
                std::fs::write(metadata, "scrambled").unwrap();
            }
        }
        cluster.start_broker(last).await;
        cluster.wait_running(last).await;
        // No leader is possible: the other replicas lack an acknowledged record, and this one
        // cannot read it.
        let controller = cluster.controller.clone();
        wait_for("the damage to be reported", || {
            let image = controller.image();
            let record = image.partition(id).unwrap();
            record.isr().is_empty() && record.elr().is_empty() && record.leader().is_none()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p25_a_disk_failure_moves_leadership_without_losing_acknowledged_records() {
    let (syncs, writes) = (
        Faults {
            fail_syncs: true,
            ..Faults::default()
        },
        Faults {
            fail_writes: true,
            ..Faults::default()
        },
    );
    for faults in [syncs, writes] {
        let mut cluster = Cluster::start_in_memory(3).await;
        let topic = cluster.create_topic("eio", 1, 3, &[]).await;
        let id = partition(topic, 0);
        let mut acknowledged = Vec::new();
        for n in 0..10 {
            cluster.produce_all(id, &format!("before {n}")).await;
            acknowledged.push(format!("before {n}"));
        }
        cluster.wait_in_sync(id, 3).await;
        let leader = cluster.leader(id).await;
        let failed = leader.broker_id().get();
        cluster.memory[&failed].set_faults(faults);
        let rejected = produce(&leader, id, "unacknowledged", Acks::All)
            .await
            .unwrap_err();
        assert!(
            matches!(
                rejected,
                ProduceError::Storage | ProduceError::OutcomeUnknown
            ),
            "{rejected}"
        );
        for n in 0..10 {
            cluster.produce_all(id, &format!("after {n}")).await;
            acknowledged.push(format!("after {n}"));
        }
        let record = cluster.controller.image().partition(id).cloned().unwrap();
        assert!(!record.isr().contains(&BrokerId(failed)), "{record:?}");
        // The broker with the failed disk keeps running and redirects clients to the new leader.
        wait_for("the failed broker to learn the new leader", || {
            leader.image().partition(id).unwrap().leader() == record.leader()
        })
        .await;
        // Its shard learns of that leader a moment after the broker's image does.
        let deadline = soon();
        let redirected = loop {
            let result = produce(&leader, id, "elsewhere", Acks::All).await;
            if !matches!(result, Err(ProduceError::Storage)) || Instant::now() > deadline {
                break result;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let hint = matches!(redirected, Err(ProduceError::NotServed(NotServed::NotLeader(Some((to, _)))))
            if Some(to) == record.leader());
        assert!(hint, "{redirected:?}");
        drop(leader);
        // Restart with the disk working again. The existing log is still valid.
        cluster.kill(failed).await;
        let survived = cluster.memory[&failed].after_kill();
        cluster.memory.insert(failed, survived);
        cluster.start_broker(failed).await;
        cluster.wait_running(failed).await;
        cluster.wait_in_sync(id, 3).await;
        for broker in cluster.brokers.values() {
            let mut values = read_all(&broker.handle(), id, Reader::LocalReplica).await;
            // The failed produce had an unknown outcome, so its record may be present.
            values.retain(|value| value != "unacknowledged");
            assert_eq!(values, acknowledged, "P-2");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p25_a_follower_whose_disk_fails_leaves_the_isr() {
    let cluster = Cluster::start_in_memory(3).await;
    let topic = cluster.create_topic("eio", 1, 3, &[]).await;
    let id = partition(topic, 0);
    cluster.produce_all(id, "one").await;
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await;
    let failed = (1..=3).find(|b| *b != leader.broker_id().get()).unwrap();
    cluster.memory[&failed].set_faults(Faults {
        fail_syncs: true,
        ..Faults::default()
    });
    produce(&leader, id, "two", Acks::All).await.unwrap();
    let isr = cluster
        .controller
        .image()
        .partition(id)
        .unwrap()
        .isr()
        .to_vec();
    assert!(
        isr.len() == 2 && !isr.contains(&BrokerId(failed)),
        "{isr:?}"
    );
}
