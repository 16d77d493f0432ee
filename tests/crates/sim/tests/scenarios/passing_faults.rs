//! Faults that damage no data. They must need no unclean election, and a real loss behind one must still be
//! found.

use std::path::Path;

use ottla_broker::Acks;
use ottla_metadata::Outcome;
use ottla_sim::{Cluster, Feature, SECOND, Scenario, batch};
use ottla_types::{BrokerId, PartitionId};

const ALL: [i32; 3] = [1, 2, 3];
const LOG: &str = "/disk0/t-0";
const SEGMENT: &str = "/disk0/t-0/00000000000000000000.log";

/// Kills all brokers, and starts them without access to `path`. Brokers 1 and 2 stay eligible.
fn restart_all_without_access(cluster: &mut Cluster, path: &str) -> PartitionId {
    let id = cluster.partition();
    cluster.produce_many(id, 10);
    cluster.run_for(SECOND);
    for broker in [3, 2, 1] {
        cluster.kill(broker);
        cluster.run_for(SECOND);
    }
    for broker in ALL {
        cluster.deny_access(broker, path);
        cluster.start(broker);
    }
    assert_eq!(cluster.leader(id), None);
    id
}

fn assert_healed(cluster: &mut Cluster, id: PartitionId, records: usize) {
    cluster.wait_in_sync(id);
    assert_eq!(cluster.record(id).last_unclean_epoch(), None);
    assert_eq!(cluster.consume(id).len(), records);
    assert!(
        ALL.iter()
            .all(|broker| !cluster.has_file(*broker, "-stray"))
    );
}

#[test]
fn a_log_that_no_replica_could_open_is_elected_after_one_restart() {
    for path in [LOG, SEGMENT] {
        Scenario::default().run(|cluster| {
            let id = restart_all_without_access(cluster, path);
            for broker in ALL {
                cluster.kill(broker);
                cluster.repair_disk(broker, 0);
                cluster.start(broker);
            }
            assert_healed(cluster, id, 10);
        });
    }
}

#[test]
fn a_log_that_no_replica_could_open_is_elected_without_a_restart() {
    Scenario::default().run(|cluster| {
        let id = restart_all_without_access(cluster, LOG);
        ALL.iter()
            .for_each(|broker| cluster.repair_disk(*broker, 0));
        cluster.run_for(40 * SECOND);
        assert_healed(cluster, id, 10);
    });
}

#[test]
fn an_unopened_replica_returns_if_its_broker_restarted_while_the_topic_was_deleted() {
    Scenario::default().run(|cluster| {
        let id = cluster.create_topic("back", &ALL);
        cluster.produce_many(id, 10);
        cluster.kill(3);
        cluster.deny_access(3, "/disk0/back-0");
        cluster.start(3);
        assert!(cluster.record(id).is_offline_on(BrokerId(3)));
        cluster.soft_delete_topic(id);
        cluster.kill(3);
        cluster.repair_disk(3, 0);
        cluster.start(3);
        cluster.run_for(SECOND);
        assert_eq!(cluster.undelete_topic(id), Outcome::Done);
        cluster.wait_in_sync(id);
        assert_eq!(cluster.consume(id).len(), 10);
    });
}

#[test]
fn an_unopened_replica_stays_eligible_while_another_leads() {
    Scenario::default().run(|cluster| {
        let id = restart_all_without_access(cluster, LOG);
        cluster.kill(1);
        cluster.repair_disk(1, 0);
        cluster.start(1);
        cluster.run_for(15 * SECOND);
        assert_eq!(cluster.leader(id), Some(1));
        assert_eq!(cluster.record(id).elr(), [BrokerId(2)]);
    });
}

#[test]
fn an_unopened_log_that_has_lost_records_is_not_elected() {
    let shorten: fn(&Cluster) = |cluster| {
        let files = &cluster.disk(1, 0).files;
        let last = cluster.files(1, ".log").pop().unwrap();
        files.corrupt(&last, Vec::clear);
    };
    let remove: fn(&Cluster) = |cluster| {
        let files = &cluster.disk(1, 0).files;
        let paths = cluster.files(1, LOG).into_iter().chain([LOG.into()]);
        paths.for_each(|path| files.lose(&path));
    };
    for (lose, restarts) in [
        (shorten, false),
        (shorten, true),
        (remove, false),
        (remove, true),
    ] {
        Scenario::default().run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            // A clean stop leaves no journal, which would repair the log.
            for broker in [3, 2, 1] {
                cluster.stop(broker);
            }
            cluster.tamper(1);
            cluster.deny_access(1, LOG);
            cluster.start(1);
            // Let checkpoints pass, which must keep the evidence.
            cluster.run_for(12 * SECOND);
            lose(cluster);
            cluster.repair_disk(1, 0);
            if restarts {
                cluster.kill(1);
                cluster.start(1);
            }
            cluster.run_for(45 * SECOND);
            assert_eq!(cluster.leader(id), None);
            cluster.start(2);
            assert_eq!(cluster.wait_for_leader(id), 2);
        });
    }
}

