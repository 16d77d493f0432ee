//! Adding and removing voters while the quorum runs (guarantee `durable-metadata`).

use ottla_metadata::{Command, CommandError, Outcome, QuorumCommand};
use ottla_types::BrokerId;

use super::harness::{TestQuorum, create_topic};

async fn remove(net: &TestQuorum, id: i32) -> Outcome {
    let command = QuorumCommand::RemoveVoter {
        node_id: BrokerId(id),
        directory_id: None,
    };
    net.execute(Command::Quorum(command)).await.1
}

async fn add(net: &TestQuorum, id: i32) -> Outcome {
    let mut voters = net.config(id).voters.into_iter();
    let command = QuorumCommand::AddVoter {
        node_id: BrokerId(id),
        directory_id: None,
        address: voters
            .find(|voter| voter.node_id.get() == id)
            .unwrap()
            .address(),
    };
    net.execute(Command::Quorum(command)).await.1
}

#[tokio::test]
async fn requests_shrink_the_quorum_to_one_and_grow_it_again() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    let leader = net.active().await;
    let [second, last] = net.followers(leader)[..] else {
        unreachable!()
    };
    assert_eq!(remove(&net, leader).await, Outcome::Done);
    assert_eq!(remove(&net, second).await, Outcome::Done);
    net.voters_become(last, &[last]).await;
    assert!(matches!(
        remove(&net, last).await,
        Outcome::Refused(CommandError::VoterNotFound(_))
    ));
    net.stop_all().await;
    net.start(last).await;
    net.execute(create_topic("alone", 1)).await;
    assert!(matches!(
        add(&net, second).await,
        Outcome::Refused(CommandError::VoterUnreachable(_))
    ));
    net.start(leader).await;
    net.start(second).await;
    assert_eq!(add(&net, second).await, Outcome::Done);
    // The former leader is configured and has caught up, but stays out.
    net.converge(&[1, 2, 3]).await;
    net.voters_become(last, &[second, last]).await;
    let duplicate = CommandError::DuplicateVoter(BrokerId(second));
    assert_eq!(add(&net, second).await, Outcome::Refused(duplicate));
    net.stop_all().await;
}

#[tokio::test]
async fn a_removal_is_refused_right_after_another_voter_died() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    let leader = net.active().await;
    net.converge(&[1, 2, 3]).await;
    let [dead, alive] = net.followers(leader)[..] else {
        unreachable!()
    };
    net.kill(dead).await;
    assert!(matches!(
        remove(&net, alive).await,
        Outcome::Refused(CommandError::InvalidRequest(_))
    ));
    assert_eq!(remove(&net, dead).await, Outcome::Done);
    net.voters_become(leader, &[leader, alive]).await;
    net.stop_all().await;
}

#[tokio::test]
async fn a_voter_added_by_request_need_not_be_in_the_other_nodes_configured_voters() {
    let mut net = TestQuorum::new(3);
    net.configure(|config| {
        let own = config.node_id;
        config
            .voters
            .retain(|voter| voter.node_id.get() == 1 || voter.node_id == own);
    });
    net.start_all().await;
    for id in [2, 3] {
        assert_eq!(add(&net, id).await, Outcome::Done);
    }
    net.voters_become(1, &[1, 2, 3]).await;
    net.kill(1).await;
    net.execute(create_topic("without the first", 1)).await;
    net.stop_all().await;
}

#[tokio::test]
async fn half_of_the_running_voters_leave_once_the_others_stop_listing_them() {
    for size in [2, 6] {
        let mut net = TestQuorum::new(size);
        net.start_all().await;
        net.converge(&Vec::from_iter(1..=size)).await;
        let kept = Vec::from_iter(1..=size / 2);
        net.configure(|config| {
            if kept.contains(&config.node_id.get()) {
                config.voters.truncate(kept.len());
            }
        });
        for id in &kept {
            net.stop(*id).await;
            net.start(*id).await;
        }
        net.voters_become(1, &kept).await;
        for id in size / 2 + 1..=size {
            net.kill(id).await;
        }
        net.execute(create_topic("smaller", 1)).await;
        net.stop_all().await;
    }
}
