//! Tests of whole controller quorums in one process, on loopback ports and temporary directories.

mod brokers;
pub(crate) mod harness;
mod recovery;
mod resignations;
mod restored;
mod voters;

use std::{collections::BTreeSet, time::Duration};

use futures::FutureExt as _;
use tokio::time::Instant;
use tonic::Code;

use ottla_metadata::{BalanceCommand, BrokerFlag, Command, Outcome};
use ottla_rpc::{
    controller::{DescribeQuorumRequest, QuorumReplica, VoterLinks},
    convert::uuid_bytes,
    raft::{PingRequest, RaftMessage},
};
use ottla_types::BrokerId;

use crate::call_stream::CallStream;
use harness::{LIMIT, TestQuorum, create_topic, until};

/// The bound on controller failover time on a loaded CI machine (guarantee `fast-failover`).
const FAILOVER_LIMIT: Duration = Duration::from_secs(6);

#[tokio::test]
async fn a_single_voter_forms_a_quorum_alone() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    let id = net.handle(1).wait_formed().await.unwrap();
    assert_eq!(id.len(), 22);
    let (_, outcome) = net.execute(create_topic("alone", 1)).await;
    assert!(matches!(outcome, Outcome::CreatedTopics(_)));
    net.stop_all().await;
}

/// RocksDB aborts a process that exits while another thread is closing a store.
#[tokio::test]
async fn dropping_a_running_controller_closes_its_store_before_it_returns() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    net.execute(create_topic("t", 1)).await;
    let config = net.config(1);
    net.drop_controller(1);
    // RocksDB refuses to open a store that is still open.
    let path = config.data_dir.join(crate::STORE_DIRECTORY);
    crate::raft::open_disk(&path, config.node_id).await.unwrap();
}

#[tokio::test]
async fn only_a_command_to_the_balancer_waits_for_the_end_of_its_round() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    let balancer = net.handle(net.active().await).balancer;
    let round = balancer.exclude_rounds().await;
    let cancel = Command::Balance(BalanceCommand::SetFlag {
        broker_id: BrokerId(4),
        flag: BrokerFlag::Decommissioning,
        is_set: false,
    });
    let during_round = async {
        let mut index = 0;
        for name in ["a", "b", "c"] {
            (index, _) = net.execute(create_topic(name, 1)).await;
        }
        drop(round);
        index
    };
    let ((cancelled_at, _), round_end) = tokio::join!(net.execute(cancel), during_round);
    assert!(cancelled_at > round_end);
    net.stop_all().await;
}

#[tokio::test]
async fn a_cancelled_stop_releases_the_store() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    // Polls the stop once, and drops it.
    futures::FutureExt::now_or_never(net.stop(1));
    net.start(1).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_cancelled_start_releases_the_store() {
    let mut net = TestQuorum::new(1);
    let start = tokio::time::timeout(Duration::ZERO, net.try_start(1)).await;
    assert!(start.is_err(), "the start should have been cancelled");
    net.start(1).await;
    net.handle(1).wait_formed().await.unwrap();
    net.stop_all().await;
}

#[tokio::test]
async fn three_voters_form_one_quorum_and_survive_the_loss_of_its_leader() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    let first = net.active().await;
    let cluster_id = net.handle(first).wait_formed().await.unwrap();
    for id in 1..=3 {
        assert_eq!(net.handle(id).wait_formed().await, Some(cluster_id.clone()));
    }
    let terms: Vec<u64> = (1..=3).filter_map(|id| net.active_term(id)).collect();
    let distinct: BTreeSet<u64> = terms.iter().copied().collect();
    assert_eq!(
        distinct.len(),
        terms.len(),
        "one active controller per term (guarantee durable-metadata)"
    );

    let lost = Instant::now();
    net.kill(first).await;
    let second = net.active().await;
    net.execute(create_topic("after", 1)).await;
    println!("controller failover took {:?}", lost.elapsed());
    assert!(lost.elapsed() < FAILOVER_LIMIT, "{:?}", lost.elapsed());
    assert_ne!(first, second);

    net.start(first).await;
    net.converge(&[1, 2, 3]).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_stopping_leader_transfers_the_leadership() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    let first = net.active().await;
    let began = Instant::now();
    net.stop(first).await;
    let stopped = began.elapsed();
    net.active().await;
    println!(
        "handed over in {:?}, stopped in {stopped:?}",
        began.elapsed()
    );
    assert!(began.elapsed() < FAILOVER_LIMIT);
    net.stop_all().await;
}

