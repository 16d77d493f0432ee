//! Transactional batches and markers in a partition, and copy jobs with their coordinators.

use ottla_broker::{Acks, AppendCondition, FetchRequest, Isolation, ProduceEntry, ProduceError};
use ottla_mutants::Mutant;
use ottla_records::{BatchBuilder, EndTransaction};
use ottla_sim::{
    Cluster, Feature, HUNG, MS, OUTPUT_TOPIC, SECOND, Scenario, batch, built_batch,
    idempotent_batch,
};
use ottla_types::{LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, WallClockMs};

const PRODUCER: ProducerId = ProducerId(7);

fn data(id: PartitionId, epoch: i16, sequence: i32, condition: AppendCondition) -> ProduceEntry {
    let mut builder = BatchBuilder::new(1)
        .producer(PRODUCER, ProducerEpoch::saturating(epoch), sequence)
        .transactional();
    builder.push(1, None, Some(b"value"), &[]);
    ProduceEntry {
        condition,
        ..built_batch(id, builder)
    }
}

fn abort(id: PartitionId, epoch: i16, coordinator_epoch: i32, sequence: u64) -> ProduceEntry {
    let end = EndTransaction {
        commit: false,
        coordinator_epoch,
    };
    let condition = AppendCondition::Marker {
        leader_epoch: LeaderEpoch::ZERO,
        sequence,
    };
    ProduceEntry::marker(
        id,
        PRODUCER,
        ProducerEpoch::saturating(epoch),
        end,
        WallClockMs(1),
        condition,
    )
}

/// Has broker 1 append all the batches in one step of its shard, and checks the base offset or
/// error of each.
#[track_caller]
fn expect<const N: usize>(
    cluster: &mut Cluster,
    cases: [(ProduceEntry, Result<i64, ProduceError>); N],
) {
    for (response, expected) in
        cases.map(|(entry, expected)| (cluster.send(1, entry, Acks::All), expected))
    {
        assert_eq!(
            cluster
                .wait(response)
                .map(|produced| produced.base_offset.get()),
            expected
        );
    }
}

fn read_committed(cluster: &Cluster, broker: i32) -> FetchRequest {
    FetchRequest {
        isolation: Isolation::ReadCommitted,
        ..cluster.fetch_request(broker, cluster.partition(), 0)
    }
}

#[test]
fn delayed_batches_and_markers_do_not_affect_the_next_transaction() {
    use AppendCondition::{Added, Verified};
    use ProduceError::{
        CoordinatorFenced, InvalidProducerEpoch, InvalidTxnState, OutOfOrderSequence,
    };
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        let leader = cluster.broker(1);
        let guard = || leader.verification_guard(id, PRODUCER, ProducerEpoch::ZERO);
        let unverified = AppendCondition::None;
        let verified = Verified(guard().unwrap());
        let first = [
            (data(id, 0, 0, unverified), Err(InvalidTxnState)),
            (data(id, 0, 5, Added), Err(OutOfOrderSequence)),
            (data(id, 0, 0, verified), Ok(0)),
            (idempotent_batch(id, "plain", 7, 1), Err(InvalidTxnState)),
            (abort(id, 0, 3, 1), Ok(1)),
            (data(id, 0, 1, verified), Err(InvalidTxnState)),
            (data(id, 0, 0, verified), Ok(0)), // A duplicate needs no open transaction.
        ];
        expect(cluster, first);
        let second = [
            (data(id, 0, 1, Verified(guard().unwrap())), Ok(2)),
            (abort(id, 0, 3, 1), Ok(1)),
            (abort(id, 0, 2, 9), Err(CoordinatorFenced)),
            (data(id, 0, 2, unverified), Ok(3)),
        ];
        expect(cluster, second);
        assert_eq!(guard(), None);
        let version_2 = [
            (abort(id, 1, 3, 2), Ok(4)),
            (data(id, 0, 3, Added), Err(InvalidProducerEpoch)),
            (abort(id, 0, 4, 0), Err(InvalidProducerEpoch)),
            (data(id, 1, 3, Added), Err(OutOfOrderSequence)),
            (data(id, 1, 0, Added), Ok(5)),
            (data(id, 1, -1, unverified), Ok(6)),
            (data(id, 1, -1, unverified), Ok(7)),
        ];
        expect(cluster, version_2);
        assert_eq!(leader.metrics_snapshot().last_stable_offset_lag, 3);
    });
}

