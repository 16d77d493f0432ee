//! An operator moves applications to a mirror or to a restored cluster, despite one complication.
//!
//! The operator's steps are in `src/recovery/`. A consumer then checks everything that the
//! promotion or restore has reported.

use std::collections::BTreeSet;

use ottla_broker::{CopyError, Import, Pulled};
use ottla_coordinator::{
    partition_for_group,
    share::{SyncItem, SyncResult, SyncShareState},
};
use ottla_coordinator_runtime::groups::{AlterShareOffsets, OFFSETS_TOPIC};
use ottla_metadata::{
    Command, ConfigResource, MirrorChange, MirrorCommand, MirrorState, Outcome, PromotionMode,
};
use ottla_mutants::Mutant;
use ottla_records::{BatchBuilder, BatchHeader, OpenBatch, stamp};
use ottla_sim::{Cluster, Feature, MS, OUTPUT_TOPIC, Recovery, SECOND, Scenario};
use ottla_storage::Files as _;
use ottla_types::{BrokerId, Offset, PartitionId, PartitionIndex};

use crate::{
    corruption::{MAGIC, RECORD, wait_for_repair},
    groups::{GROUP, commit, committed},
};

fn recovery(step: Recovery) -> Scenario {
    Scenario::default().with(Feature::Transactions).with(step)
}

#[test]
fn a_mirror_notices_that_its_source_has_replaced_copied_records() {
    recovery(Recovery::PlannedPromotion)
        .with(Recovery::UncleanElection)
        .catches(Mutant::LastBatchNotCompared)
        .run_recoveries();
}

#[test]
fn a_mirror_verifies_records_that_its_source_compacted_while_the_mirror_lagged() {
    recovery(Recovery::PlannedPromotion)
        .with(Feature::Compaction)
        .with(Recovery::Backlog)
        .tune(|params| {
            params
                .compaction
                .as_mut()
                .unwrap()
                .config
                .delete_retention_ms = 0
        })
        // Only some runs reach the case that the mutant breaks.
        .repeat(5)
        .catches(Mutant::CompactedCopyTrusted)
        .run_recoveries();
}

#[test]
fn a_mirror_imports_the_group_offsets_of_a_topic_that_is_added_to_it_later() {
    recovery(Recovery::PlannedPromotion)
        .with(Recovery::SelectTopic)
        .tune(|params| params.delay = (5 * MS, 15 * MS))
        // The mirror has to postpone a group's offset only in the runs that copy the offset before
        // its records.
        .repeat(4)
        .catches(Mutant::HeldOffsetsForgotten)
        .run_recoveries();
}

#[test]
fn a_stuck_mirror_topic_delays_only_the_partitions_that_share_its_transactions() {
    recovery(Recovery::ForcedPromotion)
        .with(Recovery::StuckTopic)
        .catches(Mutant::OnePartitionHoldsAll)
        .catches(Mutant::TransactionsTieNothing)
        .run_recoveries();
}

#[test]
fn a_forced_promotion_rewinds_share_groups_to_the_truncated_log_end() {
    recovery(Recovery::ForcedPromotion)
        .catches(Mutant::ShareGroupNotMovedBack)
        .run_recoveries();
}

#[test]
fn a_mirror_cluster_restored_from_a_backup_can_be_promoted_by_force() {
    recovery(Recovery::ForcedPromotion)
        .with(Recovery::RestoreStandby)
        .catches(Mutant::RestoreDropsCut)
        .run_recoveries();
}

#[test]
fn a_damaged_object_is_uploaded_again_and_retention_is_paused_after_a_restore() {
    recovery(Recovery::RestoreCluster)
        .with(Recovery::DamagedObject)
        .catches(Mutant::ObjectsNotAudited)
        .catches(Mutant::RetentionNotHeld)
        .run_recoveries();
}

