//! Tests of offsets that are committed in transactions (guarantee `atomic-transactions`).

use ottla_types::{PartitionIndex, ProducerId};

use super::world::*;
use crate::{CommitKind, CommitRequest, GenerationId, GroupError, JoinRequest, Reply};

/// Sends a TxnOffsetCommit request and replicates its records.
fn send(world: &mut World, producer: i64, request: &CommitRequest) -> Result<(), GroupError> {
    let token = world.token();
    let now = world.now;
    let kind = CommitKind::Transactional;
    world
        .coordinator
        .commit_offsets(now, request, kind, &world.topics, token);
    world.auto_commit = false;
    world.settle();
    if let Some((write, records)) = world.appends.pop_front() {
        for record in records {
            world
                .coordinator
                .apply_transactional(now, ProducerId(producer), record);
        }
        world.coordinator.on_persisted(now, write, Ok(()));
    }
    world.auto_commit = true;
    world.settle();
    world.committed(token).map(drop)
}

fn stage(world: &mut World, producer: i64, offset: i64) {
    send(world, producer, &commit_request(None, "t", offset)).unwrap();
}

fn end(world: &mut World, producer: i64, commit: bool) {
    world
        .coordinator
        .end_transaction(world.now, ProducerId(producer), commit);
}

fn is_unstable(world: &World) -> bool {
    world
        .coordinator
        .committed()
        .is_unstable(GROUP, "t", PartitionIndex(0))
}

#[test]
fn offsets_of_a_deleted_topic_are_removed_while_the_group_has_an_open_transaction() {
    let mut world = World::new();
    world.commit(&commit_request(None, "u", 5));
    stage(&mut world, 1, 10);
    world.topics.create("u");
    world.coordinator.on_topics_changed(&world.topics);
    world.settle();
    end(&mut world, 1, true);
    let stored = world.coordinator.committed().group(GROUP).unwrap();
    assert_eq!(Vec::from_iter(stored.offsets.keys()), ["t"]);
}

#[test]
fn pending_offsets_of_a_deleted_topic_are_removed_unless_the_recreated_topic_has_one() {
    for newer in [None, Some(20)] {
        let mut world = World::new();
        stage(&mut world, 1, 10);
        world.topics.create("t");
        newer.inspect(|offset| stage(&mut world, 2, *offset));
        world.coordinator.on_topics_changed(&world.topics);
        world.settle();
        assert_eq!(is_unstable(&world), newer.is_some());
        end(&mut world, 1, true);
        end(&mut world, 2, true);
        assert_eq!(world.offset("t"), newer);
    }
}

#[test]
fn a_later_plain_commit_wins_over_a_pending_offset() {
    let mut world = World::new();
    stage(&mut world, 1, 10);
    world.commit(&commit_request(None, "t", 5));
    assert!(is_unstable(&world));
    end(&mut world, 1, true);
    assert_eq!((world.offset("t"), is_unstable(&world)), (Some(5), false));
}

#[test]
fn the_order_of_records_decides_between_transactions_not_the_order_of_markers() {
    for (second_commits, expected) in [(true, 20), (false, 10)] {
        for order in [[1, 2], [2, 1]] {
            let mut world = World::new();
            stage(&mut world, 2, 5);
            stage(&mut world, 1, 10);
            stage(&mut world, 2, 20);
            for producer in order {
                assert!(is_unstable(&world));
                end(&mut world, producer, producer == 1 || second_commits);
            }
            assert_eq!(
                (world.offset("t"), is_unstable(&world)),
                (Some(expected), false)
            );
        }
    }
}

#[test]
fn deleting_a_group_or_an_offset_cancels_pending_offsets() {
    for whole_group in [true, false] {
        let mut world = World::new();
        stage(&mut world, 1, 10);
        world.coordinator.deactivate();
        world.coordinator.activate(world.now);
        let token = world.token();
        if whole_group {
            world.coordinator.delete_group(world.now, GROUP, token);
        } else {
            let wanted = [("t".to_owned(), vec![PartitionIndex(0)])];
            world
                .coordinator
                .delete_offsets(GROUP, &wanted, &world.topics, token);
        }
        world.settle();
        assert!(matches!(
            world.replies[&token],
            Reply::DeleteGroup(Ok(())) | Reply::DeleteOffsets(Ok(_))
        ));
        assert!(!is_unstable(&world));
        end(&mut world, 1, true);
        assert_eq!(world.offset("t"), None);
    }
}

#[test]
fn expiry_keeps_a_group_with_pending_offsets() {
    for has_older_offset in [true, false] {
        let mut world = World::new();
        if has_older_offset {
            world.commit(&commit_request(None, "t", 1));
        }
        stage(&mut world, 1, 10);
        world.advance(world.rules.offsets_retention_ms);
        world.coordinator.expire(world.now, &world.topics);
        world.settle();
        end(&mut world, 1, true);
        assert_eq!(world.offset("t"), Some(10));
        assert!(world.coordinator.describe(GROUP).is_ok());
    }
}

#[test]
fn a_transactional_commit_is_checked_against_the_members_only_if_it_names_one() {
    let mut world = World::new();
    let instance = Some("i".to_owned());
    let token = world.join(&JoinRequest {
        group_instance_id: instance.clone(),
        ..join_request("a")
    });
    world.advance(2 * DELAY_MS);
    let valid = commit_request(Some(&world.joined(token).unwrap()), "t", 1);
    let stale = CommitRequest {
        generation: Some(GenerationId(0)),
        ..valid.clone()
    };
    assert_eq!(
        send(&mut world, 1, &stale),
        Err(GroupError::IllegalGeneration)
    );
    let mut stranger = CommitRequest {
        member_id: Some("b".to_owned()),
        ..valid.clone()
    };
    assert_eq!(
        send(&mut world, 1, &stranger),
        Err(GroupError::UnknownMemberId)
    );
    stranger.group_instance_id = instance;
    assert_eq!(
        send(&mut world, 1, &stranger),
        Err(GroupError::FencedInstanceId)
    );
    assert!(!is_unstable(&world));
    // The group still waits for its assignment, which would reject a plain commit.
    assert_eq!(send(&mut world, 1, &valid), Ok(()));
    stage(&mut world, 2, 2);
}
