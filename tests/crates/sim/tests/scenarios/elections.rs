//! Which replica may lead.

use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Feature, HUNG, MS, SECOND, Scenario};
use ottla_types::{BrokerId, PartitionId};

#[test]
fn a_killed_leader_is_replaced_within_five_seconds_and_rejoins() {
    Scenario::default()
        .catches(Mutant::HashOrder)
        .tune(|params| params.partitions = 6)
        .under_load()
        .run(|cluster| {
            let id = cluster.partition();
            for _ in 0..6 {
                let leader = cluster.wait_for_leader(id);
                let killed_at = cluster.now();
                cluster.kill(leader);
                cluster.produce(id, "after the kill");
                assert!(cluster.now() < killed_at + 5 * SECOND);
                cluster.start(leader);
                cluster.wait_for_isr(id, &[1, 2, 3]);
            }
        });
}

#[test]
fn a_replica_that_missed_a_record_is_not_elected() {
    Scenario::default()
        .catches(Mutant::AnyReplicaElected)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.kill(3);
            cluster.produce(id, "missed");
            cluster.kill(1);
            cluster.kill(2);
            cluster.start(3);
            cluster.run_for(SECOND);
            assert_eq!(cluster.leader(id), None);
        });
}

#[test]
fn a_wiped_replica_is_not_elected_even_if_it_was_the_last_leader() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "kept");
        stop_leader_last(cluster, id);
        cluster.wipe(1, 0);
        cluster.start(1);
        cluster.run_for(SECOND);
        assert_eq!(cluster.leader(id), None);
    });
}

/// Kills all brokers so that broker 1 is the last in the ISR.
pub(crate) fn stop_leader_last(cluster: &mut Cluster, id: PartitionId) {
    cluster.kill(3);
    cluster.wait_for_isr(id, &[1, 2]);
    cluster.kill(2);
    cluster.wait_for_isr(id, &[1]);
    cluster.kill(1);
}

#[test]
fn two_nodes_that_return_after_a_crash_of_all_serve_without_the_former_leader() {
    Scenario::default()
        .with(Feature::Combined)
        .with(Feature::MinIsrOne)
        .catches(Mutant::AbsentLeaderKeepsIsr)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "before");
            for broker in 1..=3 {
                cluster.cut_power(broker);
            }
            cluster.start_process(2);
            cluster.start_process(3);
            cluster.produce(id, "after");
            assert_eq!(cluster.consume(id), ["before", "after"]);
        });
}

#[test]
fn without_fsync_the_longest_log_leads_after_all_brokers_lose_power() {
    Scenario::default()
        .with(Feature::PageMode)
        .repeat(3)
        .catches(Mutant::UncleanStaysEligible)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.delay_syncs(1, 0, HUNG);
            cluster.produce_many(id, 10);
            for broker in 1..=3 {
                cluster.cut_power(broker);
            }
            cluster.repair_disk(1, 0);
            cluster.run_for(3 * SECOND);
            for broker in 1..=3 {
                cluster.start(broker);
            }
            cluster.wait_for_leader(id);
            assert!(cluster.record(id).possible_loss());
            assert_eq!(cluster.count("the longest log was elected"), 1);
        });
}

#[test]
fn without_fsync_a_crashed_replica_stays_electable_if_its_leader_cannot_commit_alone() {
    Scenario::default()
        .with(Feature::PageMode)
        .with(Feature::TwoReplicas)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            cluster.cut_power(2);
            cluster.wait_for_isr(id, &[1]);
            cluster.cut_power(1);
            cluster.start(2);
            assert!(cluster.record(id).last_known_elr().contains(&BrokerId(2)));
        });
}

#[test]
fn the_delayed_registration_of_a_dead_process_does_not_replace_its_successor() {
    Scenario::default().repeat(3).run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "first");
        cluster.hold_commands(3);
        for _ in 0..3 {
            cluster.kill(3);
            cluster.start_process(3);
            cluster.run_for(420 * MS);
        }
        cluster.repair_network();
        cluster.wait_in_sync(id);
        assert_eq!(cluster.count("a registration was stale"), 0);
    });
}
