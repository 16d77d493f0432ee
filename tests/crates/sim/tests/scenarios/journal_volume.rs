//! The journal is on a volume of its own, which is added, removed, replaced, filled or fails.

use ottla_broker::{Acks, JournalVolumeProblem};
use ottla_sim::{Cluster, Feature, MS, SECOND, Scenario, batch};
use ottla_storage::testing::Faults;
use ottla_types::PartitionId;

use crate::{
    power_cuts::{single_node, use_journal},
    several_disks::{create_on, two_disks},
};

const REMOUNTED: &str = "a journal volume was mounted again";
const GIVEN_UP: &str = "a lost journal volume was given up";

fn with_volume(scenario: Scenario) -> Scenario {
    scenario
        .with(Feature::JournalVolume)
        .tune(|params| params.segment_bytes = 1 << 20)
        .tune(|params| params.checkpoint_ms = 600_000)
}

fn problem(cluster: &Cluster) -> Option<JournalVolumeProblem> {
    cluster.broker(1).log_dirs()[0].journal_volume_problem
}

/// Writes a record that is durable only in the journal, and cuts the power.
fn cut_power_after(cluster: &mut Cluster, id: PartitionId, value: &str) {
    use_journal(cluster, id);
    cluster.produce(id, value);
    cluster.cut_power(1);
}

fn expect_last(cluster: &mut Cluster, id: PartitionId, value: &str) {
    cluster.start(1);
    assert_eq!(cluster.consume(id).pop().unwrap(), value);
}

#[test]
fn the_journals_of_two_log_directories_share_a_volume_and_survive_a_power_loss() {
    with_volume(two_disks()).repeat(4).run(|cluster| {
        let ids = [0, 1].map(|disk| create_on(cluster, disk, &format!("on-{disk}"), &[1]));
        for id in ids {
            use_journal(cluster, id);
        }
        for id in ids {
            cluster.produce(id, "last");
        }
        assert!(!cluster.has_file(1, ".wal"));
        cluster.cut_power(1);
        for id in ids {
            expect_last(cluster, id, "last");
        }
    });
}

#[test]
fn a_journal_volume_can_be_removed_after_a_clean_stop_and_added_after_a_power_loss() {
    with_volume(single_node()).repeat(4).run(|cluster| {
        let id = cluster.partition();
        use_journal(cluster, id);
        cluster.stop(1);
        cluster.configure_journal_volume(1, false);
        cluster.start(1);
        cut_power_after(cluster, id, "in the log directory");
        assert!(cluster.has_file(1, ".wal"));
        cluster.configure_journal_volume(1, true);
        expect_last(cluster, id, "in the log directory");
        cut_power_after(cluster, id, "on the volume");
        assert!(!cluster.has_file(1, ".wal"));
        expect_last(cluster, id, "on the volume");
        assert_eq!(cluster.count(REMOUNTED), 0);
    });
}

#[test]
fn a_start_without_the_journal_volume_is_refused_after_a_crash_and_changes_nothing() {
    with_volume(single_node()).repeat(4).run(|cluster| {
        let id = cluster.partition();
        cut_power_after(cluster, id, "last");
        cluster.configure_journal_volume(1, false);
        cluster.start_process(1);
        assert_eq!(cluster.count(REMOUNTED), 1);
        expect_last(cluster, id, "last");
    });
}

/// Starts broker 1 alone after a power loss of all, and expects that it takes no write.
fn expect_repair_from_others(cluster: &mut Cluster, id: PartitionId) {
    cluster.run_for(3 * SECOND);
    cluster.start(1);
    cluster.run_for(SECOND);
    let overruling = cluster.try_produce(1, batch(id, "overrules"), Acks::None);
    assert!(overruling.is_err());
    cluster.start(2);
    cluster.start(3);
    cluster.wait_in_sync(id);
    assert_eq!(cluster.consume(id).pop().unwrap(), "last");
}

#[test]
fn a_replica_whose_journal_volume_is_lost_is_repaired_and_does_not_lead() {
    with_volume(Scenario::default()).repeat(4).run(|cluster| {
        let id = cluster.partition();
        cut_power_after(cluster, id, "last");
        (2..=3).for_each(|broker| cluster.cut_power(broker));
        cluster.replace_journal_volume(1, None);
        cluster.start_process(1);
        assert_eq!(cluster.count(GIVEN_UP), 1);
        expect_repair_from_others(cluster, id);
    });
}

#[test]
fn an_older_copy_of_the_journal_volume_is_noticed_by_the_saved_high_watermark() {
    with_volume(Scenario::default()).repeat(4).run(|cluster| {
        let id = cluster.partition();
        use_journal(cluster, id);
        let segment = cluster.files(1, "t-0/00000000000000000000.log").remove(0);
        let kept = cluster.disk(1, 0).files.content(&segment).unwrap();
        let older = cluster.copy_journal_volume(1);
        cluster.produce(id, "last");
        cluster.run_for(400 * MS);
        (1..=3).for_each(|broker| cluster.cut_power(broker));
        cluster.replace_journal_volume(1, Some(older));
        let files = &cluster.disk(1, 0).files;
        files.corrupt(&segment, |bytes| *bytes = kept);
        expect_repair_from_others(cluster, id);
    });
}

#[test]
fn a_node_whose_journal_volume_fails_goes_on_with_a_journal_in_its_log_directory() {
    let failures: [fn(&mut Faults); 2] = [
        |faults| faults.fail_syncs = true,
        |faults| faults.fail_writes = true,
    ];
    for fail in failures {
        with_volume(single_node()).repeat(3).run(|cluster| {
            let id = cluster.partition();
            use_journal(cluster, id);
            cluster.change_journal_volume_faults(1, fail);
            cluster.produce(id, "during the failure");
            cluster.wait_until("a journal in the log directory", |cluster| {
                cluster.has_file(1, ".wal")
            });
            assert_eq!(problem(cluster), Some(JournalVolumeProblem::Failed));
            assert!(!cluster.broker(1).log_dirs()[0].failed);
            cut_power_after(cluster, id, "last");
            cluster.configure_journal_volume(1, false);
            expect_last(cluster, id, "last");
            assert_eq!(cluster.count(REMOUNTED), 0);
        });
    }
}

#[test]
fn a_full_journal_volume_is_reported_and_stops_no_write() {
    with_volume(single_node()).run(|cluster| {
        let id = cluster.partition();
        cluster.stop(1);
        cluster.change_journal_volume_faults(1, |faults| faults.space_left = Some(10_000));
        cluster.start(1);
        cluster.produce(id, "last");
        cluster.wait_until("the report", |cluster| {
            problem(cluster) == Some(JournalVolumeProblem::Full)
        });
        cluster.cut_power(1);
        expect_last(cluster, id, "last");
        cluster.change_journal_volume_faults(1, |faults| faults.space_left = None);
        cluster.wait_until("the end of the report", |cluster| {
            problem(cluster).is_none()
        });
        use_journal(cluster, id);
    });
}
