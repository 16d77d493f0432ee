//! The batches of an idempotent producer are stored once and in order.

use ottla_broker::{Acks, DeleteRecordsError, DescribeProducersError, NotServed, ProduceError};
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Fault, FaultKind, Feature, MS, Scenario, batch, idempotent_batch};
use ottla_types::{PartitionId, PartitionIndex};

/// Sends the batch of producer 7 with this sequence number to a broker.
fn send(cluster: &mut Cluster, broker: i32, sequence: i32) -> Result<i64, ProduceError> {
    cluster.try_produce(
        broker,
        idempotent_batch(cluster.partition(), "value", 7, sequence),
        Acks::All,
    )
}

/// Asserts that a retry of the batch at offset 0 is either recognized as a duplicate, or refused
/// because the producer state is lost.
#[track_caller]
fn assert_retry_is_not_stored(cluster: &mut Cluster) {
    let leader = cluster.wait_for_leader(cluster.partition());
    let response = send(cluster, leader, 0);
    assert!(
        matches!(response, Ok(0) | Err(ProduceError::ProducerForgotten)),
        "{response:?}"
    );
}

#[test]
fn a_retried_batch_gets_its_original_offset_also_from_the_next_leader() {
    Scenario::default()
        .catches(Mutant::ProducersForgotten)
        .run(|cluster| {
            let id = cluster.partition();
            let pipelined = [0, 1, 2, 3, 4].map(|sequence| {
                cluster.send(1, idempotent_batch(id, "value", 7, sequence), Acks::All)
            });
            for (offset, response) in (0..).zip(pipelined) {
                assert_eq!(cluster.wait(response).unwrap().base_offset.get(), offset);
            }
            assert_eq!(send(cluster, 1, 2), Ok(2));
            assert_eq!(send(cluster, 1, 9), Err(ProduceError::OutOfOrderSequence));
            cluster.kill(1);
            cluster.wait_for_isr(id, &[2, 3]);
            assert_eq!(send(cluster, 2, 4), Ok(4));
            assert_eq!(send(cluster, 2, 5), Ok(5));
        });
}

#[test]
fn a_producers_batch_cannot_overtake_an_earlier_one_that_was_throttled() {
    Scenario::default()
        .configure(|config| config.admission_entries_max = 1)
        .run(|cluster| {
            let filler = cluster.send(1, batch(cluster.partition(), "fills the queue"), Acks::All);
            assert_eq!(send(cluster, 1, 0), Err(ProduceError::Throttled));
            cluster.wait(filler).unwrap();
            assert_eq!(send(cluster, 1, 1), Err(ProduceError::EarlierBatchRejected));
            assert_eq!(send(cluster, 1, 0), Ok(1));
            assert_eq!(send(cluster, 1, 1), Ok(2));
        });
}

#[test]
fn a_batch_cannot_overtake_one_that_arrived_before_its_topic_was_known() {
    Scenario::default().run(|cluster| {
        cluster.withhold_metadata(1);
        cluster.delete_topic(cluster.partition());
        assert_eq!(send(cluster, 1, 0), Err(NotServed::UnknownPartition.into()));
        cluster.repair_network();
        cluster.wait_in_sync(cluster.partition());
        assert_eq!(send(cluster, 1, 1), Err(ProduceError::EarlierBatchRejected));
        assert_eq!(send(cluster, 1, 0), Ok(0));
    });
}

#[test]
fn a_batch_cannot_overtake_one_that_arrived_before_the_broker_became_the_leader() {
    Scenario::default().run(|cluster| {
        assert!(matches!(
            send(cluster, 2, 0),
            Err(ProduceError::NotServed(NotServed::NotLeader(_)))
        ));
        cluster.kill(1);
        cluster.wait_for_isr(cluster.partition(), &[2, 3]);
        assert_eq!(send(cluster, 2, 1), Err(ProduceError::EarlierBatchRejected));
        assert_eq!(send(cluster, 2, 0), Ok(0));
        assert_eq!(send(cluster, 2, 1), Ok(1));
    });
}

