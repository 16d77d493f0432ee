//! Tests of committing, fetching and expiring offsets.

use ottla_ledger::Tenant;
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, ProducerId, TopicId};

use super::world::*;
use crate::{
    CommitPartition, CommitRequest, FetchOffsetsRequest, GenerationId, GroupChange, GroupError,
    OffsetsRecord, Topics, Truncation,
};

fn fails(world: &mut World, request: &CommitRequest) -> GroupError {
    let token = world.commit(request);
    world.committed(token).unwrap_err()
}

#[test]
fn an_offset_is_acknowledged_and_visible_only_once_committed() {
    let mut world = World::new();
    world.auto_commit = false;
    let token = world.commit(&commit_request(None, "t", 7));
    assert!(
        !world.replies.contains_key(&token),
        "the offset is not committed yet"
    );
    assert_eq!(world.offset("t"), None);
    world.finish_append(AppendOutcome::Committed);
    world.settle();
    assert!(world.committed(token).is_ok());
    assert_eq!(world.offset("t"), Some(7));
    let rejected = world.commit(&commit_request(None, "t", 8));
    world.finish_append(AppendOutcome::Rejected);
    world.settle();
    assert_eq!(
        world.committed(rejected),
        Err(GroupError::CoordinatorNotAvailable)
    );
    assert_eq!(world.offset("t"), Some(7));
    world.fail_over();
    assert_eq!(world.offset("t"), Some(7), "after the failover");
}

#[test]
fn a_commit_below_an_offset_still_being_written_is_reported_as_a_rewind() {
    let mut world = World::new();
    let joined = world.stable(&["a"]);
    world.coordinator.set_caller(Some(Tenant::named("alice")));
    world.coordinator.take_notices();
    world.auto_commit = false;
    for offset in [200, 150] {
        world.commit(&commit_request(Some(&joined[0]), "t", offset));
    }
    while !world.appends.is_empty() {
        world.finish_append(AppendOutcome::Committed);
    }
    let notices = world.coordinator.take_notices();
    let changes = Vec::from_iter(notices.into_iter().map(|notice| notice.change));
    assert_eq!(changes, [GroupChange::OffsetsRewound(1)]);
}

#[test]
fn commits_are_validated_against_member_and_generation() {
    let mut world = World::new();
    let stranger = CommitRequest {
        generation: Some(GenerationId(1)),
        member_id: Some("m".to_owned()),
        ..commit_request(None, "t", 1)
    };
    assert_eq!(fails(&mut world, &stranger), GroupError::GroupIdNotFound);
    let joined = world.stable(&["a", "b"]);
    assert_eq!(fails(&mut world, &stranger), GroupError::UnknownMemberId);
    assert_eq!(
        fails(&mut world, &commit_request(None, "t", 1)),
        GroupError::UnknownMemberId
    );
    let mut old = commit_request(Some(&joined[0]), "t", 1);
    old.generation = Some(GenerationId(0));
    assert_eq!(fails(&mut world, &old), GroupError::IllegalGeneration);
    old.generation = None;
    assert_eq!(fails(&mut world, &old), GroupError::IllegalGeneration);
    let token = world.commit(&commit_request(Some(&joined[0]), "t", 3));
    assert!(world.committed(token).is_ok());
    assert_eq!(world.offset("t"), Some(3));
    // Members may still commit offsets during `PreparingRebalance`.
    let (_, c) = world.new_member("c");
    let token = world.commit(&commit_request(Some(&joined[0]), "t", 4));
    assert!(world.committed(token).is_ok());
    let a = world.rejoin(&joined[0].member_id);
    let b = world.rejoin(&joined[1].member_id);
    let joined: Vec<_> = [a, b, c].map(|token| world.joined(token).unwrap()).into();
    let early = commit_request(Some(&joined[0]), "t", 5);
    assert_eq!(fails(&mut world, &early), GroupError::RebalanceInProgress);
    world.sync_all(&joined);
    let token = world.commit(&early);
    assert!(world.committed(token).is_ok());
}

