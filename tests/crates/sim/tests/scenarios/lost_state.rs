//! Disks and controllers that are restored to an older state, and topics that are undeleted.

use ottla_broker::Acks;
use ottla_metadata::Outcome;
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Fault, FaultKind, Feature, MS, SECOND, Scenario, batch};
use ottla_types::PartitionId;

use crate::corruption::write_segments;
use crate::elections::stop_leader_last;

fn restore_backup_of_last_leader(cluster: &mut Cluster) {
    let id = cluster.partition();
    cluster.produce(id, "old");
    let disk = cluster.broker(1).log_dir_of(id).unwrap();
    cluster.stop(1);
    let backup = cluster.copy_disk(1, disk);
    cluster.start(1);
    cluster.wait_in_sync(id);
    cluster.elect(id, 1);
    cluster.produce(id, "new");
    stop_leader_last(cluster, id);
    cluster.mount(1, backup);
    cluster.start(1);
    cluster.run_for(SECOND);
    assert_eq!(cluster.leader(id), None);
}

#[test]
fn a_broker_that_is_restored_from_a_backup_is_not_elected() {
    Scenario::default()
        .catches(Mutant::StaleDirectoryStaysEligible)
        .run(restore_backup_of_last_leader);
}

#[test]
fn a_replica_on_one_restored_disk_of_several_is_not_elected() {
    Scenario::default()
        .with(Feature::SeveralDisks)
        .catches(Mutant::OutdatedDiskTrusted)
        .run(restore_backup_of_last_leader);
}

#[test]
fn a_topic_whose_only_complete_replica_is_restored_from_a_backup_waits_for_an_operator() {
    Scenario::default().run(|cluster| {
        cluster.stop(1);
        let backup = cluster.copy_disk(1, 0);
        cluster.start(1);
        cluster.wait_in_sync(cluster.partition());
        cluster.stop(2);
        cluster.stop(3);
        let id = cluster.create_topic("new", &[1, 2, 3]);
        cluster.wait_for_isr(id, &[1]);
        cluster.kill(1);
        cluster.mount(1, backup);
        (1..=3).for_each(|broker| cluster.start(broker));
        cluster.run_for(10 * SECOND);
        assert_eq!(cluster.leader(id), None);

        cluster.elect_uncleanly(id);
        cluster.wait_in_sync(id);
    });
}

/// Restarts broker 1 alone, on a snapshot that lacks the record "new" and looks like a crash.
fn restore_snapshot_of_last_leader(cluster: &mut Cluster, id: PartitionId) {
    cluster.produce(id, "old");
    let snapshot = cluster.copy_disk(1, 0);
    cluster.produce(id, "new");
    cluster.run_for(2 * SECOND);
    stop_leader_last(cluster, id);
    cluster.mount(1, snapshot);
    cluster.allow_rewind(1, id);
    cluster.start(1);
    assert_eq!(cluster.wait_for_leader(id), 1);
}

#[test]
fn followers_do_not_truncate_committed_records_for_a_leader_that_is_restored_from_a_snapshot() {
    Scenario::default()
        .catches(Mutant::CommittedRecordsTruncated)
        .run(|cluster| {
            let id = cluster.partition();
            restore_snapshot_of_last_leader(cluster, id);
            cluster.start(2);
            cluster.start(3);
            cluster.wait_in_sync(id);
            assert_eq!(cluster.consume(id), ["old", "new"]);
            assert!(cluster.count("a follower reported a stale leader") > 0);
        });
}

/// Commits the record "new", and stops the followers before they learn that it is committed.
fn commit_unbeknown_to_followers(cluster: &mut Cluster, id: PartitionId) {
    cluster.delay_syncs(1, 0, 200 * MS);
    let response = cluster.send(1, batch(id, "new"), Acks::All);
    cluster.run_for(100 * MS);
    cluster.cut_link(1, 2);
    cluster.cut_link(1, 3);
    cluster.wait(response).unwrap();
    stop_leader_last(cluster, id);
    cluster.repair_network();
}

