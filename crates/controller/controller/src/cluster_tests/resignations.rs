//! Tests of an active controller that gives up its role while it keeps running (guarantee
//! `majority-stays-writable`).

use std::time::Duration;

use super::harness::{LIMIT, TestQuorum, create_topic, until};
use crate::QuorumTiming;

#[tokio::test]
async fn a_leader_with_a_slow_disk_transfers_the_leadership() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    net.converge(&[1, 2, 3]).await;
    let leader = net.active().await;
    let quorum = net.handle(leader).quorum;
    let others = net.followers(leader);
    quorum.delay_syncs(Duration::from_secs(1));
    until(|| others.iter().any(|id| net.active_term(*id).is_some())).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_leader_whose_successor_never_becomes_a_candidate_ends_its_term_itself() {
    let mut net = TestQuorum::new(3);
    net.configure(|config| {
        if config.node_id.get() != 1 {
            config.quorum.lease = LIMIT * 10;
        }
    });
    net.start_all().await;
    assert_eq!(net.active().await, 1);
    net.converge(&[1, 2, 3]).await;
    let dead = net.handle(3).quorum.me();
    let term = net.active_term(1);
    net.kill(3).await;
    net.handle(1).quorum.resign(dead);
    // The other voter's lease is too long for it to become a candidate, so only the leader can end
    // the term.
    net.quorum_becomes(1, |state| Some(state.term) > term).await;
    net.configure(|config| config.quorum = QuorumTiming::default());
    net.start(3).await;
    net.execute(create_topic("after", 1)).await;
    net.stop_all().await;
}