#[test]
fn a_batch_cannot_overtake_one_that_the_previous_leader_may_have_rejected() {
    for missing in [0, 1] {
        Scenario::default().run(|cluster| {
            for sequence in 0..missing {
                send(cluster, 1, sequence).unwrap();
            }
            cluster.produce(cluster.partition(), "of another producer");
            cluster.stop(1);
            assert_eq!(
                send(cluster, 2, missing + 1),
                Err(ProduceError::EarlierBatchRejected)
            );
            send(cluster, 2, missing).unwrap();
            send(cluster, 2, missing + 1).unwrap();
        });
    }
}

#[test]
fn a_batch_cannot_overtake_one_that_was_rejected_with_not_enough_replicas() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .run(|cluster| {
            let id = cluster.partition();
            send(cluster, 1, 0).unwrap();
            cluster.kill(2);
            cluster.wait_for_isr(id, &[1]);
            assert!(matches!(
                send(cluster, 1, 1),
                Err(ProduceError::NotEnoughReplicas { .. })
            ));
            cluster.start(2);
            cluster.wait_in_sync(id);
            assert_eq!(send(cluster, 1, 2), Err(ProduceError::EarlierBatchRejected));
            assert_eq!(send(cluster, 1, 1), Ok(1));
            assert_eq!(send(cluster, 1, 2), Ok(2));
            assert_eq!(send(cluster, 1, 9), Err(ProduceError::OutOfOrderSequence));
        });
}

#[test]
fn a_producer_whose_state_was_evicted_is_not_treated_as_a_new_producer() {
    Scenario::default()
        .with(Feature::ProducerLimit)
        .catches(Mutant::EvictedProducerAccepted)
        .run(|cluster| {
            let id = cluster.partition();
            for producer in 7..14 {
                cluster
                    .try_produce(1, idempotent_batch(id, "value", producer, 0), Acks::All)
                    .unwrap();
            }
            assert_retry_is_not_stored(cluster);
        });
}

#[test]
fn every_replica_describes_the_producers_of_deleted_records() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .run(|cluster| {
            let id = cluster.partition();
            for (producer, sequence) in [(9, 0), (7, 0), (9, 1)] {
                cluster
                    .try_produce(
                        1,
                        idempotent_batch(id, "value", producer, sequence),
                        Acks::All,
                    )
                    .unwrap();
            }
            cluster.delete_records(1, id, None).unwrap();
            for broker in [1, 2] {
                let described = cluster
                    .wait(cluster.broker(broker).describe_producers(id))
                    .unwrap();
                let sequences = described
                    .iter()
                    .map(|producer| (producer.producer_id.get(), producer.last_sequence));
                assert_eq!(Vec::from_iter(sequences), [(7, Some(0)), (9, Some(1))]);
            }
            let elsewhere = cluster.wait(cluster.broker(3).describe_producers(id));
            assert!(matches!(
                elsewhere,
                Err(DescribeProducersError::NotServed(NotServed::NotLeader(_)))
            ));
            let unknown = PartitionId {
                partition: PartitionIndex(7),
                ..id
            };
            let nowhere = cluster.wait(cluster.broker(1).describe_producers(unknown));
            assert_eq!(
                nowhere,
                Err(DescribeProducersError::NotServed(
                    NotServed::UnknownPartition
                ))
            );
        });
}

#[test]
fn a_follower_that_missed_a_deleted_batch_gets_its_producer_state_even_if_interrupted() {
    Scenario::default()
        .catches(Mutant::MissingProducersSnapshotted)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.stop(2);
            send(cluster, 1, 0).unwrap();
            cluster.delete_records(1, id, None).unwrap();
            cluster.inject(Fault::new(FaultKind::StopAfterReset, 2, 0));
            cluster.start(2);
            cluster.wait_in_sync(id);
            assert_eq!(cluster.count("stop-after-reset"), 1);
            cluster.elect(id, 2);
            cluster.wait_in_sync(id);
            assert_eq!(send(cluster, 2, 0), Ok(0));
        });
}

