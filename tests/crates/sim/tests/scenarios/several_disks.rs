//! Broker 1 loses one of its two disks.

use ottla_metadata::{Command, Outcome, ReplicaCondition};
use ottla_sim::{Cluster, Disk, Feature, Scenario};
use ottla_storage::testing::Faults;
use ottla_types::{BrokerId, PartitionId};

pub(crate) fn two_disks() -> Scenario {
    Scenario::default()
        .with(Feature::SeveralDisks)
        .with(Feature::MinIsrOne)
}

/// Creates a topic with one record, whose replica on broker 1 is on this disk.
pub(crate) fn create_on(
    cluster: &mut Cluster,
    disk: usize,
    name: &str,
    replicas: &[i32],
) -> PartitionId {
    cluster
        .broker(1)
        .move_replica(name, 0, &format!("/disk{disk}"))
        .unwrap_err();
    let id = cluster.create_topic(name, replicas);
    cluster.produce(id, "first");
    cluster.wait_in_sync(id);
    assert!(is_on(cluster, disk, id));
    id
}

pub(crate) fn is_on(cluster: &Cluster, disk: usize, id: PartitionId) -> bool {
    cluster
        .broker(1)
        .partition_dir(id)
        .is_some_and(|dir| dir.starts_with(format!("/disk{disk}")))
}

#[track_caller]
pub(crate) fn wait_for_rebuild(cluster: &mut Cluster, id: PartitionId) {
    cluster.wait_until("the rebuild", |cluster| is_on(cluster, 0, id));
    cluster.wait_in_sync(id);
}

/// Restarts broker 1 without one of its disks, and returns that disk.
pub(crate) fn restart_without(cluster: &mut Cluster, disk: usize) -> Disk {
    cluster.stop(1);
    let removed = cluster.unmount(1, disk);
    cluster.start(1);
    removed
}

pub(crate) fn restart_with(cluster: &mut Cluster, disk: Disk) {
    cluster.stop(1);
    cluster.mount(1, disk);
    cluster.start(1);
}

pub(crate) fn stray_topics(cluster: &mut Cluster) -> Vec<String> {
    let strays = cluster.wait(cluster.broker(1).list_strays()).unwrap();
    strays
        .into_iter()
        .map(|stray| stray.topic)
        .filter(|topic| topic != "t")
        .collect()
}

#[test]
fn logs_are_found_whatever_the_order_of_the_disks() {
    two_disks().run(|cluster| {
        let ids = [0, 1].map(|disk| create_on(cluster, disk, &format!("on{disk}"), &[1]));
        cluster.stop(1);
        let first = cluster.unmount(1, 0);
        cluster.mount(1, first);
        cluster.start(1);
        assert_eq!(
            ids.map(|id| cluster.broker(1).log_dir_of(id)),
            [Some(1), Some(0)]
        );
        for id in ids {
            assert_eq!(cluster.consume(id), ["first"]);
            cluster.delete_topic(id);
        }
        cluster.wait_until("the deletion", |cluster| !cluster.has_file(1, "/on"));
    });
}

#[test]
fn replicas_of_a_failed_disk_are_rebuilt_on_another_and_the_old_copies_become_strays() {
    two_disks().run(|cluster| {
        let healthy = create_on(cluster, 0, "healthy", &[1, 2]);
        let shared = create_on(cluster, 1, "shared", &[1, 2]);
        let only = create_on(cluster, 1, "only", &[1]);
        let before = cluster.record(healthy);
        cluster.fail_disk(1, 1);
        cluster.produce(shared, "second");
        wait_for_rebuild(cluster, shared);
        assert_eq!(cluster.record(healthy), before);
        assert_eq!(cluster.produce(healthy, "second"), 1);
        assert!(cluster.leader(only).is_none() && !cluster.has_file(1, "/disk0/only-0"));

        cluster.stop(2);
        cluster.produce(shared, "third");
        cluster.stop(1);
        cluster.repair_disk(1, 1);
        // The outdated copy comes first in `log.dirs`.
        let rebuilt = cluster.unmount(1, 0);
        cluster.mount(1, rebuilt);
        cluster.start(1);
        assert_eq!(cluster.consume(shared), ["first", "second", "third"]);
        assert_eq!(cluster.consume(only), ["first"]);
        assert_eq!(stray_topics(cluster), ["shared"]);
    });
}

#[test]
fn a_failure_report_that_commits_again_after_the_rebuild_does_not_revive_the_old_copy() {
    two_disks().run(|cluster| {
        let id = create_on(cluster, 1, "rebuilt", &[2, 1]);
        let broker = &cluster.image().brokers[&BrokerId(1)];
        let seen = vec![(id.partition, cluster.record(id).partition_epoch())];
        let late_report = Command::ReportReplicas {
            broker_id: broker.broker_id,
            broker_epoch: broker.epoch,
            condition: ReplicaCondition::Failed(broker.directory_ids[1]),
            replicas: [(id.topic_id, seen)].into(),
        };
        cluster.fail_disk(1, 1);
        cluster.produce(id, "second");
        wait_for_rebuild(cluster, id);
        assert_eq!(cluster.execute(late_report), Outcome::Done);
        cluster.cut_power(1);
        cluster.repair_disk(1, 1);
        cluster.start(1);
        cluster.wait_in_sync(id);
        assert!(is_on(cluster, 0, id));
        assert!(
            cluster.has_file(1, "/disk1/rebuilt-0."),
            "the old copy is kept"
        );
        cluster.elect(id, 1);
        assert_eq!(cluster.consume(id), ["first", "second"]);
    });
}

