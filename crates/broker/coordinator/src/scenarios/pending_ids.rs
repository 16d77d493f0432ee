//! Tests of clients that request a member id and never join with it.

use super::world::*;
use crate::{GroupError, JoinRequest};

fn send(world: &mut World, group_id: String) -> String {
    let request = JoinRequest {
        group_id,
        session_timeout_ms: world.rules.session_timeout_max_ms,
        ..join_request("a")
    };
    let token = world.join(&request);
    match world.joined(token) {
        Err(GroupError::MemberIdRequired { member_id }) => member_id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_pending_member_id_expires_within_a_minute_regardless_of_session_timeout() {
    let mut world = World::new();
    send(&mut world, GROUP.to_owned());
    world.advance(59_999);
    assert!(world.coordinator.live_group(GROUP).is_some());
    world.advance(1);
    assert!(world.coordinator.live_group(GROUP).is_none());
    assert_eq!(world.coordinator.next_deadline(), None);
}

#[test]
fn pending_member_ids_are_bounded_and_evicted_oldest_first() {
    let mut world = World::new();
    let first = send(&mut world, GROUP.to_owned());
    world.advance(1);
    for _ in 0..crate::config::PENDING_IDS_MAX {
        send(&mut world, GROUP.to_owned());
    }
    let late = world.rejoin(&first);
    assert_eq!(world.joined(late), Err(GroupError::UnknownMemberId));
    // A client that rejoins immediately is still admitted.
    let (_, token) = world.new_member("b");
    world.advance(2 * DELAY_MS);
    assert!(world.joined(token).is_ok());
}

#[test]
fn pending_member_ids_in_groups_with_long_names_stay_within_the_memory_limit() {
    let mut world = World::new();
    world.budget = crate::StateBudget::new(["stored", "active"], 32 << 20);
    world.fail_over();
    for number in 0..300 {
        world.join(&JoinRequest {
            group_id: format!("{number:032000}"),
            ..join_request("a")
        });
    }
    let kept = world.coordinator.states().count();
    assert!((100..150).contains(&kept), "{kept}");
}
