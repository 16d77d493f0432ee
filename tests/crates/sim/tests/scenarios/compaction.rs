//! Compacted logs, to which producers write a few keys and tombstones all the time.

use ottla_broker::Acks;
use ottla_mutants::Mutant;
use ottla_records::BatchBuilder;
use ottla_sim::{Feature, SECOND, Scenario, built_batch};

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
