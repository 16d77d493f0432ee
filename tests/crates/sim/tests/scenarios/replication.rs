//! When a record is committed, and who is in the ISR.

use std::sync::Arc;

use ottla_broker::{Acks, ProduceError};
use ottla_metadata::ConfigResource;
use ottla_mutants::Mutant;
use ottla_sim::{Feature, HUNG, MS, SECOND, Scenario, batch};

#[test]
fn a_record_is_acknowledged_and_visible_only_once_every_in_sync_replica_has_synced_it() {
    Scenario::default()
        .catches(Mutant::AckBeforeReplication)
        .catches(Mutant::ReportBeforeFlush)
        .catches(Mutant::FetchBeyondHighWatermark)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "first");
            cluster.delay_syncs(3, 0, HUNG);
            let mut response = cluster.send(1, batch(id, "second"), Acks::All);
            assert_eq!(cluster.wait_at_most(300 * MS, &mut response), None);
            assert_eq!(cluster.consume(id), ["first"]);
            cluster.repair_disk(3, 0);
            cluster.wait(response).unwrap();
            assert_eq!(cluster.consume(id), ["first", "second"]);
        });
}

#[test]
fn a_follower_reports_its_unsynced_records_when_the_topic_stops_waiting_for_fsync() {
    Scenario::default()
        .with(Feature::PageMode)
        .configure(|config| config.tune_log = None)
        .run(|cluster| {
            let topic = || ConfigResource::Topic("relaxed".into());
            let id = cluster.create_topic("relaxed", &[1, 2]);
            cluster.set_config(topic(), "flush.messages", "1");
            cluster.elect(id, 2);
            cluster.elect(id, 1);
            cluster.produce(id, "first");
            cluster.delay_syncs(2, 0, HUNG);
            let mut response = cluster.send(1, batch(id, "second"), Acks::All);
            assert_eq!(cluster.wait_at_most(50 * MS, &mut response), None);
            cluster.set_config(topic(), "flush.messages", "1000");
            assert!(cluster.wait_at_most(50 * MS, response).unwrap().is_ok());
        });
}

#[test]
fn a_lagging_follower_counts_until_the_controller_has_removed_it() {
    Scenario::default()
        .catches(Mutant::PendingRemovalCounts)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "first");
            cluster.hold_commands(1);
            cluster.delay_syncs(3, 0, HUNG);
            let mut response = cluster.send(1, batch(id, "second"), Acks::All);
            assert_eq!(cluster.wait_at_most(3 * SECOND, &mut response), None);
            cluster.repair_network();
            cluster.wait(response).unwrap();
            assert_eq!(cluster.isr(id), [1, 2]);
        });
}

#[test]
fn a_delayed_isr_change_does_not_add_a_broker_that_was_wiped_meanwhile() {
    Scenario::default()
        .catches(Mutant::IncarnationNotChecked)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.kill(3);
            cluster.produce(id, "first");
            cluster.hold_commands(1);
            cluster.start(3);
            cluster.run_for(500 * MS);
            cluster.kill(3);
            cluster.wipe(3, 0);
            cluster.cut_link(1, 3);
            cluster.start(3);
            cluster.repair_network();
            cluster.cut_link(1, 3);
            cluster.run_for(500 * MS);
            assert_eq!(cluster.isr(id), [1, 2]);
        });
}

#[test]
fn below_min_insync_replicas_from_the_config_file_nothing_is_committed_but_reads_continue() {
    Scenario::default()
        .with(Feature::MinIsrInFile)
        .catches(Mutant::FileMinIsrIgnored)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "one");
            cluster.kill(2);
            cluster.kill(3);
            cluster.wait_for_isr(id, &[1]);
            for acks in [Acks::All, Acks::Leader] {
                assert!(matches!(
                    cluster.try_produce(1, batch(id, "two"), acks),
                    Err(ProduceError::NotEnoughReplicas { .. })
                ));
            }
            cluster
                .try_produce(1, batch(id, "three"), Acks::None)
                .unwrap();
            assert_eq!(cluster.consume(id), ["one"]);
            cluster.start(2);
            cluster.produce(id, "four");
            assert_eq!(cluster.consume(id), ["one", "three", "four"]);
        });
}

#[test]
fn a_follower_configured_without_fsync_still_syncs_if_its_leader_requires_fsync() {
    Scenario::default().run(|cluster| {
        let id = cluster.create_topic("mixed", &[1, 2]);
        cluster.produce(id, "first");
        cluster.stop(2);
        cluster.configure(2, |config| {
            config.tune_log = Some(Arc::new(|_, _, log| log.flush_messages = u64::MAX));
        });
        cluster.start(2);
        cluster.wait_in_sync(id);
        let before = cluster.record(id);
        cluster.produce(id, "second");
        assert_eq!(cluster.record(id), before);
    });
}

/// The test appends nothing further, because another append would make the follower report again.
#[test]
fn a_followers_sync_counts_even_if_the_new_leader_gets_its_metadata_late() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "first");
        cluster.delay_syncs(3, 0, HUNG);
        cluster
            .try_produce(1, batch(id, "second"), Acks::None)
            .unwrap();
        cluster.run_for(100 * MS);
        cluster.withhold_metadata(2);
        cluster.elect(id, 2);
        cluster.run_for(100 * MS);
        cluster.repair_disk(3, 0);
        cluster.run_for(200 * MS);
        let before = cluster.record(id);
        cluster.repair_network();
        cluster.wait_in_sync(id);
        assert_eq!(cluster.record(id), before);
        assert_eq!(cluster.consume(id), ["first", "second"]);
    });
}

/// The simulated disk fails any call from a network thread, because a real one would block every
/// connection on that thread (docs/internals/replication.md#acknowledgements).
#[test]
fn follower_acknowledgements_are_processed_without_disk_io_on_a_network_thread() {
    Scenario::default()
        .catches(Mutant::AckCallsDisk)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.delay_syncs(1, 0, 100 * MS);
            cluster.produce(id, "followers first");
        });
}

#[test]
fn with_fsync_acks_1_is_answered_only_once_the_followers_have_the_record() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "first");
        cluster.delay_syncs(3, 0, HUNG);
        let mut second = cluster.send(1, batch(id, "second"), Acks::Leader);
        assert!(cluster.wait_at_most(100 * MS, &mut second).is_none());
        cluster.repair_disk(3, 0);
        cluster.wait(second).unwrap();
        cluster.kill(1);
        cluster.produce(id, "third");
        assert_eq!(cluster.consume(id), ["first", "second", "third"]);
    });
}

#[test]
fn without_fsync_acks_1_is_answered_at_the_append_even_below_min_isr() {
    Scenario::default().with(Feature::PageMode).run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "first");
        cluster.kill(2);
        cluster.kill(3);
        cluster.wait_for_isr(id, &[1]);
        let second = cluster.try_produce(1, batch(id, "second"), Acks::Leader);
        assert_eq!(second, Ok(1));
        assert_eq!(cluster.consume(id), ["first"]);
    });
}