#[tokio::test]
async fn metadata_survives_killing_all_controllers() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    net.active().await;
    let cluster_id = net.handle(1).wait_formed().await.unwrap();
    let (index, _) = net.execute(create_topic("kept", 3)).await;
    for id in 1..=3 {
        net.kill(id).await;
    }
    net.start_all().await;
    let active = net.active().await;
    let handle = net.handle(active);
    assert_eq!(handle.cluster_id(), Some(cluster_id));
    assert!(handle.cluster.index() >= index);
    net.converge(&[1, 2, 3]).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_voter_with_a_blank_disk_is_replaced_and_then_votes() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    let active = net.active().await;
    net.execute(create_topic("before", 1)).await;
    let wiped = net.followers(active)[0];
    let old = net.handle(wiped).directory_id();
    net.kill(wiped).await;
    net.wipe(wiped);
    net.start(wiped).await;
    let new = net.handle(wiped).directory_id();
    assert_ne!(old, new);
    net.quorum_becomes(active, |state| {
        let voters = state.all_voters();
        state.voters.len() == 1
            && voters.len() == 3
            && voters.iter().any(|key| key.directory_id == new)
            && !voters.iter().any(|key| key.directory_id == old)
    })
    .await;
    // With another follower killed, the quorum can commit only if the replaced voter votes.
    let other = net
        .followers(active)
        .into_iter()
        .find(|id| *id != wiped)
        .unwrap();
    net.kill(other).await;
    net.execute(create_topic("with the new one", 1)).await;
    net.converge(&[active, wiped]).await;
    net.stop_all().await;
}

/// The follower must catch up even if nothing is written after the purge (guarantee
/// `durable-metadata`).
#[tokio::test]
async fn a_follower_behind_a_purged_log_converges_by_snapshot() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    let active = net.active().await;
    let behind = net.followers(active)[0];
    net.kill(behind).await;
    for number in 0..40 {
        net.execute(create_topic(&format!("topic-{number}"), 10))
            .await;
    }
    for id in [active, net.followers(active)[0]] {
        net.handle(id).quorum.snapshot_and_purge().await;
    }
    net.start(behind).await;
    net.converge(&[1, 2, 3]).await;
    until(|| net.handle(behind).metrics().snapshot_index > 0).await;
    // The follower can restart from the snapshot that it received.
    net.kill(behind).await;
    net.start(behind).await;
    net.converge(&[1, 2, 3]).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_quorum_with_slow_syncs_keeps_committing_and_fails_over() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    net.converge(&[1, 2, 3]).await;
    let leader = net.active().await;
    let period = net.handle(leader).active.borrow().clone().unwrap();
    for id in 1..=3 {
        net.handle(id)
            .quorum
            .delay_syncs(Duration::from_millis(500));
    }
    net.execute(create_topic("first", 1)).await;
    net.execute(create_topic("second", 1)).await;
    assert!(!period.ended.is_cancelled(), "the controller stepped down");
    net.kill(leader).await;
    net.execute(create_topic("third", 1)).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_is_replaced_although_it_pings() {
    const HANG: Duration = Duration::from_secs(8);
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    net.converge(&[1, 2, 3]).await;
    let leader = net.active().await;
    let quorum = net.handle(leader).quorum;
    let others = net.followers(leader);
    let is_replaced = || others.iter().any(|id| net.active_term(*id).is_some());
    tokio::select! {
        biased;
        () = quorum.stall(HANG) => panic!("the leader was not replaced"),
        _ = quorum.barrier() => panic!("the write did not wait for the disk"),
        () = until(is_replaced) => {}
    }
    net.stop_all().await;
}

#[tokio::test]
async fn the_leader_reports_which_voters_reach_each_other() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    net.converge(&[1, 2, 3]).await;
    let dead = net.followers(net.active().await)[0];
    until(|| {
        net.handle(dead)
            .links()
            .values()
            .all(|link| link.recent.is_some())
    })
    .await;
    net.kill(dead).await;
    let deadline = Instant::now() + LIMIT;
    loop {
        let mut client = net.client(net.active().await);
        let reply = client.describe_quorum(DescribeQuorumRequest::default());
        let voters = reply.await.unwrap().into_inner().voters;
        let is_right = |voter: &QuorumReplica| match &voter.links {
            None => voter.node_id == dead,
            Some(VoterLinks { links }) => {
                let down = links
                    .iter()
                    .filter(|link| link.reading.unwrap().waiting_ms >= 1_000);
                links.len() == 2 && down.map(|link| link.broker_id).eq([dead])
            }
        };
        if voters.len() == 3 && voters.iter().all(is_right) {
            break;
        }
        assert!(Instant::now() < deadline, "{voters:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    net.stop_all().await;
}

/// A leader that loses its majority must stop being the active controller (guarantee
/// `fast-failover`).
#[tokio::test]
async fn without_a_majority_nobody_is_active() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    let active = net.active().await;
    let handle = net.handle(active);
    for id in net.followers(active) {
        net.kill(id).await;
    }
    let mut watch = handle.active.clone();
    let ended = watch.wait_for(Option::is_none);
    tokio::time::timeout(LIMIT, ended).await.unwrap().unwrap();
    let metrics = handle.metrics();
    assert!(!metrics.active);
    assert_eq!(metrics.voters, 3);
    net.stop_all().await;
}