fn force_promotion(cluster: &mut Cluster) {
    let (name, mirror) = cluster.image().mirrors.iter().next().unwrap();
    let change = MirrorChange::SetState(MirrorState::Promoting(PromotionMode::Forced));
    let command = MirrorCommand {
        name: name.clone(),
        id: mirror.id,
        change,
    };
    assert_eq!(cluster.execute(Command::Mirror(command)), Outcome::Done);
}

fn is_promoted(cluster: &Cluster) -> bool {
    cluster
        .image()
        .mirrors
        .values()
        .all(|mirror| mirror.state == MirrorState::Promoted)
}

fn cut_of(cluster: &Cluster, id: PartitionId) -> Offset {
    cluster.image().mirror_bounds(id).unwrap().end
}

/// Returns a partition that a forced promotion will truncate.
fn partition_beyond_its_cut(cluster: &Cluster) -> PartitionId {
    let id = PartitionId {
        partition: PartitionIndex(1),
        ..cluster.partition_of(OUTPUT_TOPIC)
    };
    assert!(cluster.replica(3, id).log_end_offset > cut_of(cluster, id));
    id
}

/// Assigns `replicas` to the `__consumer_offsets` partition of the script's group, with broker 3 as
/// its leader.
fn place_coordinator(cluster: &mut Cluster, replicas: &[i32]) -> PartitionId {
    let log = PartitionId {
        partition: partition_for_group(GROUP, 2),
        ..cluster.partition_of(OFFSETS_TOPIC)
    };
    cluster.wait_in_sync(log);
    cluster.elect(log, 3);
    cluster.reassign(log, replicas);
    cluster.run_for(SECOND);
    log
}

/// Appends a batch on the leader as its mirror does, and returns the log end offset.
fn pull(
    cluster: &mut Cluster,
    id: PartitionId,
    batch: &[u8],
    may_differ: bool,
) -> Result<Offset, CopyError> {
    let leader = cluster.wait_for_leader(id);
    let header = BatchHeader::parse(batch).unwrap();
    let was_compacted = header.record_count <= header.last_offset_delta;
    let pulled = Pulled {
        leader_epoch: cluster.record(id).leader_epoch(),
        from: header.first_offset(),
        batches: batch.to_vec().into(),
        batch_count: 1,
        records: 1,
        touched: match was_compacted {
            true => header.next_offset(),
            false => Offset::ZERO,
        },
        may_differ,
    };
    let broker = cluster.broker(leader);
    cluster.wait(broker.import(id, Import::Pulled(Box::new(pulled))))
}

/// Which version of a batch the second leader of a mirror fetches. The first one fetched the other.
#[derive(Clone, Copy, PartialEq)]
enum Refetched {
    /// The source has compacted the batch meanwhile.
    Compacted,
    /// The source's new leader has not compacted the batch yet.
    Original,
}

#[test]
fn an_absent_replica_of_a_mirror_keeps_no_other_version_of_a_compacted_batch() {
    for refetched in [Refetched::Compacted, Refetched::Original] {
        Scenario::default().run_on_standby(|cluster| fetch_two_versions(cluster, refetched));
    }
}

