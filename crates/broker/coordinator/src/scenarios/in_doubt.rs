//! Tests of offset commits that report a failure but are committed later.

use super::world::*;
use crate::{ClassicState, GroupError, OffsetsRecord, Reply};

/// Fails an offset commit and returns its record, so that the test can apply it later.
fn fail_commit(world: &mut World, topic: &str, offset: i64) -> OffsetsRecord {
    world.auto_commit = false;
    let reply = world.commit(&commit_request(None, topic, offset));
    let (token, mut records) = world.appends.pop_front().unwrap();
    let error = GroupError::CoordinatorNotAvailable;
    let coordinator = &mut world.coordinator;
    let now = world.now;
    coordinator.on_persisted(now, token, Err(error.clone()));
    world.settle();
    assert_eq!(world.committed(reply), Err(error));
    records.remove(0)
}

fn delete(world: &mut World) -> Reply {
    let token = world.token();
    world.coordinator.delete_group(world.now, GROUP, token);
    world.auto_commit = true;
    world.settle();
    world.replies[&token].clone()
}

#[test]
fn a_group_whose_failed_first_offset_commit_is_stored_late_can_be_described_and_deleted() {
    let mut world = World::new();
    let late = fail_commit(&mut world, "t", 1);
    assert!(world.coordinator.describe(GROUP).is_err());
    world.coordinator.apply(world.now, late);
    assert_eq!(world.offset("t"), Some(1));
    let described = world.coordinator.describe(GROUP).unwrap();
    assert_eq!(described.state, ClassicState::Empty);
    assert_eq!(delete(&mut world), Reply::DeleteGroup(Ok(())));
    assert_eq!(world.offset("t"), None);
}

#[test]
fn a_failed_offset_commit_that_is_stored_late_does_not_revive_a_deleted_group() {
    let mut world = World::new();
    world.commit(&commit_request(None, "t", 1));
    let late = fail_commit(&mut world, "u", 1);
    let token = world.token();
    world.coordinator.delete_group(world.now, GROUP, token);
    world.settle();
    // The failed commit precedes the tombstones in the log.
    world.coordinator.apply(world.now, late);
    world.auto_commit = true;
    world.settle();
    assert_eq!(world.replies[&token], Reply::DeleteGroup(Ok(())));
    assert!(world.coordinator.committed().group(GROUP).is_none());
}

#[test]
fn expiry_does_not_delete_a_newer_in_doubt_offset() {
    let mut world = World::new();
    let retention = world.rules.offsets_retention_ms;
    world.commit(&commit_request(None, "t", 1));
    world.advance(retention);
    let late = fail_commit(&mut world, "t", 2);
    world.coordinator.expire(world.now, &world.topics);
    world.topics.create("t");
    world.coordinator.on_topics_changed(&world.topics);
    world.settle();
    world.coordinator.apply(world.now, late);
    world.auto_commit = true;
    world.settle();
    let stored = world.coordinator.committed().group(GROUP).unwrap();
    assert_eq!(stored.offsets["t"].len(), 1);
    // A later write has been committed, so the failed commit is no longer in doubt.
    world.coordinator.on_topics_changed(&world.topics);
    world.settle();
    assert!(world.coordinator.committed().group(GROUP).is_none());
}
