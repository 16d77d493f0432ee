//! A damaged journal on one broker, after a power loss of all.

use ottla_broker::Acks;
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, MS, SECOND, Scenario, batch};
use ottla_storage::testing::{FileDamage, journal_blocks};
use ottla_types::PartitionId;

use crate::{
    corruption::wait_for_repair_without_alarm,
    power_cuts::{single_node, use_journal},
    several_disks::{create_on, two_disks},
};

fn large_segments() -> Scenario {
    Scenario::default()
        .tune(|params| params.segment_bytes = 1 << 20)
        .tune(|params| params.checkpoint_ms = 600_000)
}

/// Writes two records, and makes all brokers lose power after `pause`. The segment of broker 1 loses
/// both. Then damages the block of its journal that has `value`.
fn lose_in_journal(cluster: &mut Cluster, id: PartitionId, value: &str, pause: u64) {
    use_journal(cluster, id);
    cluster.run_for(SECOND);
    // The high watermarks are saved now, and then not for 100 ms.
    cluster.produce(id, "saved");
    cluster.run_for(20 * MS);
    let segment = cluster.files(1, "t-0/00000000000000000000.log").remove(0);
    let kept = cluster.disk(1, 0).files.content(&segment).unwrap();
    cluster.produce(id, "first");
    cluster.produce(id, "second");
    cluster.run_for(pause);
    (1..=3).for_each(|broker| cluster.cut_power(broker));
    cluster.tamper(1);
    let files = &cluster.disk(1, 0).files;
    files.corrupt(&segment, |bytes| *bytes = kept);
    for path in cluster.files(1, ".wal") {
        let content = files.content(&path).unwrap();
        for block in journal_blocks(files, &path) {
            if String::from_utf8_lossy(&content[block.bytes.clone()]).contains(value) {
                let at = block.bytes.end - 1;
                files.damage(&path, FileDamage::Flip { at, mask: 1 });
            }
        }
    }
}

/// Starts the damaged broker first, and offers it a write that needs no other replica.
fn restart_all(cluster: &mut Cluster, id: PartitionId) {
    cluster.run_for(3 * SECOND);
    cluster.start(1);
    cluster.run_for(SECOND);
    assert!(
        cluster
            .try_produce(1, batch(id, "overrules"), Acks::None)
            .is_err()
    );
    cluster.start(2);
    cluster.start(3);
    cluster.wait_in_sync(id);
    assert!(
        cluster
            .consume(id)
            .ends_with(&["first".into(), "second".into()])
    );
}

#[test]
fn a_replica_whose_journal_has_a_damaged_block_does_not_lead() {
    large_segments()
        .repeat(4)
        .catches(Mutant::DamagedBlockSkipped)
        .run(|cluster| {
            let id = cluster.partition();
            lose_in_journal(cluster, id, "first", 0);
            restart_all(cluster, id);
        });
}

#[test]
fn a_replica_that_ends_below_its_saved_high_watermark_does_not_lead() {
    large_segments().repeat(2).run(|cluster| {
        let id = cluster.partition();
        lose_in_journal(cluster, id, "second", 400 * MS);
        restart_all(cluster, id);
    });
}

#[test]
fn the_repair_of_a_damaged_journal_is_no_possible_loss_although_one_broker_is_still_down() {
    large_segments().run(|cluster| {
        let id = cluster.partition();
        lose_in_journal(cluster, id, "first", 400 * MS);
        cluster.run_for(3 * SECOND);
        cluster.start(2);
        cluster.start(1);
        wait_for_repair_without_alarm(cluster, 1);
    });
}

#[test]
fn a_log_that_was_moved_off_a_removed_disk_leads_only_if_it_was_closed_cleanly() {
    for has_crashed in [false, true] {
        two_disks().run(|cluster| {
            let id = create_on(cluster, 1, "moved", &[1]);
            use_journal(cluster, id);
            if has_crashed {
                cluster.kill(1);
            } else {
                cluster.stop(1);
            }
            let removed = cluster.unmount(1, 1);
            let kept = cluster.disk(1, 0);
            let [from, to] = [&removed, kept].map(|disk| disk.path.join("moved-0"));
            removed.files.copy_dir(&from, &kept.files, &to);
            cluster.start(1);
            cluster.run_for(SECOND);
            assert_eq!(cluster.leader(id).is_none(), has_crashed);
            cluster.delete_topic(id);
        });
    }
}

#[test]
fn a_sole_replica_does_not_lead_without_a_log_that_no_checkpoint_lists_yet() {
    single_node()
        .tune(|params| params.checkpoint_ms = 600_000)
        .run(|cluster| {
            let id = cluster.create_topic("new", &[1]);
            cluster.produce(id, "first");
            cluster.run_for(SECOND);
            cluster.kill(1);
            cluster.tamper(1);
            let metadata = cluster.files(1, "new-0/partition.metadata").remove(0);
            // The file has no checksum, so with another digit it names another topic.
            cluster.disk(1, 0).files.corrupt(&metadata, |text| {
                text[33] = if text[33] == b'A' { b'C' } else { b'A' };
            });
            cluster.start(1);
            cluster.run_for(SECOND);
            assert_eq!(cluster.leader(id), None);
            cluster.delete_topic(id);
        });
}
