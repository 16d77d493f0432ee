//! Brokers that run out of space.

use ottla_broker::{Acks, ProduceError};
use ottla_sim::{Cluster, Feature, MS, SECOND, Scenario, batch};
use ottla_storage::testing::Faults;
use ottla_types::PartitionId;

use crate::{
    several_disks::{create_on, stray_topics, two_disks, wait_for_rebuild},
    truncation::diverge,
};

#[test]
fn a_follower_with_a_full_disk_stays_out_of_the_isr_until_it_has_space() {
    // With a min ISR of 3, the high watermark stays where the follower is.
    Scenario::default()
        .tune(|params| params.min_isr = 3)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "one");
            cluster.fill_disk(3, 0, 0);
            cluster
                .try_produce(1, batch(id, "two"), Acks::None)
                .unwrap();
            cluster.wait_for_isr(id, &[1, 2]);
            let settled = cluster.record(id);
            cluster.run_for(5 * SECOND);
            assert_eq!(cluster.record(id), settled);
            cluster.repair_disk(3, 0);
            cluster.wait_in_sync(id);
        });
}

#[test]
fn a_broker_that_is_low_on_space_leads_only_as_a_last_resort() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.fill_disk(1, 0, 35_000);
        cluster.wait_until("another leader", |cluster| cluster.leader(id) == Some(2));
        cluster.produce(id, "kept");
        cluster.kill(2);
        cluster.kill(3);
        cluster.wait_for_isr(id, &[1]);
        assert_eq!(
            cluster.try_produce(1, batch(id, "refused"), Acks::None),
            Err(ProduceError::NoSpace)
        );
        cluster.start(2);
        cluster.wait_until("another leader", |cluster| cluster.leader(id) == Some(2));
    });
}

#[test]
fn a_truncation_that_a_full_copy_on_write_disk_refuses_leaves_no_old_records_behind() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "common");
        cluster.isolate(1);
        for _ in 0..3 {
            cluster
                .try_produce(1, batch(id, "old"), Acks::None)
                .unwrap();
        }
        cluster.wait_for_isr(id, &[2, 3]);
        cluster.set_disk_faults(
            1,
            0,
            Faults {
                fail_truncations: true,
                ..Faults::default()
            },
        );
        cluster.repair_network();
        cluster.run_for(2 * SECOND);
        cluster.kill(1);
        cluster.repair_disk(1, 0);
        cluster.start(1);
        cluster.produce(id, "new");
    });
}

#[test]
fn a_log_that_its_disk_cannot_truncate_is_rebuilt_on_another_disk_and_kept_as_a_stray() {
    two_disks().run(|cluster| {
        let id = create_on(cluster, 1, "orders", &[1, 2, 3]);
        diverge(cluster, id);
        cluster.set_disk_faults(
            1,
            1,
            Faults {
                fail_truncations: true,
                ..Faults::default()
            },
        );
        cluster.repair_network();
        wait_for_rebuild(cluster, id);
        cluster.kill(1);
        cluster.repair_disk(1, 1);
        cluster.start(1);
        cluster.wait_in_sync(id);
        assert_eq!(stray_topics(cluster), ["orders"]);
        assert_eq!(cluster.consume(id), ["first"]);
    });
}

/// Has broker 1 truncate its log, to see how much space that needs. Broker 2 leads afterwards.
pub(crate) fn bytes_to_begin_a_truncation(cluster: &mut Cluster, id: PartitionId) -> u64 {
    diverge(cluster, id);
    cluster.repair_network();
    cluster.wait_in_sync(id);
    let floor = cluster.files(1, "recovery-floor").remove(0);
    cluster.disk(1, 0).files.content(&floor).unwrap().len() as u64
}

/// Broker 1 falls behind the log start offset of broker 2 and resets its log: it removes its
/// segments, but cannot create a new one. The next leader still has the removed records, so it does
/// not ask for another reset.
#[test]
fn a_follower_does_not_report_records_that_an_interrupted_log_reset_has_removed() {
    Scenario::default()
        .with(Feature::MinIsrOne)
        .tune(|params| params.checkpoint_ms = 600_000)
        .run(|cluster| {
            let id = cluster.partition();
            let floor_bytes = bytes_to_begin_a_truncation(cluster, id);
            for _ in 0..3 {
                cluster
                    .try_produce(2, batch(id, "common"), Acks::All)
                    .unwrap();
            }
            cluster.wait_in_sync(id);
            cluster.kill(1);
            cluster.kill(3);
            cluster.produce_many(id, 5);
            cluster.delete_records(2, id, None).unwrap();
            cluster.cut_link(1, 2);
            cluster.start(1);
            cluster.run_for(1_200 * MS);
            cluster.fill_disk(1, 0, floor_bytes);
            cluster.repair_network();
            cluster.wait_until("the removal", |cluster| {
                !cluster.has_file(1, "t-0/00000000000000000000.log")
            });
            cluster.kill(2);
            cluster.isolate(1);
            cluster.start(3);
            cluster.run_for(3 * SECOND);
            cluster.elect_uncleanly(id);
            cluster.repair_disk(1, 0);
            cluster.repair_network();
            cluster.wait_for_isr(id, &[1, 3]);
            cluster.kill(3);
            cluster.produce(id, "new");
            assert_eq!(cluster.consume(id), ["common", "common", "common", "new"]);
        });
}

#[test]
fn a_lack_of_file_descriptors_is_reported_while_it_lasts_even_if_no_open_is_retried() {
    Scenario::default()
        .with(Feature::OneReplica)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.set_disk_faults(
                1,
                0,
                Faults {
                    fail_opens: true,
                    ..Faults::default()
                },
            );
            assert!(
                cluster
                    .try_produce(1, batch(id, "refused"), Acks::All)
                    .is_err()
            );
            cluster.run_for(15 * SECOND);
            assert_eq!(cluster.broker(1).failing_replicas(1).len(), 1);
            cluster.repair_disk(1, 0);
            cluster.wait_until("the end of the report", |cluster| {
                cluster.broker(1).failing_replicas(1).is_empty()
            });
        });
}