fn fetch_two_versions(cluster: &mut Cluster, refetched: Refetched) {
    const REMOVED: &[u8] = b"a record that compaction removes";
    let id = partition_beyond_its_cut(cluster);
    cluster.elect(id, 1);
    cluster.wait_in_sync(id);
    let mut builder = BatchBuilder::new(0);
    builder.push(0, Some(b"removed"), Some(REMOVED), &[]);
    builder.push(0, Some(b"kept"), Some(b"value"), &[]);
    let mut original = builder.build();
    let from = cluster.replica(1, id).log_end_offset;
    stamp(&mut original, from, cluster.record(id).leader_epoch());
    let header = BatchHeader::parse(&original).unwrap();
    let open = OpenBatch::new(&header, &original).unwrap();
    let compacted = open.retain(&[false, true], None).unwrap();
    let (first, second): (&[u8], &[u8]) = match refetched {
        Refetched::Compacted => (&original, &compacted),
        Refetched::Original => (&compacted, &original),
    };

    // Broker 3 gets the batch, but the next leader does not.
    cluster.cut_link(1, 2);
    let end = pull(cluster, id, first, false).unwrap();
    cluster.wait_until("the copy on broker 3", |cluster| {
        cluster.replica(3, id).flushed_offset == end
    });
    cluster.kill(3);
    cluster.kill(1);
    cluster.wait_until("the election", |cluster| cluster.leader(id) == Some(2));
    cluster.run_for(SECOND);
    cluster.repair_network();
    assert_eq!(cluster.replica(2, id).log_end_offset, from);

    let refused = pull(cluster, id, second, true);
    assert!(matches!(refused, Err(CopyError::ReplicaAway(_))));
    cluster.start(1);
    cluster.start(3);
    cluster.wait_in_sync(id);
    assert_eq!(pull(cluster, id, second, true).unwrap(), end);
    cluster.run_for(SECOND);
    for broker in 1..=3 {
        assert_eq!(cluster.replica(broker, id).log_end_offset, end);
        let has_record = cluster.files(broker, "/x-1/").iter().any(|path| {
            let bytes = cluster.disk(broker, 0).files.content(path).unwrap();
            bytes.windows(REMOVED.len()).any(|part| part == REMOVED)
        });
        let expected = refetched == Refetched::Original;
        assert_eq!(has_record, expected, "broker {broker}");
    }
}

#[test]
fn a_forced_promotion_on_full_disks_truncates_the_logs_once_there_is_space() {
    for full in [&[3][..], &[1, 2, 3]] {
        Scenario::default().run_on_standby(|cluster| {
            let id = partition_beyond_its_cut(cluster);
            force_promotion(cluster);
            cluster.wait_until("the promotion", is_promoted);
            full.iter()
                .for_each(|broker| cluster.fill_disk(*broker, 0, 0));
            cluster.run_for(5 * SECOND);
            assert!(cluster.count("log operation failed") > 0);
            full.iter()
                .for_each(|broker| cluster.repair_disk(*broker, 0));
            cluster.wait_in_sync(id);
            cluster.produce(id, "new");
            assert_eq!(cluster.count("log failed"), 0);
        });
    }
}

#[test]
fn a_replica_whose_corrupt_batch_prevents_the_truncation_for_a_promotion_is_repaired() {
    // Broker 3 has the corrupt batch, first as a follower and then as the leader.
    for leader in [1, 3] {
        Scenario::default().run_on_standby(|cluster| {
            let id = partition_beyond_its_cut(cluster);
            let cut = cut_of(cluster, id).get();
            cluster.elect(id, leader);
            cluster.wait_in_sync(id);
            cluster.corrupt(3, id, cut, MAGIC);
            force_promotion(cluster);
            wait_for_repair(cluster, 3);
            cluster.wait_in_sync(id);
            cluster.produce(id, "new");
            assert_eq!(cluster.count("log failed"), 0);
        });
    }
}

#[test]
fn records_beyond_the_cut_are_reported_once_although_corruption_delays_their_truncation() {
    let scenario = Scenario::default().tune(|params| params.segment_bytes = 1 << 20);
    scenario.run_on_standby(|cluster| {
        let id = partition_beyond_its_cut(cluster);
        // The truncation reads the cut's segment from its first batch. The copy uses the index.
        let cut = cut_of(cluster, id).get();
        let is_base = |offset: &i64| cluster.has_file(3, &format!("x-1/{offset:020}.log"));
        let base = (0..=cut).rfind(is_base).unwrap();
        assert!(base < cut);
        cluster.corrupt(3, id, base, MAGIC);
        force_promotion(cluster);
        wait_for_repair(cluster, 3);
        // The other partitions report their strays at their next poll.
        cluster.run_for(SECOND);
        assert_eq!(cluster.count("log operation failed"), 1);
        assert!(cluster.has_file(3, "/x-1."));
        let files = (1..=3).flat_map(|broker| cluster.files(broker, "-stray/"));
        let strays: BTreeSet<_> = files
            .map(|file| file.parent().unwrap().to_owned())
            .collect();
        let report =
            "truncating records that may have been acknowledged: kept them, see `ottla stray list`";
        assert_eq!(cluster.count(report), strays.len() as u64);
    });
}