#[tokio::test]
async fn a_configured_cluster_id_is_used_and_then_checked() {
    let mut net = TestQuorum::new(1);
    net.configure(|config| config.cluster_id = Some("ours".to_owned()));
    net.start_all().await;
    assert_eq!(net.handle(1).wait_formed().await.as_deref(), Some("ours"));
    net.stop_all().await;
    net.configure(|config| config.cluster_id = Some("theirs".to_owned()));
    let error = net.try_start(1).await.err().unwrap();
    assert!(
        matches!(error, crate::StartError::OtherCluster { .. }),
        "{error}"
    );
    net.configure(|config| {
        config.cluster_id = None;
        config.node_id = BrokerId(7);
        config.voters[0].node_id = BrokerId(7);
    });
    assert!(matches!(
        net.try_start(1).await.err().unwrap(),
        crate::StartError::Store(_)
    ));
}

/// With a lease this long, only a leadership transfer can elect a successor in time.
#[tokio::test]
async fn a_leadership_transfer_does_not_wait_for_the_lease() {
    let mut net = TestQuorum::new(3);
    net.configure(|config| {
        if config.node_id != BrokerId(1) {
            config.quorum.lease = LIMIT * 10;
        }
        config.quorum.lease = config.quorum.lease.max(Duration::from_secs(2));
        config.quorum.vote_timeout = Duration::from_secs(1);
    });
    let _port = net.keep_port_open(1); // A refused connection would end the lease too.
    net.start_all().await;
    assert_eq!(net.active().await, 1);
    net.converge(&[1, 2, 3]).await;
    net.stop(1).await;
    net.active().await;
    net.stop_all().await;
}

/// Pre-vote keeps an isolated voter from raising its term (guarantee `epoch-fencing`).
#[tokio::test]
async fn a_voter_without_a_majority_does_not_raise_its_term() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    net.converge(&[1, 2, 3]).await;
    net.stop_all().await;
    net.start(2).await;
    let mut changes = net.handle(2).quorum.changes();
    let term = changes.borrow().term;
    let raised = changes.wait_for(|state| state.term > term);
    assert!(
        tokio::time::timeout(Duration::from_secs(1), raised)
            .await
            .is_err()
    );
    net.stop_all().await;
}

#[tokio::test]
async fn raft_messages_for_another_identity_are_rejected_and_a_newer_level_is_fatal() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    let directory = uuid_bytes(net.handle(1).directory_id());
    for (finalized_level, from_node_id, to_node_id, reason) in [
        (1, 1, 1, "has this controller's identity"),
        (9, 2, 3, "this is 1-"),
        (8, 2, 1, "ottla.version 8 is finalized"),
    ] {
        let empty = RaftMessage {
            finalized_level,
            from_node_id,
            to_node_id,
            from_directory_id: directory.clone(),
            to_directory_id: directory.clone(),
            ..RaftMessage::default()
        };
        let status = net.raft_client(1).append_entries(empty).await.unwrap_err();
        assert!(status.message().contains(reason), "{status}");
    }
    let failure = net.handle(1).failure().await.to_string();
    assert!(failure.contains("ottla.version 8"), "{failure}");
    net.stop_all().await;
}

#[tokio::test]
async fn a_call_stream_recovers_from_a_cancelled_call_and_from_a_restart() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    let mut stream = CallStream::default();
    let mut ping = async |net: &TestQuorum, to_node_id| {
        let mut client = net.raft_client(1);
        let request = PingRequest {
            to_node_id,
            ..PingRequest::default()
        };
        stream
            .call(request, |requests| client.pings(requests))
            .await
    };
    ping(&net, 1).await.unwrap();
    assert!(ping(&net, 1).now_or_never().is_none());
    // The response to the cancelled call must not be returned for the next call.
    assert_eq!(ping(&net, 2).await.unwrap_err().code(), Code::NotFound);

    ping(&net, 1).await.unwrap();
    net.stop(1).await;
    net.start(1).await;
    ping(&net, 1).await.unwrap();
    net.stop_all().await;
}
