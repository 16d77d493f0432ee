//! What a log contains after a power loss. Each start checks that the log has all synced records,
//! and none that were never written or were truncated.

use ottla_broker::Acks;
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Feature, HUNG, MS, SECOND, Scenario, batch};
use ottla_types::PartitionId;

/// Writes until the syncs of broker 1 go through its journal, and the active segment has free
/// space.
pub(crate) fn use_journal(cluster: &mut Cluster, id: PartitionId) {
    for _ in 0..4 {
        cluster.produce(id, "small");
        cluster.run_for(100 * MS);
    }
    assert!(cluster.broker(1).metrics_snapshot().journal.writes > 0);
}

pub(crate) fn single_node() -> Scenario {
    Scenario::default()
        .with(Feature::OneReplica)
        .tune(|params| params.brokers = 1)
}

#[test]
fn an_appended_record_survives_a_kill_before_its_sync() {
    single_node().run(|cluster| {
        let id = cluster.partition();
        use_journal(cluster, id);
        cluster.delay_syncs(1, 0, HUNG);
        cluster
            .try_produce(1, batch(id, "last"), Acks::None)
            .unwrap();
        cluster.kill(1);
        cluster.repair_disk(1, 0);
        cluster.start(1);
        assert_eq!(cluster.consume(id).pop().unwrap(), "last");
    });
}

#[test]
fn an_undeleted_topic_has_the_records_that_were_synced_only_in_the_journal() {
    single_node().repeat(4).run(|cluster| {
        let id = cluster.partition();
        use_journal(cluster, id);
        cluster.produce(id, "last");
        cluster.soft_delete_topic(id);
        cluster.cut_power(1);
        cluster.start(1);
        cluster.undelete_topic(id);
        assert_eq!(cluster.consume(id).pop().unwrap(), "last");
    });
}

#[test]
fn a_record_that_is_synced_only_in_the_journal_survives_a_power_loss() {
    single_node()
        .repeat(4)
        .catches(Mutant::JournalNotSynced)
        .run(|cluster| {
            let id = cluster.partition();
            use_journal(cluster, id);
            cluster.produce(id, "last");
            cluster.cut_power(1);
            cluster.start(1);
            assert_eq!(cluster.consume(id).pop().unwrap(), "last");
        });
}

#[test]
fn the_rounds_of_a_saturated_volume_lose_nothing_and_end_with_the_load() {
    single_node()
        .tune(|params| params.segment_bytes = 1 << 20)
        .repeat(4)
        .catches(Mutant::InPlaceNotSynced)
        .run(|cluster| {
            let id = cluster.partition();
            let saturate = |cluster: &mut Cluster| {
                use_journal(cluster, id);
                cluster.delay_syncs(1, 0, 100 * MS);
                let limit = cluster.now() + 10 * SECOND;
                while cluster.broker(1).metrics_snapshot().journal.in_place_bytes == 0 {
                    assert!(cluster.now() < limit, "there are no rounds");
                    cluster.produce(id, &"x".repeat(1_000));
                }
                cluster.repair_disk(1, 0);
            };
            saturate(cluster);
            cluster.produce(id, "journaled");
            cluster.produce(id, &"y".repeat(5_000));
            cluster.cut_power(1);
            cluster.start(1);
            assert_eq!(cluster.consume(id).pop().unwrap(), "y".repeat(5_000));

            saturate(cluster);
            let ends = cluster.count("no longer syncing in rounds");
            for _ in 0..5 {
                cluster.run_for(SECOND);
                cluster.produce(id, "small");
            }
            assert_eq!(cluster.count("no longer syncing in rounds"), ends + 1);
        });
}

/// On btrfs, the sync of the journal does not make the new segment's directory entry durable.
#[test]
fn a_record_survives_although_a_power_loss_undoes_the_roll_of_its_segment() {
    single_node()
        // Few power losses keep the later change of a directory and undo the earlier one.
        .repeat(24)
        .catches(Mutant::RolledSegmentNotReplayed)
        .catches(Mutant::DirectoryChangesAssumedInOrder)
        .run(|cluster| {
            let id = cluster.partition();
            for _ in 0..8 {
                use_journal(cluster, id);
                cluster.produce(id, &"x".repeat(900));
                cluster.cut_power(1);
                cluster.start(1);
            }
        });
}

#[test]
fn a_record_of_an_idle_partition_survives_the_reuse_of_its_journal_file() {
    single_node()
        .tune(|params| params.segment_bytes = 1 << 20)
        .repeat(4)
        .catches(Mutant::JournalReusedEarly)
        .run(|cluster| {
            let quiet = cluster.partition();
            let busy = cluster.create_topic("busy", &[1]);
            use_journal(cluster, quiet);
            for _ in 0..120 {
                cluster.produce(busy, &"x".repeat(2_000));
            }
            cluster.cut_power(1);
            cluster.start(1);
        });
}

#[test]
fn a_journal_sync_that_completes_before_an_earlier_one_acknowledges_nothing() {
    single_node()
        .tune(|params| params.segment_bytes = 1 << 20)
        .repeat(4)
        .catches(Mutant::CommitsCountOutOfOrder)
        .run(|cluster| {
            let id = cluster.partition();
            use_journal(cluster, id);
            // A shard runs several syncs at once after it has seen that their durations are long
            // and steady.
            cluster.delay_syncs(1, 0, 4 * MS);
            cluster.produce_many(id, 40);
            cluster.hang_next_sync(1);
            for _ in 0..5 {
                drop(cluster.send(1, batch(id, "pending"), Acks::All));
                cluster.run_for(3 * MS);
            }
            cluster.cut_power(1);
            cluster.start(1);
        });
}

#[test]
fn a_partly_written_batch_is_removed_after_a_power_loss() {
    single_node()
        .tune(|params| params.segment_bytes = 1 << 20)
        .configure(|config| config.flush_window_bytes_min = 1 << 20)
        .repeat(8)
        .catches(Mutant::TornBatchKept)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "synced");
            cluster.delay_syncs(1, 0, HUNG);
            for _ in 0..8 {
                cluster
                    .try_produce(1, batch(id, &"x".repeat(5_000)), Acks::None)
                    .unwrap();
            }
            cluster.cut_power(1);
            cluster.repair_disk(1, 0);
            cluster.start(1);
            assert_eq!(cluster.consume(id)[0], "synced");
        });
}

#[test]
fn without_fsync_a_high_watermark_saved_before_a_power_loss_does_not_commit_newer_records() {
    Scenario::default()
        .with(Feature::PageMode)
        .with(Feature::TwoReplicas)
        .repeat(4)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 3);
            cluster.run_for(1_500 * MS);
            for broker in [1, 2] {
                cluster.cut_power(broker);
                cluster.configure(broker, |config| {
                    config
                        .server
                        .storage
                        .replica_high_watermark_checkpoint_interval_ms = 600_000
                });
            }
            cluster.run_for(3 * SECOND);
            cluster.start(1);
            cluster.start(2);
            cluster.wait_in_sync(id);
            let leader = cluster.wait_for_leader(id);
            let committed = cluster.replica(leader, id).high_watermark;
            cluster.isolate(leader);
            for _ in 0..3 {
                cluster
                    .try_produce(leader, batch(id, "uncommitted"), Acks::None)
                    .unwrap();
            }
            cluster.kill(leader);
            cluster.start_process(leader);
            cluster.run_for(400 * MS);
            assert!(cluster.replica(leader, id).high_watermark <= committed);
        });
}
