//! The judgement of health, and the rule for stopping a node.

use super::{NodeStatus::*, *};

/// Three combined nodes, and a partition with `min.insync.replicas=2` for each ISR.
fn cluster(isrs: &[&[i32]]) -> Health {
    let nodes = BTreeMap::from([1, 2, 3].map(|id| (BrokerId(id), Up)));
    let partitions = isrs.iter().zip(0..).map(|(isr, index)| PartitionHealth {
        partition: TopicPartition::new("t", index),
        status: PartitionStatus::of(!isr.is_empty(), 3, isr.len(), 0, 2),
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
fn each_failed_part_is_named_once() {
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
fn p55_what_was_not_checked_is_neither_healthy_nor_safe() {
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
fn only_voters_that_are_up_to_date_keep_the_majority() {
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
fn a_node_is_needed_by_partitions_at_min_isr_and_as_the_last_replica() {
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
        "brokers 1 and 3 cannot use the bucket"
    );
    assert_eq!(risks(&health, 1), "");
}