#[test]
fn after_an_outage_a_follower_compares_its_uncommitted_records_with_the_leaders_log() {
    Scenario::default()
        .catches(Mutant::TailNotCompared)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "old");
            let snapshot = cluster.copy_disk(1, 0);
            commit_unbeknown_to_followers(cluster, id);
            cluster.mount(1, snapshot);
            cluster.allow_rewind(1, id);
            for broker in 1..=3 {
                cluster.start(broker);
            }
            cluster.wait_in_sync(id);
            assert_eq!(cluster.consume(id), ["old", "new"]);
        });
}

#[test]
fn a_follower_saves_truncated_records_although_a_quorum_recovery_lost_track_of_an_outage() {
    Scenario::default().with(Feature::MinIsrOne).run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "old");
        cluster.detach_controller();
        let snapshot = cluster.copy_disk(1, 0);
        commit_unbeknown_to_followers(cluster, id);
        cluster.mount(1, snapshot);
        cluster.allow_rewind(1, id);
        cluster.start(1);
        cluster.produce(id, "in its place");
        cluster.recover_quorum();
        cluster.start(2);
        cluster.start(3);
        cluster.wait_in_sync(id);
        assert!(cluster.has_file(2, "-stray/"));
    });
}

#[test]
fn a_replica_removed_before_it_compared_its_log_with_the_leaders_keeps_the_log_as_a_stray() {
    Scenario::default().with(Feature::MinIsrOne).run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "old");
        let snapshot = cluster.copy_disk(1, 0);
        commit_unbeknown_to_followers(cluster, id);
        cluster.mount(1, snapshot);
        cluster.allow_rewind(1, id);
        cluster.start(1);
        cluster.produce(id, "in its place");
        cluster.reassign(id, &[1]);
        cluster.run_for(SECOND);
        cluster.start(2);
        cluster.wait_until("the stray", |cluster| cluster.has_file(2, "-stray/"));
    });
}

#[test]
fn a_recovered_quorum_compares_the_logs_instead_of_trusting_its_isr() {
    Scenario::default()
        .catches(Mutant::RecoveryTrustsIsr)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "old");
            cluster.detach_controller();
            cluster.kill(1);
            cluster.produce(id, "new");
            cluster.recover_quorum();
            cluster.start(1);
            cluster.wait_in_sync(id);
            assert_eq!(cluster.consume(id), ["old", "new"]);
        });
}

#[test]
fn a_recovered_quorum_also_compares_the_logs_of_disks_that_it_last_saw_unmounted() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "old");
        stop_leader_last(cluster, id);
        let [first, second] = [1, 2].map(|broker| {
            let original = cluster.unmount(broker, 0);
            cluster.wipe(broker, 0);
            cluster.start(broker);
            cluster.kill(broker);
            original
        });
        cluster.detach_controller();
        cluster.mount(2, second);
        cluster.start(2);
        cluster.start(3);
        cluster.produce(id, "new");
        cluster.kill(2);
        cluster.kill(3);
        cluster.recover_quorum();
        cluster.mount(1, first);
        cluster.start(1);
        cluster.run_for(SECOND);
        assert_eq!(cluster.leader(id), None);
    });
}

#[test]
fn a_clone_of_a_running_broker_is_rejected() {
    Scenario::default().run(|cluster| {
        cluster.inject(Fault::new(FaultKind::StartCopy, 1, 0));
        assert_eq!(cluster.count("a copy of a running broker was rejected"), 1);
    });
}

#[test]
fn a_replica_whose_files_were_removed_is_rereplicated() {
    for variant in 0..6 {
        Scenario::default().run(|cluster| {
            write_segments(cluster, cluster.partition());
            cluster.inject(Fault::new(FaultKind::RemoveFiles, 1, 0).variant(variant));
            assert_eq!(cluster.count("log files were removed"), 1);
        });
    }
}

#[test]
fn an_undelete_does_not_put_a_lagging_replica_into_the_isr() {
    Scenario::default()
        .catches(Mutant::UndeleteTrustsAnyLog)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "old");
            cluster.kill(1);
            cluster.produce(id, "new");
            cluster.soft_delete_topic(id);
            cluster.start(1);
            assert_eq!(cluster.undelete_topic(id), Outcome::Done);
            cluster.wait_in_sync(id);
            assert_eq!(cluster.consume(id), ["old", "new"]);
        });
}
