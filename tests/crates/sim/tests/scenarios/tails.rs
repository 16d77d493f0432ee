//! Batches that are buffered in memory and synced to the journal, but not yet in their segment (ADR
//! 68).

use std::sync::Arc;

use ottla_broker::Acks;
use ottla_metadata::ConfigResource;
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Feature, HUNG, MS, SECOND, Scenario, batch};
use ottla_types::PartitionId;

use crate::power_cuts::{single_node, use_journal};

/// Returns whether a segment file of broker 1 has this value.
fn is_written(cluster: &Cluster, value: &str) -> bool {
    cluster.files(1, ".log").iter().any(|path| {
        let content = cluster.disk(1, 0).files.content(path).unwrap();
        String::from_utf8_lossy(&content).contains(value)
    })
}

fn produce_to_tail(cluster: &mut Cluster, id: PartitionId) {
    use_journal(cluster, id);
    cluster.produce(id, "in the tail");
    assert!(!is_written(cluster, "in the tail"));
}

#[test]
fn appends_buffered_in_memory_are_readable_at_once_and_written_within_a_second() {
    single_node().run(|cluster| {
        let id = cluster.partition();
        produce_to_tail(cluster, id);
        assert_eq!(cluster.consume(id).pop().unwrap(), "in the tail");
        cluster.run_for(SECOND);
        assert!(is_written(cluster, "in the tail"));
    });
}

#[test]
fn a_killed_broker_restores_its_buffered_appends_from_the_journal() {
    single_node().run(|cluster| {
        let id = cluster.partition();
        produce_to_tail(cluster, id);
        cluster.kill(1);
        assert!(!is_written(cluster, "in the tail"));
        cluster.start(1);
        assert_eq!(cluster.consume(id).pop().unwrap(), "in the tail");
    });
}

#[test]
fn buffered_appends_survive_the_reuse_of_their_journal_file() {
    single_node()
        .tune(|params| params.segment_bytes = 1 << 20)
        .configure(|config| config.journal.file_bytes = 8 << 10)
        .catches(Mutant::SyncSkipsTail)
        .run(|cluster| {
            let quiet = cluster.partition();
            let busy = cluster.create_topic("busy", &[1]);
            produce_to_tail(cluster, quiet);
            cluster.produce_many(busy, 40);
            cluster.cut_power(1);
            cluster.start(1);
        });
}

#[test]
fn a_record_with_acks_1_survives_a_kill_before_its_sync() {
    single_node()
        .catches(Mutant::LeaderAckFromTail)
        .run(|cluster| {
            let id = cluster.partition();
            produce_to_tail(cluster, id);
            cluster.delay_syncs(1, 0, HUNG);
            cluster
                .try_produce(1, batch(id, "last"), Acks::Leader)
                .unwrap();
            cluster.kill(1);
            cluster.repair_disk(1, 0);
            cluster.start(1);
            assert_eq!(cluster.consume(id).pop().unwrap(), "last");
        });
}

#[test]
fn buffered_appends_are_written_to_their_segment_although_the_disk_has_filled_up() {
    single_node()
        .catches(Mutant::TailWithoutReservation)
        .run(|cluster| {
            produce_to_tail(cluster, cluster.partition());
            cluster.fill_disk(1, 0, 0);
            cluster.run_for(SECOND);
            assert!(is_written(cluster, "in the tail"));
        });
}

#[test]
fn an_undeleted_topic_has_the_appends_that_were_buffered_at_its_deletion() {
    single_node().run(|cluster| {
        let id = cluster.partition();
        produce_to_tail(cluster, id);
        cluster.soft_delete_topic(id);
        cluster.undelete_topic(id);
        assert_eq!(cluster.consume(id).pop().unwrap(), "in the tail");
    });
}

/// The follower believes that the leader waits for fsync, as just after a change of
/// `flush.messages`.
#[test]
fn a_leader_without_fsync_does_not_count_appends_that_a_follower_has_only_in_memory() {
    Scenario::default()
        .with(Feature::PageMode)
        .catches(Mutant::FollowerReportsTail)
        .run(|cluster| {
            cluster.stop(2);
            cluster.configure(2, |config| {
                config.tune_log = Some(Arc::new(|_, _, log| log.flush_messages = 1));
            });
            cluster.start(2);
            let id = cluster.create_topic("mixed", &[1, 2]);
            cluster.set_config(ConfigResource::Topic("mixed".into()), "flush.messages", "1");
            cluster.wait_in_sync(id);
            for _ in 0..4 {
                cluster.produce(id, "small");
                cluster.run_for(100 * MS);
            }
            cluster.delay_syncs(2, 0, 100 * MS);
            let _first = cluster.send(1, batch(id, "first"), Acks::All);
            cluster.run_for(50 * MS);
            let second = cluster.produce(id, "second");
            assert!(cluster.replica(2, id).flushed_offset.get() > second);
        });
}

/// The simulated disk fails any call from a network thread, because a real one would block every
/// connection on that thread (ADR 69).
#[test]
fn follower_acknowledgements_are_processed_without_disk_io_on_a_network_thread() {
    Scenario::default()
        .catches(Mutant::AckWritesTail)
        .run(|cluster| {
            let id = cluster.partition();
            produce_to_tail(cluster, id);
            cluster.delay_syncs(1, 0, 100 * MS);
            cluster.produce(id, "followers first");
        });
}