#[test]
fn a_removed_empty_or_unreadable_log_directory_never_yields_a_leader_with_an_empty_log() {
    two_disks().run(|cluster| {
        let healthy = create_on(cluster, 0, "healthy", &[1]);
        let shared = create_on(cluster, 1, "shared", &[1, 2]);
        let only = create_on(cluster, 1, "only", &[1]);
        let expect_only_offline = |cluster: &mut Cluster| {
            assert_eq!(cluster.consume(healthy), ["first"]);
            wait_for_rebuild(cluster, shared);
            assert!(cluster.leader(only).is_none() && !cluster.has_file(1, "only-0"));
        };
        let original = restart_without(cluster, 1);
        expect_only_offline(cluster);
        for fail_writes in [false, true] {
            cluster.stop(1);
            cluster.wipe(1, 1);
            cluster.set_disk_faults(
                1,
                1,
                Faults {
                    fail_writes,
                    ..Faults::default()
                },
            );
            cluster.start(1);
            expect_only_offline(cluster);
            assert_eq!(cluster.broker(1).log_dirs()[1].failed, fail_writes);
        }
        restart_with(cluster, original);
        assert_eq!(cluster.consume(only), ["first"]);
        assert_eq!(cluster.record(only).last_unclean_epoch(), None);

        restart_without(cluster, 1);
        cluster.elect_uncleanly(only);
        assert!(cluster.consume(only).is_empty());
    });
}

#[test]
fn a_broker_with_one_full_disk_gives_up_only_the_leaderships_on_that_disk() {
    two_disks().run(|cluster| {
        let healthy = create_on(cluster, 0, "healthy", &[1, 2]);
        let full = create_on(cluster, 1, "full", &[1, 2]);
        cluster.fill_disk(1, 1, 0);
        cluster.produce(full, "second");
        assert_eq!(cluster.leader(healthy), Some(1));
        assert_eq!(cluster.leader(full), Some(2));
        assert!(!cluster.image().brokers[&BrokerId(1)].no_space);
        cluster.repair_disk(1, 1);
        cluster.wait_until("the end of the fault", |cluster| {
            cluster.record(full).disk_faults().next().is_none()
        });
    });
}

#[test]
fn a_log_directory_that_returns_after_an_empty_one_replaced_it_keeps_its_logs() {
    Scenario::default()
        .with(Feature::OneReplica)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "first");
            cluster.stop(1);
            cluster.start(1);
            cluster.stop(1);
            let original = cluster.unmount(1, 0);
            cluster.wipe(1, 1);
            cluster.start(1);
            cluster.wait_until("the empty log", |cluster| cluster.has_file(1, "/t-0"));
            restart_with(cluster, original);
            assert_eq!(cluster.consume(id), ["first"]);
            assert!(!cluster.has_file(1, "/disk0/t-0."));
        });
}

#[test]
fn a_soft_deleted_log_whose_disk_was_missing_during_the_undelete_becomes_a_stray() {
    two_disks().run(|cluster| {
        let id = create_on(cluster, 1, "back", &[2, 1]);
        cluster.soft_delete_topic(id);
        cluster.wait_until("the deletion", |cluster| cluster.has_file(1, "-retained"));
        let absent = restart_without(cluster, 1);
        assert_eq!(cluster.undelete_topic(id), Outcome::Done);
        wait_for_rebuild(cluster, id);
        restart_with(cluster, absent);
        cluster.wait_until("the stray", |cluster| !cluster.has_file(1, "-retained"));
        assert_eq!(stray_topics(cluster), ["back"]);
        assert!(is_on(cluster, 0, id));
    });
}

#[test]
fn an_undeleted_log_returns_with_a_disk_that_was_removed_before_its_broker_knew() {
    two_disks().run(|cluster| {
        let id = create_on(cluster, 1, "back", &[1]);
        cluster.soft_delete_topic(id);
        cluster.wait_until("the deletion", |cluster| cluster.has_file(1, "-retained"));
        cluster.withhold_metadata(1);
        assert_eq!(cluster.undelete_topic(id), Outcome::Done);
        cluster.kill(1);
        cluster.repair_network();
        let absent = cluster.unmount(1, 1);
        cluster.start(1);
        restart_with(cluster, absent);
        cluster.wait_in_sync(id);
        assert_eq!(cluster.consume(id), ["first"]);
    });
}

#[test]
fn after_a_quorum_recovery_an_operator_must_remove_the_outdated_one_of_two_log_copies() {
    two_disks().run(|cluster| {
        let id = create_on(cluster, 1, "rebuilt", &[2, 1]);
        cluster.detach_controller();
        cluster.fail_disk(1, 1);
        cluster.produce(id, "second");
        wait_for_rebuild(cluster, id);
        cluster.kill(1);
        cluster.repair_disk(1, 1);
        cluster.recover_quorum();
        cluster.start(1);
        assert!(cluster.count("an operator removed an outdated copy") > 0);
    });
}
