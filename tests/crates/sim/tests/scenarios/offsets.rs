//! How a group coordinator stores and loads offsets. Broker 1 begins as the coordinator of all
//! groups.

use futures::future::join_all;
use ottla_broker::{Acks, AppendCondition, ProduceEntry};
use ottla_coordinator_runtime::{
    WriteTransaction,
    groups::{DeleteGroup, GroupError, OFFSETS_TOPIC, TxnCommit},
};
use ottla_records::{BatchBuilder, BatchHeader, Codec, end_transaction_marker};
use ottla_sim::{Cluster, Feature, MS, SECOND, built_batch};
use ottla_types::{PartitionIndex, ProducerEpoch, ProducerId};

use crate::groups::{
    GROUP, commit, commit_request, committed, join_request, move_to, offset_request,
    with_coordinators,
};

/// Returns all offsets of the group, in the order of their partitions.
fn all_offsets(cluster: &mut Cluster, broker: i32) -> Vec<i64> {
    let mut request = offset_request();
    request.topics = None;
    request.require_stable = false;
    let topics = cluster.call_groups(broker, request).unwrap();
    let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    partitions
        .filter_map(|partition| Some(partition.committed?.offset))
        .collect()
}

#[test]
fn concurrent_offset_commits_are_written_in_shared_appends() {
    with_coordinators().run(|cluster| {
        let log = cluster.partition_of(OFFSETS_TOPIC);
        let commits = join_all(
            (0..20).map(|offset| cluster.send_to_groups(1, commit_request(0, offset, None))),
        );
        assert!(cluster.wait(commits).iter().all(Result::is_ok));
        assert_eq!(committed(cluster, 1), Ok(Some(19)));
        assert!(cluster.committed_batches(log) <= 2);
    });
}

#[test]
fn a_large_offset_commit_spans_batches_and_one_with_an_oversized_record_is_rejected() {
    // The coordinator's batches have at most 2,000 bytes.
    with_coordinators().run(|cluster| {
        let request = |offset, metadata_bytes| {
            let mut request = commit_request(0, offset, None);
            let partitions = &mut request.topics[0].partitions;
            partitions[0].metadata = "x".repeat(metadata_bytes);
            partitions.push(partitions[0].clone());
            partitions[1].partition = PartitionIndex(1);
            request
        };
        cluster.call_groups(1, request(5, 1_500)).unwrap();
        assert_eq!(
            cluster.call_groups(1, request(6, 3_000)),
            Err(GroupError::RecordTooLarge)
        );
        assert_eq!(all_offsets(cluster, 1), [5, 5]);
    });
}

#[test]
fn a_partition_listed_twice_in_an_offset_commit_gets_one_result_and_its_last_offset() {
    with_coordinators().run(|cluster| {
        let mut request = commit_request(0, 5, None);
        let again = commit_request(0, 7, None).topics.remove(0);
        request.topics[0]
            .partitions
            .extend(again.partitions.clone());
        request.topics.push(again);
        let topics = cluster.call_groups(1, request).unwrap();
        assert_eq!(topics.iter().flat_map(|topic| &topic.partitions).count(), 1);

        let mut request = offset_request();
        request.topics = Some(vec![("t".to_owned(), vec![PartitionIndex(0); 3]); 2]);
        let topics = cluster.call_groups(1, request).unwrap();
        assert_eq!(topics.iter().flat_map(|topic| &topic.partitions).count(), 1);
        assert_eq!(committed(cluster, 1), Ok(Some(7)));
    });
}

#[test]
fn an_offset_commit_that_timed_out_applies_once_replicated_but_a_rejected_one_never_does() {
    with_coordinators()
        .tune(|params| params.min_isr = 3)
        .run(|cluster| {
            let log = cluster.partition_of(OFFSETS_TOPIC);
            commit(cluster, 1, 1, None).unwrap();
            cluster.isolate(3);
            assert!(commit(cluster, 1, 2, None).is_err());
            cluster.wait_for_isr(log, &[1, 2]);
            assert_eq!(
                commit(cluster, 1, 3, None),
                Err(GroupError::CoordinatorNotAvailable)
            );
            assert_eq!(
                cluster.call_groups(1, join_request("other")),
                Err(GroupError::CoordinatorNotAvailable)
            );
            assert_ne!(committed(cluster, 1), Ok(Some(2)));
            cluster.repair_network();
            cluster.wait_in_sync(log);
            cluster.call_groups(1, commit_request(1, 4, None)).unwrap();
            assert_eq!(all_offsets(cluster, 1), [2, 4]);
        });
}

#[test]
fn deleting_a_topic_deletes_its_offsets() {
    with_coordinators().run(|cluster| {
        let doomed = cluster.create_topic("doomed", &[1, 2, 3]);
        cluster.wait_in_sync(doomed);
        let mut request = commit_request(0, 5, None);
        request.topics[0].name = "doomed".to_owned();
        cluster.call_groups(1, request).unwrap();
        cluster.call_groups(1, commit_request(1, 6, None)).unwrap();
        cluster.delete_topic(doomed);
        cluster.wait_until("the tombstone", |cluster| {
            cluster.count("an offset expired") == 1
        });
        assert_eq!(all_offsets(cluster, 1), [6]);
    });
}