#[test]
fn each_partition_of_a_commit_has_its_own_result() {
    let mut world = World::new();
    let mut request = commit_request(None, "t", 1);
    let partition = |partition, metadata: String| CommitPartition {
        partition: PartitionIndex(partition),
        offset: 9,
        leader_epoch: None,
        metadata,
    };
    request.topics[0]
        .partitions
        .push(partition(1, "x".repeat(5_000)));
    request.topics[0]
        .partitions
        .push(partition(99, String::new()));
    let token = world.commit(&request);
    let response = world.committed(token).unwrap();
    let results: Vec<_> = response[0]
        .partitions
        .iter()
        .map(|(_, result)| result.clone())
        .collect();
    assert_eq!(
        results,
        [
            Ok(()),
            Err(GroupError::OffsetMetadataTooLarge),
            Err(GroupError::UnknownTopicOrPartition)
        ]
    );
    assert_eq!(world.log.len(), 1);
}

#[test]
fn offset_fetch_without_topics_returns_all_offsets_and_none_for_an_unknown_group() {
    let mut world = World::new();
    world.commit(&commit_request(None, "t", 1));
    world.commit(&commit_request(None, "u", 2));
    let mut request = FetchOffsetsRequest {
        group_id: GROUP.to_owned(),
        member: None,
        topics: None,
        require_stable: true,
    };
    let all = world.coordinator.fetch_offsets(&request, &world.topics);
    let names: Vec<_> = all.iter().map(|topic| topic.name.as_str()).collect();
    assert_eq!(names, ["t", "u"]);
    request.group_id = "other".to_owned();
    assert!(
        world
            .coordinator
            .fetch_offsets(&request, &world.topics)
            .is_empty()
    );
}

#[test]
fn a_recreated_topic_does_not_inherit_offsets() {
    let mut world = World::new();
    world.commit(&commit_request(None, "t", 1));
    world.commit(&commit_request(None, "u", 2));
    world.topics.create("t");
    assert_eq!(world.offset("t"), None, "the topic has a new id");
    let coordinator = &mut world.coordinator;
    let topics = &world.topics;
    coordinator.on_topics_changed(topics);
    world.settle();
    assert!(
        !world
            .coordinator
            .committed()
            .group(GROUP)
            .unwrap()
            .offsets
            .contains_key("t")
    );
    assert_eq!(world.offset("u"), Some(2));
}

#[test]
fn topic_deletion_keeps_the_offsets_of_a_recreated_topic() {
    let mut world = World::new();
    world.commit(&commit_request(None, "t", 1));
    world.topics.create("t");
    world.auto_commit = false;
    world.commit(&commit_request(None, "t", 2));
    // Some other topic is deleted before the new offset is committed.
    let coordinator = &mut world.coordinator;
    let topics = &world.topics;
    coordinator.on_topics_changed(topics);
    world.auto_commit = true;
    world.settle();
    assert_eq!(world.offset("t"), Some(2));
}

#[test]
fn the_place_of_a_replay_does_not_expire() {
    let mut world = World::new();
    let place = format!("{}t-1", ottla_types::REPLAY_GROUP_PREFIX);
    for group_id in [&place, GROUP] {
        let mut request = commit_request(None, "t", 1);
        request.group_id = group_id.to_owned();
        world.commit(&request);
    }
    world.advance(2 * world.rules.offsets_retention_ms);
    world.coordinator.expire(world.now, &world.topics);
    world.settle();
    assert!(world.coordinator.committed().group(GROUP).is_none());
    assert!(world.coordinator.committed().group(&place).is_some());
}

#[test]
fn offsets_expire_when_the_group_was_empty_for_the_retention() {
    let mut world = World::new();
    let retention = world.rules.offsets_retention_ms;
    let joined = world.stable(&["a"]);
    world.commit(&commit_request(Some(&joined[0]), "t", 1));
    world.commit(&commit_request(Some(&joined[0]), "u", 1));
    for _ in 0..(retention / (SESSION_MS - 1) + 1) {
        world.advance(SESSION_MS - 1);
        assert_eq!(world.heartbeat(&joined[0]), Ok(()));
    }
    world.coordinator.expire(world.now, &world.topics);
    world.settle();
    assert_eq!(world.offset("t"), Some(1), "the topic is subscribed");
    assert_eq!(world.offset("u"), None, "the topic is not subscribed");
    world.advance(SESSION_MS + REBALANCE_MS);
    // A wall-clock jump does not expire offsets (guarantee `no-early-expiry`).
    world.now.wall.0 += i64::try_from(2 * retention).unwrap();
    world.coordinator.expire(world.now, &world.topics);
    world.settle();
    assert_eq!(world.offset("t"), Some(1));
    world.advance(retention);
    world.coordinator.expire(world.now, &world.topics);
    world.settle();
    assert_eq!(world.offset("t"), None);
    assert!(
        world.coordinator.committed().group(GROUP).is_none(),
        "the group expired with its offsets"
    );
    assert!(world.coordinator.live_group(GROUP).is_none());
}

