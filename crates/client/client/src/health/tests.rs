//! Tests which problems make a cluster unhealthy, and when a node is safe to stop.

use super::{NodeStatus::*, *};

/// Returns a cluster of three broker-and-controller nodes, with one partition for each given ISR.
/// All partitions have `min.insync.replicas=2`.
fn cluster(isrs: &[&[i32]]) -> Health {
    let nodes = BTreeMap::from([1, 2, 3].map(|id| (BrokerId(id), Up)));
    let partitions = isrs.iter().zip(0..).map(|(isr, index)| PartitionHealth {
        partition: TopicPartition::new("t", index),
        status: PartitionStatus::of(!isr.is_empty(), 3, isr.len(), 0, 2),
        leader: isr.first().copied().map(BrokerId),
        replicas: [1, 2, 3].map(BrokerId).into(),
        elr: Vec::new(),
        isr: isr.iter().copied().map(BrokerId).collect(),
        min_isr: Some(2),
    });
    Health {
        brokers: nodes.clone(),
        controllers: nodes,
        partitions: partitions.collect(),
        ..Health::default()
    }
}

fn text(problems: Vec<Problem>) -> String {
    Vec::from_iter(problems.iter().map(ToString::to_string)).join("; ")
}

fn risks(health: &Health, node: i32) -> String {
    text(health.risks_of_stopping(BrokerId(node)))
}

#[test]
fn each_failed_node_and_partition_is_reported_once() {
    assert!(cluster(&[&[1, 2, 3]]).is_healthy());
    let mut health = cluster(&[&[1, 2, 3], &[1, 2], &[1, 3], &[1], &[]]);
    health.brokers.extend([2, 3].map(|id| (BrokerId(id), Down)));
    health
        .controllers
        .extend([2, 101].map(|id| (BrokerId(id), Unreachable)));
    assert_eq!(
        text(health.problems()),
        "brokers 2 and 3 are down; controller 101 is unreachable; 1 partition is offline; \
         1 partition is below min ISR; 2 partitions are under-replicated"
    );
}

#[test]
fn an_incomplete_check_means_unhealthy_and_unsafe_to_stop() {
    let mut health = cluster(&[&[1, 2, 3]]);
    assert_eq!(risks(&health, 1), "");
    assert!(risks(&health, 4).contains("no such node"));
    health.partitions[0].min_isr = None;
    assert!(risks(&health, 1).starts_with("could not check min.insync.replicas of t"));
    let mut health = cluster(&[]);
    health.unchecked.push("2 topics".to_owned());
    assert!(!health.is_healthy());
    assert_eq!(risks(&health, 1), "could not check 2 topics");
}

#[test]
fn stopping_a_voter_is_safe_only_if_an_up_to_date_majority_remains() {
    let mut health = cluster(&[]);
    health.brokers.insert(BrokerId(2), ShuttingDown);
    assert!(risks(&health, 1).contains("lose its majority"));
    for status in [Unreachable, Lagging, NotVoter] {
        let mut health = cluster(&[]);
        health.controllers.insert(BrokerId(3), status);
        assert!(risks(&health, 1).contains("lose its majority, with 1 of"));
        assert_eq!(risks(&health, 3), "");
        assert!(Health::has_majority(&health.controllers));
        health.controllers.insert(BrokerId(2), Unreachable);
        assert_eq!(Health::has_majority(&health.controllers), status == Lagging);
    }
}

#[test]
fn stopping_a_node_is_unsafe_if_a_partition_would_go_below_min_isr_or_offline() {
    let health = cluster(&[&[1, 2, 3], &[1, 2], &[1]]);
    assert_eq!(
        risks(&health, 1),
        "1 partition would be offline; 1 partition would be below min ISR"
    );
    assert_eq!(risks(&health, 3), "");
    let mut health = cluster(&[&[1, 2, 3]]);
    health.brokers.insert(BrokerId(3), Unreachable);
    assert_eq!(risks(&health, 1), "1 partition would be below min ISR");
}

#[test]
fn a_reassignment_is_no_problem_until_an_old_replica_falls_behind() {
    let status = |in_sync| PartitionStatus::of(true, 4, in_sync, 1, 2);
    assert_eq!(status(3), PartitionStatus::Reassigning);
    assert_eq!(status(2), PartitionStatus::UnderReplicated);
}

#[test]
fn a_failing_mirror_is_a_problem_but_no_reason_to_keep_a_node_running() {
    let mut health = cluster(&[&[1, 2, 3]]);
    health.mirror_problems.push("mirror old: down".to_owned());
    assert_eq!(text(health.problems()), "a mirror has a problem");
    assert_eq!(risks(&health, 1), "");
}

#[test]
fn an_unusable_bucket_is_a_problem_but_no_reason_to_keep_a_node_running() {
    let mut health = cluster(&[&[1, 2, 3]]);
    let problems = [1, 3].map(|id| (BrokerId(id), vec!["down".to_owned()]));
    health.bucket_problems.extend(problems);
    assert_eq!(
        text(health.problems()),
        "the bucket or the backup needs attention on brokers 1 and 3"
    );
    assert_eq!(risks(&health, 1), "");
}

