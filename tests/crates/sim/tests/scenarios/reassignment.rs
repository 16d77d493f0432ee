//! Replicas that move between brokers.

use ottla_broker::Acks;
use ottla_sim::{Feature, Scenario, batch};

#[test]
fn reassigning_followers_fails_no_write() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        for replicas in [&[1, 2][..], &[1, 2, 3], &[1, 3], &[1, 2]] {
            cluster.reassign(id, replicas);
            for _ in 0..20 {
                cluster
                    .try_produce(1, batch(id, "not retried"), Acks::All)
                    .unwrap();
            }
            cluster.wait_for_isr(id, replicas);
        }
        cluster.wait_until("the deletion", |cluster| !cluster.has_file(3, "/t-0"));
    });
}

#[test]
fn a_single_replica_keeps_its_records_when_it_moves() {
    Scenario::default()
        .with(Feature::OneReplica)
        .run(|cluster| {
            let id = cluster.partition();
            for broker in [2, 3, 1, 2] {
                cluster.produce_many(id, 5);
                cluster.reassign(id, &[broker]);
                cluster.wait_for_isr(id, &[broker]);
            }
            cluster.kill(2);
            cluster.start(2);
            assert_eq!(cluster.consume(id).len(), 20);
        });
}

#[test]
fn a_reassignment_ends_although_no_broker_had_connected_to_the_new_controller() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "first");
        cluster.stop_controllers();
        cluster.start_controllers();
        cluster.reassign(id, &[2, 3]);
        cluster.wait_for_isr(id, &[2, 3]);
    });
}