#[test]
fn a_quarantine_that_a_full_disk_interrupts_during_a_promotion_is_finished_once_there_is_space() {
    Scenario::default().run_on_standby(|cluster| {
        let id = partition_beyond_its_cut(cluster);
        let cut = cut_of(cluster, id).get();
        cluster.corrupt(3, id, cut, MAGIC);
        force_promotion(cluster);
        cluster.wait_until("the report", |cluster| {
            cluster.count("log is corrupt, failing over to other replicas") > 0
        });
        // The quarantine can write this file and remove segments, but cannot create a new one.
        let floor = cluster.files(3, "recovery-floor").remove(0);
        let floor_bytes = cluster.disk(3, 0).files.content(&floor).unwrap().len();
        cluster.fill_disk(3, 0, floor_bytes as u64);
        cluster.run_for(5 * SECOND);
        assert!(cluster.has_file(3, ".log.damaged"));
        assert!(cluster.replica(3, id).log_end_offset.get() > cut);
        cluster.repair_disk(3, 0);
        wait_for_repair(cluster, 3);
        assert_eq!(cluster.count("log failed"), 0);
    });
}

#[test]
fn a_partition_goes_offline_if_corruption_prevents_the_truncation_for_a_promotion_on_all_replicas()
{
    for replicas in [&[3][..], &[1, 2, 3]] {
        Scenario::default().run_on_standby(|cluster| {
            let id = partition_beyond_its_cut(cluster);
            let cut = cut_of(cluster, id).get();
            cluster.reassign(id, replicas);
            cluster.wait_for_isr(id, replicas);
            for broker in replicas {
                cluster.corrupt(*broker, id, cut, MAGIC);
            }
            force_promotion(cluster);
            cluster.wait_until("the outage", |cluster| {
                cluster.record(id).leader().is_none()
            });
            assert!(
                replicas
                    .iter()
                    .any(|broker| !cluster.has_file(*broker, ".damaged"))
            );
            cluster.delete_topic(id);
        });
    }
}

#[test]
fn a_sole_replica_with_corruption_before_the_cut_waits_for_space_to_truncate_for_a_promotion() {
    Scenario::default().run_on_standby(|cluster| {
        let id = partition_beyond_its_cut(cluster);
        cluster.reassign(id, &[3]);
        cluster.wait_for_isr(id, &[3]);
        cluster.corrupt(3, id, 0, RECORD);
        cluster.broker(3).scrub();
        cluster.wait_until("the report", |cluster| {
            cluster.count("log is corrupt and no other in-sync replica has the records") > 0
        });
        force_promotion(cluster);
        cluster.wait_until("the promotion", is_promoted);
        cluster.fill_disk(3, 0, 0);
        cluster.run_for(40 * SECOND);
        assert!(cluster.count("log operation failed") > 0);
        cluster.repair_disk(3, 0);
        cluster.run_for(5 * SECOND);
        cluster.produce(id, "new");
        cluster.delete_topic(id);
    });
}

#[test]
fn a_forced_promotion_waits_to_rewind_a_group_whose_coordinator_is_down() {
    Scenario::default().run_on_standby(|cluster| {
        let cut = cut_of(cluster, cluster.partition()).get();
        place_coordinator(cluster, &[3]);
        commit(cluster, 3, cut + 5, None).unwrap();
        cluster.kill(3);
        force_promotion(cluster);
        cluster.run_for(12 * SECOND);
        assert!(!is_promoted(cluster));
        cluster.start(3);
        cluster.wait_until("the promotion", is_promoted);
        assert_eq!(committed(cluster, 3), Ok(Some(cut)));
    });
}

