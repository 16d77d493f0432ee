//! Nodes that are slow or partly unreachable.

use ottla_mutants::Mutant;
use ottla_sim::{Fault, FaultKind, Feature, HUNG, MS, SECOND, Scenario};

/// Returns three combined nodes under load. While an injected fault lasts, writes must continue.
fn combined() -> Scenario {
    Scenario::default()
        .with(Feature::Combined)
        .with(Feature::LoneFault)
}

#[test]
fn a_node_with_slow_syncs_is_demoted_and_then_adds_no_produce_latency() {
    combined().run(|cluster| {
        cluster.run_for(3 * SECOND);
        cluster.inject(Fault::new(FaultKind::SlowSyncs, 1, 13 * SECOND));
        cluster.wait_until("the check", |cluster| {
            cluster.count("the latency was checked beside a sick node") > 0
        });
        cluster.wait_until("the end of the demotion", |cluster| {
            cluster.count("a demotion ended") > 0
        });
    });
}

#[test]
fn no_broker_is_demoted_if_all_disks_are_slow() {
    combined()
        .catches(Mutant::SlowWithoutComparison)
        .run(|cluster| {
            // At the longer delay the disks' queues are deep, so the brokers also count as
            // saturated, which by itself prevents a demotion.
            for delay in [30 * MS, 200 * MS] {
                for broker in 1..=3 {
                    cluster.delay_syncs(broker, 0, delay);
                }
                cluster.run_for(10 * SECOND);
            }
            assert_eq!(cluster.count("a broker was demoted"), 0);
        });
}

#[test]
fn a_demoted_follower_stays_in_the_isr_if_too_few_replicas_would_remain() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .under_load()
        .catches(Mutant::DemotionIgnoresMinIsr)
        .run(|cluster| {
            cluster.delay_syncs(2, 0, 300 * MS);
            cluster.wait_until("the demotion", |cluster| {
                cluster.count("a broker was demoted") > 0
            });
            cluster.run_for(SECOND);
            assert_eq!(cluster.count("an isr shrank"), 0);
        });
}

#[test]
fn a_leader_with_a_hung_disk_does_not_hand_over_to_a_replica_that_lacks_records() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .with(Feature::MinIsrOne)
        .catches(Mutant::StuckLeaderYieldsToAny)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.kill(2);
            cluster.produce(id, "missed");
            cluster.hold_commands(1);
            cluster.start(2);
            cluster.delay_syncs(1, 0, HUNG);
            cluster.run_for(6 * SECOND);
            assert_eq!(cluster.leader(id), Some(1));
        });
}

#[test]
fn a_controller_that_no_other_broker_can_reach_resigns_instead_of_fencing_them() {
    Scenario::default()
        .with(Feature::Combined)
        .catches(Mutant::ControllerNeverResigns)
        .run(|cluster| {
            let controller = cluster.controller().unwrap();
            for broker in 1..=3 {
                cluster.block_calls(broker, controller);
            }
            cluster.run_for(4 * SECOND);
            assert_ne!(cluster.controller(), Some(controller));
            cluster.produce(cluster.partition(), "served");
        });
}
