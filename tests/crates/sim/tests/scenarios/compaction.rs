//! Compacted logs, to which producers write a few keys and tombstones all the time.

use ottla_broker::Acks;
use ottla_mutants::Mutant;
use ottla_records::BatchBuilder;
use ottla_sim::{Cluster, Feature, SECOND, Scenario, built_batch};

use crate::corruption::wait_for_repair;

fn compacted() -> Scenario {
    Scenario::default().with(Feature::Compaction).under_load()
}

#[test]
fn a_replica_that_has_missed_expired_tombstones_copies_the_log_again() {
    compacted()
        .catches(Mutant::TombstoneRemovedEarly)
        .run(|cluster| {
            cluster.run_for(SECOND);
            cluster.kill(3);
            cluster.run_for(6 * SECOND);
            cluster.start(3);
            cluster.wait_until("the re-replication", |cluster| {
                cluster.count("a compacted replica was re-replicated") > 0
            });
        });
}

#[test]
fn a_power_loss_during_the_segment_swap_of_a_compaction_loses_nothing() {
    compacted()
        .with(Feature::OneReplica)
        .with(Feature::SwapCrashes)
        .tune(|params| params.compaction.as_mut().unwrap().swap_crashes = 1_000)
        .repeat(3)
        .catches(Mutant::SwapNotAtomic)
        .run(|cluster| cluster.run_for(10 * SECOND));
}

#[test]
fn a_timestamp_in_the_future_does_not_stop_the_cleaner() {
    compacted()
        .tune(|params| params.compaction.as_mut().unwrap().config.min_lag_ms = 200)
        .run(|cluster| {
            let in_2100 = 4_102_444_800_000;
            let mut builder = BatchBuilder::new(in_2100);
            builder.push(in_2100, Some(b"key"), Some(b"value"), &[]);
            cluster
                .try_produce(1, built_batch(cluster.partition(), builder), Acks::All)
                .unwrap();
            cluster.wait_until("passes", |cluster| {
                cluster.count("a compaction pass completed") > 6
            });
        });
}

#[test]
fn the_batch_that_is_checked_before_a_gap_counts_towards_the_size_limit_of_a_fetch() {
    Scenario::default()
        .with(Feature::Compaction)
        .run(|cluster| {
            let id = cluster.partition();
            for (key, size) in [("large", 1_000), ("same", 1), ("same", 1)] {
                let mut builder = BatchBuilder::new(1);
                builder.push(1, Some(key.as_bytes()), Some(&vec![b'x'; size]), &[]);
                cluster
                    .try_produce(1, built_batch(id, builder), Acks::All)
                    .unwrap();
            }
            cluster.produce_many(id, 30);
            cluster.run_for(5 * SECOND);
            let mut request = cluster.fetch_request(1, id, 1);
            request.partitions[0].max_bytes = 100;
            request.partitions = vec![request.partitions[0].clone(); 20];
            request.max_bytes = 3_000;
            let responses = cluster.wait(cluster.broker(1).fetch(request));
            let records = responses
                .into_iter()
                .map(|response| response.result.unwrap().records);
            assert_eq!(records.filter(|records| !records.is_empty()).count(), 3);
        });
}

#[test]
fn a_replica_with_a_changed_index_entry_next_to_a_gap_is_repaired() {
    /// The lowest byte of the offset in the first entry of an index.
    const FIRST_OFFSET: usize = 3;
    Scenario::default()
        .with(Feature::Compaction)
        .run(|cluster| {
            let id = cluster.partition();
            for key in ["first", "same", "same", "same", "same", "last", "same"] {
                let mut builder = BatchBuilder::new(1);
                builder.push(1, Some(key.as_bytes()), Some(b"value"), &[]);
                cluster
                    .try_produce(1, built_batch(id, builder), Acks::All)
                    .unwrap();
            }
            cluster.produce_many(id, 30);
            cluster.run_for(5 * SECOND);
            cluster.stop(2);
            let index = cluster.files(2, "t-0/00000000000000000000.index");
            cluster.flip_bit(2, &index[0], FIRST_OFFSET);
            cluster.start(2);
            cluster.broker(2).scrub();
            wait_for_repair(cluster, 2);
        });
}

#[test]
fn a_replica_that_returns_to_a_leader_with_damaged_compaction_marks_keeps_no_deleted_value() {
    miss_tombstone_while_leader_loses_marks(|cluster| {
        let marks = cluster.files(1, "t-0/cleaner-marks");
        cluster.flip_bit(1, &marks[0], 10);
    });
}

#[test]
fn a_replica_that_returns_to_a_leader_without_marks_and_segment_list_keeps_no_deleted_value() {
    miss_tombstone_while_leader_loses_marks(|cluster| {
        for name in ["t-0/cleaner-marks", "t-0/ottla-segments"] {
            let paths = cluster.files(1, name);
            cluster.remove_file(1, &paths[0]);
        }
        // Broker 1 will adopt the marks of a leader that has compacted beyond its log end.
        cluster.produce_many(cluster.partition(), 30);
        cluster.run_for(5 * SECOND);
    });
}

/// Broker 3 misses a tombstone that expires. `damage` then changes the files of broker 1, which
/// leads when broker 3 returns.
fn miss_tombstone_while_leader_loses_marks(damage: fn(&mut Cluster)) {
    const DELETED: &[u8] = b"a value whose tombstone expires";
    let write = |cluster: &mut Cluster, value: Option<&[u8]>| {
        let id = cluster.partition();
        let mut builder = BatchBuilder::new(1);
        builder.push(1, Some(b"deleted"), value, &[]);
        cluster
            .try_produce(1, built_batch(id, builder), Acks::All)
            .unwrap();
        cluster.produce_many(id, 30);
        cluster.run_for(5 * SECOND);
    };
    Scenario::default()
        .with(Feature::Compaction)
        .tune(|params| {
            let config = &mut params.compaction.as_mut().unwrap().config;
            config.delete_retention_ms = 100;
            params.min_isr = 1;
        })
        .run(|cluster| {
            let id = cluster.partition();
            write(cluster, Some(DELETED));
            cluster.kill(3);
            write(cluster, None);
            cluster.stop(1);
            damage(cluster);
            // The replica returns before the leader's next compaction pass.
            cluster.configure(1, |config| config.cleaner.as_mut().unwrap().threads = 0);
            cluster.start(1);
            cluster.wait_for_isr(id, &[1, 2]);
            cluster.elect(id, 1);
            cluster.start(3);
            cluster.wait_in_sync(id);
            for path in cluster.files(3, "/t-0/") {
                let bytes = cluster.disk(3, 0).files.content(&path).unwrap();
                let has_value = bytes.windows(DELETED.len()).any(|part| part == DELETED);
                assert!(!has_value, "{}", path.display());
            }
            cluster.stop(1);
            cluster.configure(1, |_| {});
            cluster.start(1);
        });
}
