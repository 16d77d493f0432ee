//! What a follower removes from its log, and what it must keep.

use ottla_broker::Acks;
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Feature, HUNG, MS, Scenario, batch, idempotent_batch};
use ottla_types::PartitionId;

use crate::power_cuts::use_journal;

/// Has broker 1 store a record that nobody else gets, and then lose its leadership to broker 2.
pub(crate) fn diverge(cluster: &mut Cluster, id: PartitionId) {
    cluster.isolate(1);
    cluster
        .try_produce(1, batch(id, "diverged"), Acks::None)
        .unwrap();
    cluster.run_for(100 * MS);
    cluster.elect(id, 2);
    cluster.wait_for_isr(id, &[2, 3]);
}

#[test]
fn a_former_leader_removes_the_records_that_only_it_had() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "common");
        diverge(cluster, id);
        cluster.produce(id, "committed");
        cluster.repair_network();
        cluster.wait_in_sync(id);
        cluster.elect(id, 1);
        assert_eq!(cluster.consume(id), ["common", "committed"]);
    });
}

/// The first data loss scenario of KIP-101.
#[test]
fn a_follower_keeps_the_committed_records_above_its_own_high_watermark() {
    Scenario::default()
        .catches(Mutant::TruncateToOwnHighWatermark)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "first");
            cluster.delay_syncs(2, 0, 200 * MS);
            let response = cluster.send(1, batch(id, "second"), Acks::All);
            cluster.run_for(100 * MS);
            cluster.cut_link(1, 3);
            cluster.wait(response).unwrap();
            assert_eq!(cluster.replica(3, id).high_watermark.get(), 1);
            cluster.elect(id, 2);
        });
}

/// The log divergence scenario of KIP-279.
#[test]
fn a_follower_truncates_a_leader_epoch_that_its_leader_never_saw() {
    Scenario::default()
        .catches(Mutant::UnknownEpochMatches)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "common");
            cluster.cut_link(1, 2);
            cluster.cut_link(3, 2);
            cluster.elect(id, 2);
            cluster.wait_for_leader(id);
            cluster
                .try_produce(2, batch(id, "diverged"), Acks::None)
                .unwrap();
            cluster.kill(2);
            cluster.produce(id, "committed");
        });
}

#[test]
fn the_journal_does_not_bring_back_truncated_records_after_a_power_loss() {
    Scenario::default()
        .repeat(3)
        .catches(Mutant::TruncatedBatchesReplayed)
        .run(|cluster| {
            let id = cluster.partition();
            use_journal(cluster, id);
            let end = cluster.replica(1, id).log_end_offset;
            diverge(cluster, id);
            cluster.repair_network();
            cluster.wait_until("the truncation", |cluster| {
                cluster.replica(1, id).log_end_offset == end
            });
            cluster.cut_power(1);
            cluster.start(1);
        });
}

#[test]
fn a_deposed_leader_does_not_acknowledge_a_batch_that_its_successor_has_replaced() {
    Scenario::default()
        .catches(Mutant::ReplacedBatchAcknowledged)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "common");
            cluster.isolate(1);
            let response = cluster.send(1, batch(id, "replaced"), Acks::All);
            cluster.wait_for_isr(id, &[2, 3]);
            cluster.produce(id, "committed");
            cluster.repair_network();
            assert!(cluster.wait(response).is_err());
        });
}

#[test]
fn an_emptied_replica_copies_the_whole_log_after_an_unclean_election() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .with(Feature::MinIsrOne)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            cluster.kill(2);
            cluster.produce_many(id, 10);
            assert_eq!(cluster.delete_records(1, id, None), Ok(20));
            cluster.stop(1);
            cluster.start(2);
            cluster.elect_uncleanly(id);
            cluster.produce_many(id, 15);
            cluster.start(1);
            cluster.wait_in_sync(id);
            assert_eq!(cluster.replica(1, id).log_start_offset.get(), 0);
            assert_eq!(cluster.replica(1, id).log_end_offset.get(), 25);
        });
}

/// Recovery writes a checkpoint for a log that ends below its checkpointed offsets. That checkpoint
/// must also lower the offsets of a truncated log which has grown again.
#[test]
fn two_restarts_do_not_bring_back_the_high_watermark_from_before_a_truncation() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .with(Feature::MinIsrOne)
        .tune(|params| params.checkpoint_ms = 600_000)
        .run(|cluster| {
            let regrown = cluster.partition();
            let short = cluster.create_topic("short", &[1, 2]);
            for id in [regrown, short] {
                cluster.produce(id, "common");
            }
            cluster.kill(2);
            for id in [regrown, short] {
                cluster.produce(id, "lost");
            }
            cluster.stop(1);
            cluster.start(2);
            cluster.elect_uncleanly(regrown);
            cluster.elect_uncleanly(short);
            cluster.start(1);
            cluster.wait_in_sync(regrown);
            cluster.wait_in_sync(short);
            cluster.delay_syncs(2, 0, HUNG);
            cluster
                .try_produce(2, batch(regrown, "uncommitted"), Acks::None)
                .unwrap();
            cluster.run_for(100 * MS);
            cluster.isolate(1);
            for _ in 0..2 {
                cluster.kill(1);
                cluster.start_process(1);
                cluster.run_for(400 * MS);
                assert_eq!(cluster.replica(1, regrown).log_end_offset.get(), 2);
                assert_eq!(cluster.replica(1, regrown).high_watermark.get(), 1);
            }
        });
}

#[test]
fn the_retry_of_a_truncated_batch_is_not_a_duplicate() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        let retried = || idempotent_batch(id, "retried", 77, 0);
        cluster.produce(id, "common");
        cluster.isolate(1);
        cluster.try_produce(1, retried(), Acks::None).unwrap();
        cluster.wait_for_isr(id, &[2, 3]);
        cluster.produce(id, "committed");
        cluster.repair_network();
        cluster.wait_in_sync(id);
        cluster.elect(id, 1);
        cluster.wait_for_leader(id);
        cluster.try_produce(1, retried(), Acks::All).unwrap();
        assert_eq!(cluster.consume(id), ["common", "committed", "retried"]);
    });
}