#[test]
fn a_per_commit_retention_overrides_the_default() {
    let mut world = World::new();
    let mut request = commit_request(None, "t", 1);
    request.retention_ms = Some(1_000);
    world.commit(&request);
    world.commit(&commit_request(None, "u", 1));
    world.advance(1_000);
    world.coordinator.expire(world.now, &world.topics);
    world.settle();
    assert_eq!((world.offset("t"), world.offset("u")), (None, Some(1)));
}

#[test]
fn transactional_offsets_take_effect_at_the_commit_marker() {
    let mut world = World::new();
    world.commit(&commit_request(None, "t", 1));
    let stored = world.log[0].clone();
    let OffsetsRecord::Offset {
        value: Some(mut value),
        group_id,
        topic,
        partition,
    } = stored
    else {
        panic!("{stored:?}")
    };
    value.offset = 50;
    let record = OffsetsRecord::Offset {
        value: Some(value),
        group_id,
        topic,
        partition,
    };
    let fetch = |world: &World| {
        let request = FetchOffsetsRequest {
            group_id: GROUP.to_owned(),
            member: None,
            topics: None,
            require_stable: true,
        };
        world.coordinator.fetch_offsets(&request, &world.topics)[0].partitions[0].clone()
    };
    world
        .coordinator
        .apply_transactional(world.now, ProducerId(1), record.clone());
    assert!(fetch(&world).unstable, "the transaction is still open");
    world
        .coordinator
        .end_transaction(world.now, ProducerId(1), false);
    assert_eq!(
        (fetch(&world).unstable, world.offset("t")),
        (false, Some(1))
    );
    world
        .coordinator
        .apply_transactional(world.now, ProducerId(1), record);
    world
        .coordinator
        .end_transaction(world.now, ProducerId(1), true);
    assert_eq!(world.offset("t"), Some(50));
}

/// The topics of a clone, whose logs were cut in leader epoch 9.
struct CloneTopics(TestTopics, Truncation);

impl Topics for CloneTopics {
    fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.0.topic_id(name)
    }

    fn partition_count(&self, name: &str) -> i32 {
        self.0.partition_count(name)
    }

    fn topic_name(&self, topic_id: TopicId) -> Option<&str> {
        self.0.topic_name(topic_id)
    }

    fn clone_epoch(&self, _: PartitionId) -> LeaderEpoch {
        LeaderEpoch::saturating(10)
    }

    fn cloned_since(&self, id: PartitionId, since: LeaderEpoch) -> Truncation {
        if since < self.clone_epoch(id) {
            self.1
        } else {
            Truncation::None
        }
    }
}

#[test]
fn a_clone_lowers_only_the_originals_offsets_and_only_once_it_knows_the_end_of_the_log() {
    let mut world = World::new();
    world.commit(&commit_request(None, "t", 30));
    let resumed = |world: &World, truncation| -> Result<i64, GroupError> {
        let request = FetchOffsetsRequest {
            group_id: GROUP.to_owned(),
            member: None,
            topics: None,
            require_stable: false,
        };
        let topics = CloneTopics(world.topics.clone(), truncation);
        let fetched = world.coordinator.resume_offsets(&request, &topics)?;
        Ok(fetched[0].partitions[0].committed.as_ref().unwrap().offset)
    };
    let at = |end| Truncation::At(Offset::saturating(end));
    let loading = Err(GroupError::CoordinatorLoadInProgress);
    assert_eq!(resumed(&world, Truncation::Unknown), loading);
    assert_eq!(resumed(&world, at(20)), Ok(20));
    assert_eq!(resumed(&world, at(40)), Ok(30));

    let topics = CloneTopics(world.topics.clone(), at(20));
    let request = commit_request(None, "t", 30);
    let token = world.token();
    let kind = crate::CommitKind::Plain;
    world
        .coordinator
        .commit_offsets(world.now, &request, kind, &topics, token);
    world.settle();
    world.fail_over();
    assert_eq!(resumed(&world, at(20)), Ok(30));
}