#[test]
fn a_failed_offset_reset_leaves_no_share_group_past_the_log_end_after_a_forced_promotion() {
    Scenario::default().run_on_standby(|cluster| {
        let id = cluster.partition();
        let cut = cut_of(cluster, id);
        let reset = |offset| AlterShareOffsets {
            group_id: GROUP.to_owned(),
            offsets: [(id, Some(offset))].into(),
        };
        let log = place_coordinator(cluster, &[3, 2]);
        cluster.call_groups(3, reset(Offset::ZERO)).unwrap();
        cluster.kill(2);
        cluster.wait_for_isr(log, &[3]);
        assert!(cluster.call_groups(3, reset(cut.plus(5))).is_err());
        cluster.start(2);
        cluster.wait_in_sync(log);
        force_promotion(cluster);
        cluster.wait_until("the promotion", is_promoted);
        cluster.produce_many(id, 10);

        let items = vec![(
            id,
            SyncItem::Load(cluster.record(id).leader_epoch(), Offset::ZERO),
        )];
        let loaded = cluster
            .call_groups(
                3,
                SyncShareState {
                    group_id: GROUP.to_owned(),
                    items,
                },
            )
            .unwrap();
        assert!(matches!(&loaded[0], SyncResult::Loaded(state) if state.start_offset <= cut));
    });
}

#[test]
fn no_committed_offset_expires_while_retention_is_paused_after_a_restore() {
    Scenario::default()
        .tune(|params| params.groups.as_mut().unwrap().retention_ms = 500)
        .run_on_restored(|cluster| {
            place_coordinator(cluster, &[3, 2, 1]);
            commit(cluster, 3, 7, None).unwrap();
            cluster.run_for(15 * SECOND);
            assert_eq!(committed(cluster, 3), Ok(Some(7)));
            cluster.set_config(
                ConfigResource::ClusterDefault,
                ottla_config::RETENTION_HOLD,
                "false",
            );
            cluster.run_for(SECOND);
            assert_eq!(committed(cluster, 3), Ok(None));
        });
}

#[test]
fn a_recovered_quorum_that_has_missed_the_end_of_a_restore_keeps_the_later_records() {
    Scenario::default().run_on_restored(|cluster| {
        let id = cluster.partition_of("fragile");
        cluster.detach_controller();
        cluster.wait_in_sync(id);
        let offset = cluster.produce(id, "later");
        (1..=3).for_each(|broker| cluster.kill(broker));
        cluster.recover_quorum();
        assert!(cluster.record(id).restore_may_have_ended());
        (1..=3).for_each(|broker| cluster.start_process(broker));
        cluster.wait_in_sync(id);
        assert!(cluster.replica(1, id).log_end_offset.get() > offset);
    });
}

#[test]
fn a_removed_log_is_re_replicated_if_a_recovered_quorum_cannot_tell_that_a_restore_ended() {
    Scenario::default().run_on_restored(|cluster| {
        let id = cluster.partition_of("fragile");
        cluster.detach_controller();
        cluster.wait_in_sync(id);
        cluster.produce(id, "later");
        cluster.run_for(SECOND);
        (1..=3).for_each(|broker| cluster.kill(broker));
        cluster
            .disk(1, 0)
            .files
            .remove_dir_all("/disk0/fragile-0".as_ref())
            .unwrap();
        cluster.recover_quorum();
        cluster.start(1);
        cluster.run_for(2 * SECOND);
        assert!(cluster.record(id).restore_may_have_ended());
        assert_eq!(cluster.record(id).rereplicating(), [BrokerId(1)]);
    });
}