#[test]
fn a_replicated_transaction_marker_wakes_waiting_fetches_on_the_leader_and_a_follower() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        expect(cluster, [(data(id, 0, 0, AppendCondition::Added), Ok(0))]);
        cluster.wait_in_sync(id);
        let mut polls =
            [1, 2].map(|broker| cluster.long_poll(broker, read_committed(cluster, broker)));
        cluster.delay_syncs(3, 0, HUNG);
        cluster
            .try_produce(1, abort(id, 1, 0, 1), Acks::None)
            .unwrap();
        for poll in &mut polls {
            assert!(cluster.wait_at_most(100 * MS, poll).is_none());
        }
        cluster.repair_disk(3, 0);
        for poll in polls {
            let fetched = cluster.wait(poll).unwrap();
            assert_eq!(fetched.last_stable_offset.get(), 2);
            assert!(matches!(&fetched.aborted[..], [aborted] if aborted.producer_id == PRODUCER));
        }
    });
}

#[test]
fn a_restarted_or_newly_elected_replica_knows_the_transactions_and_rejects_an_old_marker() {
    for broker in [1, 2] {
        Scenario::default()
            .catches(Mutant::AbortedIndexNotRebuilt)
            .run(|cluster| {
                let id = cluster.partition();
                let writes = [
                    (data(id, 0, 0, AppendCondition::Added), Ok(0)),
                    (abort(id, 1, 0, 1), Ok(1)),
                    (data(id, 1, 0, AppendCondition::Added), Ok(2)),
                ];
                expect(cluster, writes);
                cluster.kill(broker);
                cluster.start(broker);
                cluster.wait_in_sync(id);
                // Broker 3 has been a follower the whole time, and has never restarted.
                for leader in [3, broker] {
                    cluster.elect(id, leader);
                    cluster.produce(id, "plain");
                    let stale = cluster.try_produce(leader, abort(id, 1, 0, 1), Acks::All);
                    assert!(matches!(stale, Err(ProduceError::NotServed(_))));
                    let fetched = cluster
                        .fetch_with(leader, read_committed(cluster, leader))
                        .unwrap();
                    assert_eq!(fetched.last_stable_offset.get(), 2);
                    assert_eq!(fetched.aborted.len(), 1);
                }
            });
    }
}

#[test]
fn coordinator_records_of_another_leader_epoch_are_rejected() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        let state = |epoch| ProduceEntry {
            condition: AppendCondition::CoordinatorState(epoch),
            ..batch(id, "state")
        };
        let refused = cluster.try_produce(1, state(LeaderEpoch::ZERO.next()), Acks::All);
        assert!(matches!(refused, Err(ProduceError::NotServed(_))));
        assert_eq!(
            cluster.try_produce(1, state(LeaderEpoch::ZERO), Acks::All),
            Ok(0)
        );
    });
}

#[test]
fn exactly_once_copy_jobs_and_last_stable_offsets_survive_a_crash_of_all_brokers() {
    Scenario::default()
        .with(Feature::Transactions)
        .run(|cluster| {
            cluster.run_for(2 * SECOND);
            assert!(cluster.count("a consumer skipped an aborted transaction") > 0);
            for broker in 1..=3 {
                cluster.kill(broker);
            }
        });
}

#[test]
fn no_transaction_marker_is_written_before_the_outcome_is_committed_to_the_state_topic() {
    Scenario::default()
        .with(Feature::Transactions)
        .catches(Mutant::MarkerBeforeDecision)
        .run(|cluster| {
            // Only the log of the transaction coordinator waits for the slow broker.
            cluster.reassign(cluster.partition_of(OUTPUT_TOPIC), &[1, 2]);
            cluster.delay_syncs(3, 0, 50 * MS);
            cluster.run_for(2 * SECOND);
        });
}

#[test]
fn a_delayed_end_txn_request_does_not_end_the_next_transaction() {
    Scenario::default()
        .with(Feature::Transactions)
        .tune(|params| {
            let jobs = params.transactions.as_mut().unwrap();
            jobs.jobs = 4;
            jobs.pause_ms = 20;
            jobs.late_requests = 300;
        })
        .catches(Mutant::EndTxnEpochNotChecked)
        .run(|cluster| cluster.run_for(4 * SECOND));
}