#[test]
fn pending_offsets_survive_a_failover_and_take_effect_with_a_commit_marker() {
    for (is_commit, coordinator) in [(true, 1), (false, 1), (true, 2)] {
        with_coordinators().run(|cluster| {
            let id = cluster.partition_of(OFFSETS_TOPIC);
            let transaction = WriteTransaction {
                producer_id: ProducerId(7),
                producer_epoch: ProducerEpoch::ZERO,
                check: AppendCondition::Added,
            };
            // Plain commits in the same step must not become part of the transaction.
            let responses = [
                cluster.send_to_groups(1, commit_request(0, 1, None)),
                cluster.send_to_groups(
                    1,
                    TxnCommit {
                        request: commit_request(0, 2, None),
                        transaction,
                    },
                ),
                cluster.send_to_groups(1, commit_request(1, 3, None)),
            ];
            assert!(cluster.wait(join_all(responses)).iter().all(Result::is_ok));
            move_to(cluster, coordinator);
            assert_eq!(all_offsets(cluster, coordinator), [1, 3]);

            let batch = end_transaction_marker(0, ProducerId(7), ProducerEpoch::ZERO, is_commit, 0);
            let header = BatchHeader::parse(&batch).unwrap();
            cluster
                .try_produce(
                    coordinator,
                    ProduceEntry {
                        id,
                        batch,
                        header,
                        condition: AppendCondition::None,
                    },
                    Acks::All,
                )
                .unwrap();
            cluster.run_for(50 * MS);
            assert_eq!(
                committed(cluster, coordinator),
                Ok(Some(if is_commit { 2 } else { 1 }))
            );
        });
    }
}

#[test]
fn a_coordinator_skips_intact_batches_that_it_cannot_decode() {
    with_coordinators()
        .tune(|params| params.segment_bytes = 1 << 20)
        .run(|cluster| {
            let log = cluster.partition_of(OFFSETS_TOPIC);
            let mut too_large = BatchBuilder::new(1).codec(Codec::Zstd);
            too_large.push(1, Some(b"key"), Some(&vec![0; 65 << 20]), &[]);
            let mut without_key = BatchBuilder::new(1);
            without_key.push(1, None, None, &[]);
            for builder in [too_large, without_key] {
                cluster
                    .try_produce(1, built_batch(log, builder), Acks::All)
                    .unwrap();
            }
            commit(cluster, 1, 5, None).unwrap();
            move_to(cluster, 2);
            assert_eq!(committed(cluster, 2), Ok(Some(5)));
        });
}

#[test]
fn a_restarted_coordinator_loads_its_checkpoint_instead_of_the_whole_log() {
    with_coordinators().run(|cluster| {
        let log = cluster.partition_of(OFFSETS_TOPIC);
        // Each replay of this record is logged.
        let mut without_key = BatchBuilder::new(1);
        without_key.push(1, None, None, &[]);
        cluster
            .try_produce(1, built_batch(log, without_key), Acks::All)
            .unwrap();
        (0..12).for_each(|offset| commit(cluster, 1, offset, None).unwrap());
        cluster.stop(1);
        cluster.start(1);
        cluster.wait_in_sync(log);
        move_to(cluster, 1);
        assert_eq!(committed(cluster, 1), Ok(Some(11)));
        assert_eq!(cluster.count("skipped invalid records"), 3);
    });
}

#[test]
fn a_coordinator_checkpoint_is_discarded_if_an_unclean_election_replaced_its_records() {
    with_coordinators().with(Feature::MinIsrOne).run(|cluster| {
        let log = cluster.partition_of(OFFSETS_TOPIC);
        cluster.kill(2);
        cluster.kill(3);
        cluster.wait_for_isr(log, &[1]);
        (0..12).for_each(|offset| commit(cluster, 1, offset, None).unwrap());
        cluster.wait_until("a checkpoint", |cluster| {
            cluster.count("wrote checkpoint") > 0
        });
        cluster.kill(1);
        cluster.start(2);
        cluster.elect_uncleanly(log);
        cluster.run_for(500 * MS);
        for offset in 0..15 {
            cluster
                .call_groups(2, commit_request(1, offset, None))
                .unwrap();
        }
        cluster.start(1);
        cluster.wait_for_isr(log, &[1, 2]);
        move_to(cluster, 1);
        assert_eq!(all_offsets(cluster, 1), [14]);
    });
}

#[test]
fn a_standby_coordinator_that_missed_an_expired_tombstone_still_drops_the_deleted_offset() {
    for keep_away in [Cluster::isolate, Cluster::stop] {
        with_coordinators()
            .with(Feature::Compaction)
            .run(|cluster| {
                let log = cluster.partition_of(OFFSETS_TOPIC);
                (0..12).for_each(|offset| commit(cluster, 1, offset, None).unwrap());
                cluster.run_for(SECOND);
                keep_away(cluster, 2);
                cluster.wait_for_isr(log, &[1, 3]);
                cluster
                    .call_groups(1, DeleteGroup(GROUP.to_owned()))
                    .unwrap();
                for offset in 0..60 {
                    cluster
                        .call_groups(1, commit_request(1, offset, None))
                        .unwrap();
                    cluster.run_for(100 * MS);
                }
                assert!(cluster.replica(1, log).purged_offset.get() > 12);
                cluster.repair_network();
                cluster.start(2);
                cluster.wait_in_sync(log);
                move_to(cluster, 2);
                assert_eq!(all_offsets(cluster, 2), [59]);
            });
    }
}
