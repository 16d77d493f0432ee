//! Voters that restart from an older copy of their store (guarantee `durable-metadata`).

use std::time::Duration;

use super::harness::{LIMIT, TestQuorum, create_topic, until};

/// A wait that is long enough for several raft elections.
const ELECTIONS: Duration = Duration::from_millis(1_500);

/// Starts a quorum of three. Returns it with its node ids, the active controller first.
async fn quorum() -> (TestQuorum, [i32; 3]) {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    for id in 1..=3 {
        net.generation_exceeds(id, 0).await;
    }
    let active = net.active().await;
    let followers = net.followers(active);
    (net, [active, followers[0], followers[1]])
}

/// Copies a voter's store while it is stopped, and waits until the others know of its restart.
async fn back_up(net: &mut TestQuorum, id: i32) {
    let generation = net.generation_exceeds(id, 0).await;
    net.kill(id).await;
    net.back_up(id);
    net.start(id).await;
    net.generation_exceeds(id, generation).await;
}

/// Commits more entries than an election writes; returns the last index.
async fn commit(net: &TestQuorum) -> u64 {
    let mut index = 0;
    for _ in 0..20 {
        index = net.execute(create_topic("later", 1)).await.0;
    }
    index
}

async fn assert_kept(net: &TestQuorum, index: u64) {
    assert!(net.execute(create_topic("last", 1)).await.0 > index);
    net.converge(&[1, 2, 3]).await;
    until(|| (1..=3).all(|id| !net.handle(id).metrics().stale_store)).await;
    for id in 1..=3 {
        assert_eq!(net.handle(id).quorum.state().failure, None);
    }
}

#[tokio::test]
async fn restored_voters_catch_up_from_an_intact_one() {
    for places in [&[0][..], &[1], &[1, 2]] {
        let (mut net, members) = quorum().await;
        let restored: Vec<i32> = places.iter().map(|place| members[*place]).collect();
        for id in &restored {
            back_up(&mut net, *id).await;
        }
        let index = commit(&net).await;
        net.converge(&members).await;
        net.stop_all().await;
        for id in &restored {
            net.restore(*id);
        }
        net.start_all().await;
        assert_kept(&net, index).await;
        net.stop_all().await;
    }
}

#[tokio::test]
async fn a_restored_voter_and_a_lagging_voter_elect_no_leader_without_the_third() {
    let (mut net, [complete, restored, lagging]) = quorum().await;
    back_up(&mut net, restored).await;
    net.kill(lagging).await;
    let index = commit(&net).await;
    net.stop_all().await;
    net.restore(restored);
    net.start(restored).await;
    net.start(lagging).await;
    let elected = tokio::time::timeout(ELECTIONS, net.active()).await;
    assert!(elected.is_err(), "a majority without the committed entries");
    until(|| net.handle(restored).metrics().stale_store).await;
    assert!(!net.handle(lagging).metrics().stale_store);
    net.start(complete).await;
    assert_kept(&net, index).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_voter_stops_instead_of_following_a_leader_that_contradicts_its_committed_log() {
    let (mut net, [complete, restored, lagging]) = quorum().await;
    back_up(&mut net, restored).await;
    net.kill(lagging).await;
    let index = commit(&net).await;
    let state = net.handle(complete).quorum.state();
    until(|| net.handle(complete).cluster.index() >= index).await;
    net.stop_all().await;
    net.restore(restored);
    let mut voters = Vec::new();
    net.configure(|config| {
        voters.clone_from(&config.voters);
        if config.node_id.get() != complete {
            config
                .voters
                .retain(|voter| voter.node_id.get() != complete);
        }
    });
    // Restart until the new quorum has the higher term: on a log conflict, the lower-term node
    // stops.
    loop {
        net.start(restored).await;
        net.start(lagging).await;
        if net.active_term(net.active().await) > Some(state.term) {
            break;
        }
        net.stop_all().await;
    }
    net.start(complete).await;
    let handle = net.handle(complete);
    let failure = tokio::time::timeout(LIMIT, handle.failure()).await.unwrap();
    let failure = failure.to_string();
    assert!(
        failure.contains("contradicts metadata committed here"),
        "{failure}"
    );

    // The operator keeps the complete voter's log and resets the other two.
    net.stop_all().await;
    net.configure(|config| config.voters.clone_from(&voters));
    net.restore(restored);
    net.wipe(lagging);
    net.start_all().await;
    assert_kept(&net, index).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_restarted_leader_never_resumes_its_term() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    let before = net.active_term(net.active().await);
    net.kill(1).await;
    net.start(1).await;
    assert!(net.active_term(net.active().await) > before);
    net.stop_all().await;
}