#[test]
fn the_saved_high_watermark_of_an_unopened_log_outlasts_a_clean_stop() {
    Scenario::default()
        .tune(|params| params.checkpoint_ms = 60_000)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "checkpointed");
            cluster.stop(1);
            let older = cluster.copy_disk(1, 0);
            cluster.start(1);
            cluster.wait_in_sync(id);
            cluster.produce(id, "only in the saved high watermark");
            cluster.run_for(SECOND);
            for broker in [3, 2, 1] {
                cluster.kill(broker);
                cluster.run_for(SECOND);
            }
            cluster.tamper(1);
            cluster.deny_access(1, LOG);
            cluster.start(1);
            cluster.stop(1);
            cluster.repair_disk(1, 0);
            let segment = Path::new(SEGMENT);
            let shorter = older.files.content(segment).unwrap();
            let files = &cluster.disk(1, 0).files;
            files.corrupt(segment, |bytes| *bytes = shorter);
            cluster.start(1);
            cluster.run_for(5 * SECOND);
            assert_eq!(cluster.leader(id), None);
        });
}

#[test]
fn a_replica_that_cannot_create_its_log_gives_up_the_leadership() {
    Scenario::default().run(|cluster| {
        cluster.deny_access(1, "/disk0/new-0");
        let id = cluster.create_topic("new", &[1, 2, 3]);
        cluster.wait_for_isr(id, &[2, 3]);
        cluster.produce(id, "first");
    });
}

#[test]
fn a_log_that_loses_its_permissions_while_in_use_is_elected_after_one_restart() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce_many(id, 10);
        ALL.iter()
            .for_each(|broker| cluster.deny_access(*broker, LOG));
        // The open segment still takes batches, but no broker can create the next.
        while let Some(leader) = cluster.leader(id) {
            let _ = cluster.try_produce(leader, batch(id, &"x".repeat(500)), Acks::None);
            cluster.run_for(SECOND);
        }
        for broker in ALL {
            cluster.kill(broker);
            cluster.repair_disk(broker, 0);
            cluster.start(broker);
        }
        cluster.wait_in_sync(id);
        assert_eq!(cluster.record(id).last_unclean_epoch(), None);
    });
}

#[test]
fn writes_that_failed_unnoticed_are_repeated_by_the_next_start() {
    for scenario in [
        Scenario::default(),
        Scenario::default().with(Feature::PageMode),
    ] {
        scenario.run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            for broker in ALL {
                cluster.disk(broker, 0).files.fail_writeback();
                cluster.kill(broker);
            }
            ALL.iter().for_each(|broker| cluster.start(*broker));
            assert_healed(cluster, id, 10);
            // Only a power loss shows what has reached the device.
            ALL.iter().for_each(|broker| cluster.cut_power(*broker));
            cluster.run_for(3 * SECOND);
            ALL.iter().for_each(|broker| cluster.start(*broker));
            cluster.wait_in_sync(id);
            assert_eq!(cluster.consume(id).len(), 10);
        });
    }
}

#[test]
fn any_two_replicas_serve_again_after_all_disks_have_failed() {
    for absent in ALL {
        Scenario::default().run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            for broker in ALL {
                cluster.fail_disk(broker, 0);
                let _ = cluster.try_produce(broker, batch(id, "refused"), Acks::All);
                cluster.wait_until("the failure", |cluster| {
                    cluster.image().is_replica_offline(BrokerId(broker))
                });
            }
            for broker in ALL {
                cluster.kill(broker);
                cluster.repair_disk(broker, 0);
            }
            let present = ALL.iter().filter(|broker| **broker != absent);
            present.for_each(|broker| cluster.start(*broker));
            cluster.produce(id, "again");
            assert_eq!(cluster.record(id).last_unclean_epoch(), None);
        });
    }
}

#[test]
fn a_disk_that_fails_during_recovery_loses_no_log() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce_many(id, 10);
        ALL.iter().for_each(|broker| cluster.kill(*broker));
        for broker in ALL {
            cluster.start_process(broker);
            cluster.fail_disk(broker, 0);
        }
        cluster.run_for(5 * SECOND);
        for broker in ALL {
            cluster.kill(broker);
            cluster.repair_disk(broker, 0);
            cluster.start(broker);
        }
        assert_healed(cluster, id, 10);
    });
}

#[test]
fn records_in_flight_at_a_kill_are_no_possible_loss_without_fsync() {
    Scenario::default()
        .with(Feature::PageMode)
        .with(Feature::TwoReplicas)
        .with(Feature::MinIsrOne)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            cluster.run_for(SECOND);
            cluster.cut_link(1, 2);
            let sent = cluster.try_produce(1, batch(id, "in flight"), Acks::Leader);
            sent.unwrap();
            cluster.kill(1);
            cluster.kill(2);
            cluster.repair_network();
            cluster.run_for(3 * SECOND);
            cluster.start(2);
            cluster.produce(id, "later");
            cluster.start(1);
            cluster.wait_in_sync(id);
            assert!(cluster.has_file(1, "-stray"));
            assert_eq!(cluster.broker(1).log_dirs()[0].possible_losses, 0);
        });
}