fn link(kind: LinkKind, from: i32, to: i32, state: LinkState) -> Link {
    Link {
        kind,
        from: BrokerId(from),
        to: BrokerId(to),
        address: format!("n{to}:1"),
        state,
        round_trip_ms: None,
        waiting_ms: 3_000,
    }
}

fn demote(health: &mut Health, id: i32) {
    let broker = BrokerId(id);
    let kind = DegradationKind::Demoted;
    health.brokers.insert(broker, Degraded(kind));
    let evidence = "a sync of /data takes 50 ms".to_owned();
    health.degradations.push(Degradation {
        broker,
        kind,
        evidence,
    });
}

#[test]
fn a_demotion_and_a_silent_link_are_named_with_their_evidence() {
    let mut health = cluster(&[&[1, 2, 3]]);
    demote(&mut health, 3);
    health.links = [1, 2]
        .map(|from| link(LinkKind::Replication, from, 3, LinkState::Silent))
        .into();
    let problems = health.problems();
    assert!(problems.iter().all(|problem| problem.evidence().is_some()));
    assert_eq!(
        text(problems),
        "broker 3 is demoted; brokers 1 and 2 cannot reach broker 3 at n3:1"
    );
    assert_eq!(risks(&health, 3), "");
}

#[test]
fn safe_to_stop_counts_only_remaining_nodes_that_reach_each_other() {
    for (kind, risk) in [
        (
            LinkKind::Replication,
            "1 partition would be below min ISR; ",
        ),
        (LinkKind::Quorum, "the controller quorum would lose"),
    ] {
        for state in [LinkState::Silent, LinkState::Unknown] {
            let mut health = cluster(&[&[1, 2, 3]]);
            health.links.push(link(kind, 2, 3, state));
            assert!(!health.is_healthy());
            let found = risks(&health, 1);
            assert!(found.starts_with(risk), "{found}");
            assert!(found.contains(&format!("{} 3", kind.role())), "{found}");
            assert_eq!([2, 3].map(|id| risks(&health, id)), ["", ""]);
        }
    }
}

#[test]
fn a_node_that_blocks_writes_is_safe_to_stop_if_other_replicas_can_take_over() {
    let alone = |elr: &[i32]| {
        let mut health = cluster(&[&[1]]);
        health.partitions[0].elr = elr.iter().copied().map(BrokerId).collect();
        health
    };
    assert_eq!(risks(&alone(&[2]), 1), "1 partition would be below min ISR");
    for (elr, expected) in [(&[2][..], ""), (&[], "1 partition would be offline")] {
        let mut demoted = alone(elr);
        let mut cut = alone(elr);
        demote(&mut demoted, 1);
        cut.links
            .push(link(LinkKind::Replication, 2, 1, LinkState::Silent));
        assert_eq!([risks(&demoted, 1), risks(&cut, 1)], [expected; 2]);
    }
    // If broker 3 is unavailable too, the new leader could not accept writes either.
    let mut health = alone(&[2]);
    demote(&mut health, 1);
    health.brokers.insert(BrokerId(3), Unreachable);
    assert_eq!(risks(&health, 1), "1 partition would be below min ISR");
    // A slow broker is still needed if the ISR would be below min ISR without it.
    let mut health = cluster(&[&[2, 1]]);
    demote(&mut health, 1);
    assert_eq!(risks(&health, 1), "1 partition would be below min ISR");
    health
        .links
        .push(link(LinkKind::Replication, 1, 2, LinkState::Silent));
    assert_eq!(risks(&health, 1), "");
}

#[test]
fn after_an_unanswered_login_only_a_degraded_node_involved_in_it_is_safe_to_stop() {
    let mut health = cluster(&[]);
    health.unchecked_logins.insert(UncheckedLogin {
        kind: LinkKind::Replication,
        from: BrokerId(1),
        to: BrokerId(3),
        what: "a login".to_owned(),
    });
    assert_eq!(text(health.problems()), "could not check a login");
    assert_eq!(risks(&health, 2), "could not check a login");
    assert_eq!(risks(&health, 3), "could not check a login");
    let blocked = Degraded(DegradationKind::Blocked);
    health.brokers.insert(BrokerId(3), blocked);
    assert_eq!(risks(&health, 3), "");
    health.brokers.insert(BrokerId(3), Down);
    assert_eq!(text(health.problems()), "broker 3 is down");
}

#[test]
fn a_hold_of_retention_fails_health_with_the_release_and_the_free_space_but_lets_nodes_stop() {
    let mut health = cluster(&[&[1, 2, 3]]);
    health.retention_hold = Some(RetentionHold {
        reason: "the cluster is a clone".to_owned(),
        free_bytes: [(BrokerId(1), 5 << 20), (BrokerId(2), 1 << 30)].into(),
    });
    assert!(text(health.problems()).contains("ottla.restore.retention.hold=false"));
    let evidence = health.problems()[0].evidence().unwrap();
    assert!(evidence.ends_with("5 MiB on broker 1, 1024 MiB on broker 2"));
    assert_eq!(risks(&health, 1), "");
}
