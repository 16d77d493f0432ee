//! Tests of followers and leaders that learn of a leader change at different times.

use std::time::Duration;

use crate::support::cluster::{Cluster, partition, produce, soon, wait_for};
use ottla_broker::{Acks, Leadership, ReplicaStatus};
use ottla_metadata::{Command, ElectLeaders, ElectionKind, Reassignment};
use ottla_storage::testing::Faults;
use ottla_types::{BrokerId, PartitionId};

fn status(cluster: &Cluster, broker: BrokerId, id: PartitionId) -> ReplicaStatus {
    cluster.handle(broker.get()).replica_status(id).unwrap()
}

/// Makes the first broker in `order` the leader without changing the ISR.
fn elect(cluster: &Cluster, topic: &str, id: PartitionId, order: &[BrokerId]) {
    cluster
        .controller
        .apply(Command::AlterPartitionReassignments {
            reassignments: vec![Reassignment {
                topic: topic.to_owned(),
                partition: id.partition,
                replicas: Some(order.to_vec()),
            }],
            allow_replication_factor_change: true,
        });
    cluster.controller.apply(Command::ElectLeaders {
        request: ElectLeaders {
            kind: ElectionKind::Preferred,
            partitions: Some(vec![(topic.to_owned(), id.partition)]),
        },
    });
}

/// A follower flushes while its subscription is parked at a leader that lacks the new metadata. The
/// flush must still advance the high watermark, because no new append may follow to trigger another
/// acknowledgement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r19_a_follower_flush_counts_even_if_the_new_leader_gets_metadata_late() {
    let cluster = Cluster::start_in_memory(3).await;
    let topic = cluster.create_topic("t", 1, 3, &[]).await;
    let id = partition(topic, 0);
    let old = cluster.leader(id).await;
    let mut others = [1, 2, 3].map(BrokerId).to_vec();
    others.retain(|broker| *broker != old.broker_id());
    let (new, follower) = (others[0], others[1]);
    cluster.produce_all(id, "first").await;
    cluster.wait_in_sync(id, 3).await;

    let hold = |hold_syncs| {
        let faults = Faults {
            hold_syncs,
            ..Faults::default()
        };
        cluster.memory[&follower.get()].set_faults(faults);
    };
    hold(true);
    produce(&old, id, "second", Acks::Leader).await.unwrap();
    wait_for("all but one replica to flush the record", || {
        let flushed = |broker| status(&cluster, broker, id).flushed_offset.get() == 2;
        flushed(old.broker_id())
            && flushed(new)
            && status(&cluster, follower, id).log_end_offset.get() == 2
    })
    .await;
    cluster.controller.mute(Some(new));
    elect(&cluster, "t", id, &[new, old.broker_id(), follower]);
    wait_for("the follower to learn the new epoch", || {
        status(&cluster, follower, id).leader_epoch.get() == 1
    })
    .await;
    hold(false);
    wait_for("the flush", || {
        status(&cluster, follower, id).flushed_offset.get() == 2
    })
    .await;
    // Give the acknowledgement time to arrive before the broker knows that it is the leader.
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.controller.mute(None);
    wait_for("the record to be committed", || {
        let leader = status(&cluster, new, id);
        leader.leader_epoch.get() == 1 && leader.high_watermark.get() == 2
    })
    .await;
    assert_eq!(
        status(&cluster, new, id).isr.len(),
        3,
        "the ISR must not shrink"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_has_returned_confirms_only_the_batches_that_it_still_has() {
    let cluster = Cluster::start(3).await;
    let id = partition(cluster.create_topic("returned", 1, 3, &[]).await, 0);
    let kept = cluster.produce_all(id, "kept").await;
    cluster.wait_in_sync(id, 3).await;
    let leader = cluster.leader(id).await;
    let order = cluster
        .controller
        .image()
        .partition(id)
        .unwrap()
        .replicas()
        .to_vec();
    cluster.controller.mute(Some(leader.broker_id()));
    elect(&cluster, "returned", id, &[order[1], order[2], order[0]]);
    wait_for("the new epoch", || {
        order[1..]
            .iter()
            .all(|broker| status(&cluster, *broker, id).leader_epoch > kept.leader_epoch)
    })
    .await;
    let truncated = produce(&leader, id, "truncated", Acks::Leader)
        .await
        .unwrap();
    cluster.controller.mute(None);
    assert_eq!(
        cluster.produce_all(id, "other").await.base_offset,
        truncated.base_offset
    );
    cluster.wait_in_sync(id, 3).await;
    elect(&cluster, "returned", id, &order);
    assert_eq!(cluster.leader(id).await.broker_id(), leader.broker_id());

    assert_eq!(
        leader.check_leadership(id, kept, soon()).await,
        Leadership::Confirmed
    );
    assert_eq!(
        leader.check_leadership(id, truncated, soon()).await,
        Leadership::Lost
    );
}
