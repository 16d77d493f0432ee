//! Tests of members whose metadata is too large for the group record (guarantee
//! `bounded-resources`).

use bytes::Bytes;

use super::world::*;
use crate::{
    GroupError, GroupRules, JoinRequest, Joined, Protocol, ReplyToken, SyncRequest, Synced,
};

const GROUP_BYTES_MAX: usize = 10_000;

fn world() -> World {
    World::with_rules(GroupRules {
        group_bytes_max: GROUP_BYTES_MAX,
        ..GroupRules::default()
    })
}

/// Joins a new member that offers `protocols` protocols, each with `bytes` bytes of metadata.
fn join_with(world: &mut World, client_id: &str, protocols: usize, bytes: usize) -> ReplyToken {
    let protocol = |number: usize| Protocol {
        name: if number == 0 { "range" } else { "" }.to_owned(),
        metadata: Bytes::from(vec![0; bytes]),
    };
    world.join(&JoinRequest {
        protocols: (0..protocols).map(protocol).collect(),
        member_id_required: false,
        ..join_request(client_id)
    })
}

#[test]
fn oversized_member_metadata_is_rejected_and_not_kept_in_memory() {
    let mut world = world();
    for (protocols, bytes) in [(1, 60_000_000), (1, 5_000), (3, 4_000), (1_000, 0)] {
        let token = join_with(&mut world, "a", protocols, bytes);
        assert_eq!(world.joined(token), Err(GroupError::RecordTooLarge));
        assert!(world.coordinator.live_group(GROUP).is_none());
    }
    let token = join_with(&mut world, "a", 2, 4_000);
    world.advance(2 * DELAY_MS);
    assert!(world.joined(token).is_ok());
}

#[test]
fn a_member_that_does_not_fit_in_the_group_record_does_not_block_the_rebalance() {
    let mut world = world();
    let stable = world.stable(&["a", "b"]);
    let new = ["c", "d", "e"].map(|client_id| join_with(&mut world, client_id, 1, 4_000));
    let old = [0, 1].map(|place| world.rejoin(&stable[place].member_id));
    let results = old.into_iter().chain(new).map(|token| world.joined(token));
    let results: Vec<_> = results.collect();
    assert_eq!(results[4], Err(GroupError::GroupMaxSizeReached));
    let joined: Vec<_> = results.into_iter().take(4).map(Result::unwrap).collect();
    world.sync_all(&joined);
    let (_, value) = world.log.last().unwrap().encode().unwrap();
    assert!(value.unwrap().len() < GROUP_BYTES_MAX);
}

/// Syncs the group with an assignment of `bytes` bytes per member and returns the responses.
fn assign(world: &mut World, joined: &[Joined], bytes: usize) -> Vec<Result<Synced, GroupError>> {
    let assignment = Bytes::from(vec![0; bytes]);
    let requests = joined.iter().map(|joined| SyncRequest {
        assignments: joined
            .members
            .iter()
            .map(|member| (member.member_id.clone(), assignment.clone()))
            .collect(),
        ..sync_request(joined)
    });
    let tokens: Vec<_> = requests.map(|request| world.sync(&request)).collect();
    tokens
        .into_iter()
        .map(|token| world.synced(token))
        .collect()
}

#[test]
fn an_assignment_too_large_to_store_is_tried_again_with_fewer_members() {
    let mut world = world();
    let tokens = ["a", "b", "c"].map(|client_id| world.new_member(client_id).1);
    world.advance(2 * DELAY_MS);
    let joined = tokens.map(|token| world.joined(token).unwrap());
    let responses = assign(&mut world, &joined, 4_000);
    assert_eq!(responses, vec![Err(GroupError::RebalanceInProgress); 3]);
    let tokens = joined.map(|joined| world.rejoin(&joined.member_id));
    let [a, b, c] = tokens.map(|token| world.joined(token));
    assert_eq!(c, Err(GroupError::GroupMaxSizeReached));
    let responses = assign(&mut world, &[a.unwrap(), b.unwrap()], 4_000);
    assert!(responses.iter().all(Result::is_ok), "{responses:?}");
}

#[test]
fn an_oversized_client_id_is_rejected() {
    let mut world = world();
    let token = join_with(&mut world, &"a".repeat(32_760), 1, 10);
    assert_eq!(world.joined(token), Err(GroupError::RecordTooLarge));
}
