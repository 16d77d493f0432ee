//! Tests of when a controller becomes a candidate, and which pre-votes it grants.

use std::time::Duration;

use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::Instant;

use ottla_rpc::{convert::uuid_bytes, raft::RaftMessage};
use ottla_types::BrokerId;

use super::freshness::Report;
use super::message::decode_body;
use super::types::{TypeConfig, Vote};
use crate::cluster_tests::harness::{LIMIT, TestQuorum};

/// Returns a quorum that node 1 leads. The other nodes have a lease of `lease`.
async fn led_by_1(lease: Duration) -> TestQuorum {
    let mut net = TestQuorum::new(3);
    net.configure(|config| {
        config.quorum.vote_timeout = Duration::from_secs(1);
        config.quorum.lease = match config.node_id {
            BrokerId(1) => Duration::from_secs(2),
            _ => lease,
        };
    });
    net.start_all().await;
    assert_eq!(net.active().await, 1);
    net.converge(&[1, 2, 3]).await;
    net
}

/// Returns a quorum of which only node 2 runs, after a restart.
async fn only_2(lease: Duration) -> TestQuorum {
    let mut net = led_by_1(LIMIT * 10).await;
    net.stop_all().await;
    net.configure(|config| {
        config.quorum.vote_timeout = lease / 2;
        config.quorum.lease = lease;
    });
    net.start(2).await;
    net
}

/// Returns a request to node 2 for its vote in `term`, from a candidate with the same log.
fn request(net: &TestQuorum, candidate: i32, term: u64) -> RaftMessage {
    let me = net.handle(2).quorum.me();
    let state = net.handle(2).quorum.state();
    let mut voters = state.all_voters().into_iter();
    let from = voters.find(|key| key.node_id.get() == candidate).unwrap();
    let request = VoteRequest::new(Vote::new(term, from), state.last_log);
    let request = super::message::VoteMessage::from(&request);
    RaftMessage {
        from_node_id: candidate,
        from_directory_id: uuid_bytes(from.directory_id),
        to_node_id: 2,
        to_directory_id: uuid_bytes(me.directory_id),
        finalized_level: 1,
        body: ottla_metadata::codec::encode(&(Report::default(), request)).into(),
        ..RaftMessage::default()
    }
}

fn is_granted(response: &RaftMessage) -> bool {
    let (_, response): (Report, VoteResponse<TypeConfig>) = decode_body(&response.body).unwrap();
    response.vote_granted
}

/// Returns whether node 2 grants a pre-vote, or `None` while it abstains.
async fn pre_vote(net: &TestQuorum, candidate: i32) -> Option<bool> {
    let request = request(net, candidate, 1_000);
    let response = net.raft_client(2).pre_vote(request).await.ok()?;
    Some(is_granted(response.get_ref()))
}

async fn pre_vote_becomes(net: &TestQuorum, candidate: i32, granted: bool) {
    let deadline = Instant::now() + LIMIT;
    while pre_vote(net, candidate).await != Some(granted) {
        assert!(Instant::now() < deadline, "granted is never {granted}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_dead_leaders_lease_is_not_waited_for() {
    let mut net = led_by_1(LIMIT * 10).await;
    net.kill(1).await;
    net.active().await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_late_message_from_a_dead_leader_does_not_renew_its_lease() {
    let mut net = led_by_1(LIMIT * 10).await;
    let leader = net.handle(1).quorum.me();
    let contact = net.handle(2).contact;
    net.kill(3).await;
    net.kill(1).await;
    pre_vote_becomes(&net, 3, true).await;
    // Renew the lease, as the end of an append would that was still being synced when the leader
    // died.
    contact.renew(leader);
    pre_vote_becomes(&net, 3, true).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_leader_that_was_wrongly_found_dead_regains_its_lease() {
    let mut net = led_by_1(LIMIT * 10).await;
    let leader = net.handle(1).quorum.me();
    net.handle(2).quorum.end_lease(leader).await;
    assert_eq!(pre_vote(&net, 3).await, Some(false));
    net.stop_all().await;
}

#[tokio::test]
async fn a_voter_rejects_other_candidates_while_the_candidate_it_voted_for_takes_over() {
    let mut net = only_2(Duration::from_secs(3)).await;
    pre_vote_becomes(&net, 3, true).await;
    let vote = net.raft_client(2).vote(request(&net, 1, 100)).await;
    assert!(is_granted(vote.unwrap().get_ref()));
    assert_eq!(pre_vote(&net, 3).await, Some(false));
    assert_eq!(pre_vote(&net, 1).await, Some(true));
    net.stop_all().await;
}

#[tokio::test]
async fn a_candidate_rejects_other_candidates_after_each_election_that_it_starts() {
    let mut net = only_2(Duration::from_secs(1)).await;
    for _ in 0..2 {
        pre_vote_becomes(&net, 3, true).await;
        let quorum = net.handle(2).quorum;
        quorum.raft.trigger().elect(false).await.unwrap();
        pre_vote_becomes(&net, 3, false).await;
    }
    net.stop_all().await;
}
