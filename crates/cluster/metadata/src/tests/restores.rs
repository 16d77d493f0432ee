//! Tests of controllers that are restored from a backup: brokers notice (guarantee
//! `safe-quorum-recovery`), and no id or epoch repeats (guarantee `ids-never-reused`).

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, LeaderEpoch};
use uuid::Uuid;

use super::world::World;
use crate::{ClusterState, Command, Image, Position};

fn apply(state: &mut ClusterState, gap: u64, command: &Command) {
    state.apply(state.image().index + 1 + gap, command, &BTreeSet::new());
}

/// Activates a controller, after the two entries that a new raft leader writes first.
fn activate(state: &mut ClusterState, number: u128) {
    let id = Uuid::from_u128((number * 1_000_003) << 96);
    apply(state, 2, &Command::Activate { id });
}

fn change(state: &mut ClusterState) {
    let producer_id = Some(state.image().next_producer_id);
    let leader_epochs = Vec::new();
    apply(
        state,
        0,
        &Command::AdvanceCounters {
            producer_id,
            leader_epochs,
        },
    );
}

fn position(state: &ClusterState) -> Position {
    state.image().history.position(state.image().index).unwrap()
}

fn has_passed(state: &ClusterState, position: Position) -> bool {
    state
        .image()
        .history
        .contains(position, state.image().index)
}

#[test]
fn restored_controllers_never_accept_a_position_from_after_their_backup() {
    let mut backup = ClusterState::default();
    activate(&mut backup, 1);
    let barriers = |state: &mut _| (0..3).for_each(|_| apply(state, 0, &Command::Barrier));
    let lost: [&dyn Fn(&mut ClusterState); 3] = [&change, &barriers, &|state| activate(state, 2)];
    for lost in lost {
        let mut original = backup.clone();
        let mut restored = backup.clone();
        lost(&mut original);
        let seen = position(&original);
        activate(&mut original, 3);
        assert!(has_passed(&original, seen) && !has_passed(&restored, seen));
        activate(&mut restored, 4);
        (0..10).for_each(|_| change(&mut restored));
        assert!(has_passed(&restored, position(&backup)) && !has_passed(&restored, seen));
    }
}

#[test]
fn the_history_is_bounded_and_survives_a_rebuild_from_records() {
    let mut state = ClusterState::default();
    activate(&mut state, 0);
    let first = position(&state);
    (1..1000).for_each(|number| activate(&mut state, number));
    apply(&mut state, 0, &Command::Barrier);
    assert!(has_passed(&state, first) && state.encode().len() < 20_000);
    let mut rebuilt = Image::default();
    rebuilt.fold(state.image().index, &state.to_records());
    assert_eq!(&rebuilt, state.image());
}

#[test]
fn each_restore_of_a_backup_issues_other_producer_ids() {
    let mut backup = ClusterState::default();
    activate(&mut backup, 1);
    assert_eq!(backup.image().next_producer_id.get(), 0);
    let [first, second] = [2, 3].map(|number| {
        let mut restored = backup.clone();
        activate(&mut restored, number);
        restored.image().next_producer_id.get()
    });
    assert!(first.min(second).min((first - second).abs()) > 1_000_000_000);
}

#[test]
fn leader_epochs_skip_once_a_broker_is_ahead_of_the_metadata() {
    let mut world = World::with_brokers(2);
    let [own, other] = [1, 2].map(|id| world.create_on(id.try_into().unwrap(), &[id]));
    world.fence(1);
    world.start(1);
    assert!(world.record(own).leader_epoch().get() < 10);
    world.fence(1);
    let mut registration = world.registration(1);
    registration.directory_epoch.recorded = Some(BrokerEpoch::saturating(500));
    world.register(registration.clone());
    let skipped = world.record(other).leader_epoch();
    assert!(skipped.get() >= 10_000 && world.record(own).leader_epoch() >= skipped);
    world.register(registration);
    assert_eq!(world.record(other).leader_epoch(), skipped, "a retry");

    let leader_epochs = vec![(other, LeaderEpoch::saturating(50_000))];
    world.apply(Command::AdvanceCounters {
        producer_id: None,
        leader_epochs,
    });
    assert_eq!(world.record(other).leader_epoch().get(), 60_000);
}
