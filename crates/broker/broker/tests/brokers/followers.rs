//! Tests of consumers that read from followers (KIP-392, P-58).

use std::time::Duration;

use ottla_broker::{
    BrokerHandle, ClientRack, FetchError, FetchPartition, FetchRequest, FetchSource,
    FetchedPartition, Isolation, NotServed, Reader,
};
use ottla_metadata::{Command, Outcome, Reassignment};
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use crate::support::cluster::{Cluster, LISTENER, partition, soon, wait_for};

type Fetched = Result<FetchedPartition, FetchError>;

/// Returns a fetch that does not wait, from a consumer in the rack of broker `near`.
pub(crate) fn request(id: PartitionId, offset: i64, near: BrokerId) -> FetchRequest {
    let rack = Some(ClientRack {
        name: format!("rack-{near}"),
        listener: LISTENER.to_owned(),
    });
    FetchRequest {
        partitions: vec![FetchPartition {
            id,
            offset: Offset::saturating(offset),
            max_bytes: 1 << 20,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }],
        max_bytes: 1 << 20,
        min_bytes: 0,
        deadline: soon(),
        isolation: Isolation::ReadUncommitted,
        reader: Reader::Consumer { rack },
    }
}

async fn fetch(broker: &BrokerHandle, request: FetchRequest) -> Fetched {
    broker.fetch(request).await.remove(0).result
}

/// Starts a fetch, and returns once it waits for records.
pub(crate) async fn long_poll(
    broker: &BrokerHandle,
    request: FetchRequest,
) -> tokio::task::JoinHandle<Fetched> {
    let polled = broker.clone();
    let request = FetchRequest {
        min_bytes: 1,
        ..request
    };
    let poll = tokio::spawn(async move { fetch(&polled, request).await });
    let is_waiting = || broker.metrics_snapshot().fetch_purgatory_size == 1;
    wait_for("the fetch to wait", is_waiting).await;
    poll
}

/// Waits until the leader chooses `source` for `request`.
async fn wait_for_source(leader: &BrokerHandle, request: FetchRequest, source: FetchSource) {
    let deadline = soon();
    while fetch(leader, request.clone()).await.unwrap().source != source {
        assert!(tokio::time::Instant::now() < deadline, "never {source:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Creates a partition with two replicas. Returns it with its leader and its follower, which
/// serves consumers.
pub(crate) async fn pair(cluster: &Cluster) -> (PartitionId, BrokerHandle, BrokerHandle) {
    let topic = cluster.create_topic("t", 1, 2, &[]).await;
    let id = partition(topic, 0);
    let leader = cluster.leader(id).await;
    let near = cluster.controller.image().partition(id).unwrap().replicas()[1];
    wait_for_source(&leader, request(id, 0, near), FetchSource::Redirect(near)).await;
    (id, leader, cluster.handle(near.get()))
}

fn is_sent_back(fetched: &Fetched) -> bool {
    matches!(fetched, Err(FetchError::NotServed(NotServed::NotLeader(_))))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p58_a_follower_serves_its_range_and_leaves_the_rest_to_the_leader() {
    let cluster = Cluster::start_in_memory(2).await;
    let (id, leader, follower) = pair(&cluster).await;
    let at = |offset| request(id, offset, follower.broker_id());
    let poll = long_poll(&follower, at(0)).await;
    cluster.produce_all(id, "first").await;
    let fetched = poll.await.unwrap().unwrap();
    assert!(!fetched.records.is_empty(), "the long poll is woken");
    let served = follower.metrics().follower_bytes_out.get();
    assert_eq!(served, fetched.records.len() as u64);

    cluster.produce_all(id, "second").await;
    let start = Offset::saturating(1);
    let deleted = leader.delete_records(id, Some(start), soon()).await;
    assert_eq!(deleted, Ok(start));
    for offset in [0, 3] {
        assert!(is_sent_back(&fetch(&follower, at(offset)).await));
        let on_leader = fetch(&leader, at(offset)).await;
        assert!(matches!(
            on_leader,
            Err(FetchError::OffsetOutOfRange { .. })
        ));
    }
    let mut diverged = at(2);
    diverged.partitions[0].last_fetched_epoch = LeaderEpoch::new(9);
    assert!(is_sent_back(&fetch(&follower, diverged.clone()).await));
    assert!(fetch(&leader, diverged).await.unwrap().diverging.is_some());

    let mut ahead = at(1);
    ahead.partitions[0].current_leader_epoch = LeaderEpoch::new(9);
    let error = fetch(&follower, ahead).await.unwrap_err();
    assert_eq!(error, NotServed::UnknownLeaderEpoch.into());
    let mut old = at(1);
    old.reader = Reader::LeaderConsumer;
    assert!(is_sent_back(&fetch(&follower, old).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p58_a_follower_that_is_being_removed_sends_consumers_back() {
    let mut cluster = Cluster::start_in_memory(3).await;
    let (id, leader, follower) = pair(&cluster).await;
    let near = follower.broker_id();
    // The reassignment cannot complete, because its new replica is down.
    let spare = 6 - leader.broker_id().get() - near.get();
    cluster.kill(spare).await;
    let reassign = |replicas| {
        let reassignments = vec![Reassignment {
            topic: "t".to_owned(),
            partition: id.partition,
            replicas,
        }];
        let (_, outcome) = cluster
            .controller
            .apply(Command::AlterPartitionReassignments {
                reassignments,
                allow_replication_factor_change: true,
            });
        assert_eq!(outcome, Outcome::Reassigned(vec![Ok(())]));
    };
    let poll = long_poll(&follower, request(id, 0, near)).await;
    reassign(Some(vec![leader.broker_id(), BrokerId(spare)]));
    assert!(is_sent_back(&poll.await.unwrap()));
    wait_for_source(&leader, request(id, 0, near), FetchSource::Leader).await;
    reassign(None);
    wait_for_source(&leader, request(id, 0, near), FetchSource::Redirect(near)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p58_a_follower_without_its_leader_sends_consumers_back() {
    let mut cluster = Cluster::start_in_memory(2).await;
    let (id, leader, follower) = pair(&cluster).await;
    let poll = long_poll(&follower, request(id, 0, follower.broker_id())).await;
    cluster.controller.set_unavailable(true);
    cluster.kill(leader.broker_id().get()).await;
    assert!(is_sent_back(&poll.await.unwrap()));
}
