//! A broker whose only disk returns I/O errors. The checks allow no further write to it.

use ottla_broker::{Acks, NotServed, ProduceError};
use ottla_mutants::Mutant;
use ottla_sim::{Feature, SECOND, Scenario, batch};
use ottla_storage::testing::Faults;
use ottla_types::BrokerId;

#[test]
fn a_leader_whose_disk_fails_redirects_its_clients_to_the_new_leader() {
    let failing_syncs = Faults {
        fail_syncs: true,
        ..Faults::default()
    };
    let failing_writes = Faults {
        fail_writes: true,
        ..Faults::default()
    };
    for faults in [failing_syncs, failing_writes] {
        Scenario::default().run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            cluster.set_disk_faults(1, 0, faults.clone());
            let refused = cluster.try_produce(1, batch(id, "unacknowledged"), Acks::All);
            assert!(matches!(
                refused,
                Err(ProduceError::Storage | ProduceError::OutcomeUnknown)
            ));
            cluster.produce_many(id, 10);
            assert_eq!(cluster.isr(id), [2, 3]);
            let moved =
                NotServed::NotLeader(Some((BrokerId(2), cluster.record(id).leader_epoch())));
            assert_eq!(
                cluster.try_produce(1, batch(id, "late"), Acks::All),
                Err(moved.into())
            );
        });
    }
}

#[test]
fn a_follower_whose_sync_fails_leaves_all_isrs_and_still_serves_metadata() {
    Scenario::default()
        .catches(Mutant::FailedSyncBelieved)
        .run(|cluster| {
            let id = cluster.partition();
            let idle = cluster.create_topic("idle", &[3, 1, 2]);
            cluster.produce(idle, "first");
            cluster.fail_disk(3, 0);
            cluster
                .try_produce(1, batch(id, "second"), Acks::All)
                .unwrap();
            assert_eq!(cluster.isr(id), [1, 2]);
            cluster.wait_for_isr(idle, &[1, 2]);
            assert!(!cluster.image().broker(BrokerId(3)).unwrap().fenced);
            assert!(cluster.image().is_replica_offline(BrokerId(3)));
        });
}

#[test]
fn neither_a_coordinator_checkpoint_nor_a_deletion_touches_a_failed_disk() {
    Scenario::default().with(Feature::Groups).run(|cluster| {
        let doomed = cluster.create_topic("doomed", &[1, 2, 3]);
        cluster.produce_many(doomed, 10);
        cluster.run_for(2 * SECOND);
        cluster.delete_topic(doomed);
        cluster.wait_until("the deletion", |cluster| cluster.has_file(1, "-delete/"));
        cluster.fail_disk(1, 0);
        cluster.run_for(3 * SECOND);
        assert!(cluster.broker(1).log_dirs()[0].failed);
        // A coordinator writes its checkpoints into this directory.
        assert_eq!(
            cluster
                .broker(1)
                .partition_dir(cluster.partition_of("__consumer_offsets")),
            None
        );
    });
}
