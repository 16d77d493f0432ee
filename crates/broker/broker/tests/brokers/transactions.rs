//! Tests of transactional appends, markers and `read_committed` fetches.

use ottla_broker::{
    Acks, AppendCondition, BrokerHandle, FetchPartition, FetchRequest, FetchedPartition, Isolation,
    ProduceEntry, ProduceError, Reader,
};
use ottla_records::{BatchBuilder, BatchHeader, EndTransaction};
use ottla_storage::testing::Faults;
use ottla_types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, WallClockMs};

use crate::{
    followers,
    support::cluster::{Cluster, entry, partition, soon, wait_for},
};

const PRODUCER: ProducerId = ProducerId(7);

fn data(id: PartitionId, epoch: i16, sequence: i32, condition: AppendCondition) -> ProduceEntry {
    let mut builder = BatchBuilder::new(1)
        .producer(PRODUCER, ProducerEpoch::saturating(epoch), sequence)
        .transactional();
    builder.push(1, None, Some(b"value"), &[]);
    let batch = builder.build();
    let header = BatchHeader::parse(&batch).unwrap();
    ProduceEntry {
        id,
        batch,
        header,
        condition,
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

/// Appends the batches in one shard round and checks the base offset or error of each.
async fn expect(leader: &BrokerHandle, cases: Vec<(ProduceEntry, Result<i64, ProduceError>)>) {
    let (entries, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    let results = leader.produce(entries, Acks::All, soon()).await;
    let offsets = results
        .into_iter()
        .map(|result| result.map(|produced| produced.base_offset.get()));
    assert_eq!(offsets.collect::<Vec<_>>(), expected);
}

async fn fetch(leader: BrokerHandle, id: PartitionId, min_bytes: usize) -> FetchedPartition {
    let request = FetchRequest {
        partitions: vec![FetchPartition {
            id,
            offset: Offset::ZERO,
            max_bytes: 1 << 20,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }],
        max_bytes: 1 << 20,
        min_bytes,
        deadline: soon(),
        isolation: Isolation::ReadCommitted,
        reader: Reader::Consumer { rack: None },
    };
    leader.fetch(request).await.remove(0).result.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p52_late_batches_and_markers_do_not_touch_the_next_transaction() {
    use ProduceError::{
        CoordinatorFenced, InvalidProducerEpoch, InvalidTxnState, OutOfOrderSequence,
    };

    let cluster = Cluster::start_in_memory(1).await;
    let id = partition(cluster.create_topic("t", 1, 1, &[]).await, 0);
    let leader = cluster.leader(id).await;
    let guard = || leader.verification_guard(id, PRODUCER, ProducerEpoch::ZERO);
    let verified = AppendCondition::Verified(guard().unwrap());
    let first = vec![
        (data(id, 0, 0, AppendCondition::None), Err(InvalidTxnState)),
        (
            data(id, 0, 5, AppendCondition::Added),
            Err(OutOfOrderSequence),
        ),
        (data(id, 0, 0, verified), Ok(0)),
        (entry(id, "plain", Some((7, 0, 1))), Err(InvalidTxnState)),
        (abort(id, 0, 3, 1), Ok(1)),
        (data(id, 0, 1, verified), Err(InvalidTxnState)),
        (data(id, 0, 0, verified), Ok(0)), // A duplicate needs no open transaction.
    ];
    expect(&leader, first).await;
    let second = vec![
        (
            data(id, 0, 1, AppendCondition::Verified(guard().unwrap())),
            Ok(2),
        ),
        (abort(id, 0, 3, 1), Ok(1)),
        (abort(id, 0, 2, 9), Err(CoordinatorFenced)),
        (data(id, 0, 2, AppendCondition::None), Ok(3)),
    ];
    expect(&leader, second).await;
    assert_eq!(guard(), None);
    let version_2 = vec![
        (abort(id, 1, 3, 2), Ok(4)),
        (
            data(id, 0, 3, AppendCondition::Added),
            Err(InvalidProducerEpoch),
        ),
        (abort(id, 0, 4, 0), Err(InvalidProducerEpoch)),
        (
            data(id, 1, 3, AppendCondition::Added),
            Err(OutOfOrderSequence),
        ),
        (data(id, 1, 0, AppendCondition::Added), Ok(5)),
        (data(id, 1, -1, AppendCondition::None), Ok(6)),
        (data(id, 1, -1, AppendCondition::None), Ok(7)),
    ];
    expect(&leader, version_2).await;
    assert_eq!(leader.metrics_snapshot().last_stable_offset_lag, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn t8_a_replicated_marker_wakes_consumers_and_survives_a_leader_change() {
    let mut cluster = Cluster::start_in_memory(3).await;
    let id = partition(cluster.create_topic("t", 1, 3, &[]).await, 0);
    let leader = cluster.leader(id).await;
    expect(
        &leader,
        vec![(data(id, 0, 0, AppendCondition::Added), Ok(0))],
    )
    .await;
    let waiting = tokio::spawn(fetch(leader.clone(), id, 1));
    wait_for("the fetch to wait", || {
        leader.metrics_snapshot().fetch_purgatory_size == 1
    })
    .await;

    let follower = &cluster.memory[&(leader.broker_id().get() % 3 + 1)];
    follower.set_faults(Faults {
        hold_syncs: true,
        ..Faults::default()
    });
    let appended = leader
        .produce(vec![abort(id, 1, 0, 1)], Acks::Leader, soon())
        .await;
    let unstable = fetch(leader.clone(), id, 0).await;
    follower.set_faults(Faults::default());
    assert!(appended[0].is_ok() && unstable.records.is_empty());
    let stable = waiting.await.unwrap();
    assert_eq!(
        (stable.last_stable_offset.get(), stable.aborted.len()),
        (2, 1)
    );

    expect(
        &leader,
        vec![(data(id, 1, 0, AppendCondition::Added), Ok(2))],
    )
    .await;
    cluster.stop(leader.broker_id().get()).await;
    cluster.produce_all(id, "plain").await;
    let leader = cluster.leader(id).await;
    let stale = leader
        .produce(vec![abort(id, 1, 0, 1)], Acks::All, soon())
        .await;
    assert!(matches!(stale[0], Err(ProduceError::NotServed(_))));
    let fetched = fetch(leader, id, 0).await;
    assert_eq!(
        (fetched.last_stable_offset.get(), fetched.aborted),
        (2, stable.aborted)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinator_records_of_another_leader_epoch_are_rejected() {
    let cluster = Cluster::start_in_memory(1).await;
    let id = partition(cluster.create_topic("t", 1, 1, &[]).await, 0);
    let leader = cluster.leader(id).await;
    let entries = [LeaderEpoch::ZERO.next(), LeaderEpoch::ZERO].map(|epoch| ProduceEntry {
        condition: AppendCondition::CoordinatorState(epoch),
        ..entry(id, "state", None)
    });
    let results = leader.produce(entries.into(), Acks::All, soon()).await;
    assert!(matches!(results[0], Err(ProduceError::NotServed(_))));
    assert_eq!(results[1].as_ref().unwrap().base_offset, Offset::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p58_a_follower_holds_back_an_open_transaction_and_lists_it_once_aborted() {
    let cluster = Cluster::start_in_memory(2).await;
    let (id, leader, follower) = followers::pair(&cluster).await;
    let write = data(id, 0, 0, AppendCondition::Added);
    expect(&leader, vec![(write, Ok(0))]).await;
    cluster.wait_in_sync(id, 2).await;
    let request = FetchRequest {
        isolation: Isolation::ReadCommitted,
        ..followers::request(id, 0, follower.broker_id())
    };
    let poll = followers::long_poll(&follower, request).await;
    expect(&leader, vec![(abort(id, 1, 0, 1), Ok(1))]).await;
    let fetched = poll.await.unwrap().unwrap();
    assert_eq!(fetched.last_stable_offset.get(), 2);
    let aborted = fetched
        .aborted
        .iter()
        .map(|transaction| transaction.producer_id);
    assert_eq!(Vec::from_iter(aborted), [PRODUCER]);
}