#[test]
fn a_follower_that_lost_a_deleted_batch_in_a_power_loss_gets_its_producer_state() {
    Scenario::default()
        .with(Feature::PageMode)
        .repeat(3)
        .run(|cluster| {
            let id = cluster.partition();
            send(cluster, 1, 0).unwrap();
            cluster.delete_records(1, id, None).unwrap();
            cluster.cut_power(2);
            cluster.start(2);
            cluster.wait_in_sync(id);
            cluster.elect(id, 2);
            cluster.wait_in_sync(id);
            assert_eq!(send(cluster, 2, 0), Ok(0));
        });
}

#[test]
fn the_producer_state_of_a_deleted_segment_survives_a_power_loss() {
    Scenario::default()
        .with(Feature::OneReplica)
        .repeat(4)
        .run(|cluster| {
            let id = cluster.partition();
            send(cluster, 1, 0).unwrap();
            cluster.produce_many(id, 6);
            cluster.delete_records(1, id, None).unwrap();
            cluster.cut_power(1);
            cluster.start(1);
            cluster.wait_in_sync(id);
            assert_eq!(send(cluster, 1, 0), Ok(0));
        });
}

#[test]
fn a_truncation_to_the_log_start_offset_keeps_the_producer_state() {
    Scenario::default()
        .tune(|params| params.lag_ms_max = 30_000)
        .run(|cluster| {
            let id = cluster.partition();
            send(cluster, 1, 0).unwrap();
            // Only broker 1 learns of the deletion, and it stays in the ISR.
            cluster.withhold_metadata(1);
            cluster.cut_link(1, 2);
            cluster.cut_link(1, 3);
            cluster.stop_controllers();
            assert_eq!(
                cluster.delete_records(1, id, None),
                Err(DeleteRecordsError::TimedOut)
            );
            cluster
                .try_produce(1, batch(id, "diverged"), Acks::None)
                .unwrap();
            cluster.start_controllers();
            cluster.run_for(100 * MS);
            cluster.elect(id, 2);
            cluster.repair_network();
            cluster.wait_in_sync(id);
            cluster.elect(id, 1);
            cluster.wait_in_sync(id);
            assert_eq!(send(cluster, 1, 0), Ok(0));
        });
}

#[test]
fn a_retry_is_not_stored_twice_after_its_segment_was_deleted_on_a_full_disk() {
    Scenario::default()
        .with(Feature::OneReplica)
        .with(Feature::SizeRetention)
        .catches(Mutant::UnsavedProducersNotRecorded)
        .run(|cluster| {
            let id = cluster.partition();
            send(cluster, 1, 0).unwrap();
            // The disk fills up between a roll and the snapshot of the producers.
            drop(cluster.send(1, batch(id, &"x".repeat(980)), Acks::All));
            cluster.wait_until("the roll", |cluster| {
                cluster.replica(1, id).log_end_offset.get() == 2
            });
            cluster.fill_disk(1, 0, 0);
            cluster.wait_until("the deletion", |cluster| {
                !cluster.has_file(1, "t-0/00000000000000000000.log")
            });
            cluster.kill(1);
            cluster.repair_disk(1, 0);
            cluster.start(1);
            assert_retry_is_not_stored(cluster);
        });
}

#[test]
fn an_imported_partition_does_not_store_the_retry_of_a_deleted_batch_again() {
    Scenario::default()
        .catches(Mutant::DeletedBatchesCountAsImported)
        .catches(Mutant::ImportKeepsFullIsr)
        .run(|cluster| {
            cluster.detach_controller();
            cluster.delete_topic(cluster.partition());
            cluster.produce_many(cluster.partition(), 4);
            cluster.recover_quorum();
            let imported = cluster.partition();
            cluster.wait_in_sync(imported);
            assert_eq!(cluster.consume(imported).len(), 4);
            let leader = cluster.wait_for_leader(imported);
            assert_eq!(send(cluster, leader, 0), Ok(4));
            cluster.produce_many(imported, 6);
            cluster.delete_records(leader, imported, Some(10)).unwrap();
            cluster.kill(leader);
            let leader = cluster.wait_for_leader(imported);
            assert!(matches!(
                send(cluster, leader, 0),
                Ok(4) | Err(ProduceError::ProducerForgotten)
            ));
        });
}
