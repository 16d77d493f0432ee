//! Metadata that goes back in time: which events hold retention (guarantee `no-unrequested-deletion`),
//! and what a clone records of its original.

use ottla_types::{LeaderEpoch, Level, Offset, ProducerId};
use uuid::Uuid;

use super::{quorum::recover, world::World};
use crate::{
    AlterConfigOp, CloneCut, CloneReport, Command, ConfigResource, DeleteTopic, Image,
    RollbackCause, SeenHistory, TopicRef,
};

const HOLD: &str = "ottla.restore.retention.hold";

fn cluster(level: Level) -> World {
    let mut world = World::with_brokers(1);
    world.apply(Command::UpdateFeatures {
        levels: [(Level::FEATURE.to_owned(), level.0)].into(),
        validate_only: false,
    });
    activate(&mut world, 1);
    world
}

fn activate(world: &mut World, number: u128) {
    let id = Uuid::from_u128(number);
    world.apply(Command::Activate { id });
}

fn set(world: &mut World, resource: ConfigResource, key: &str, value: &str) {
    let op = AlterConfigOp::Set(value.to_owned());
    assert_eq!(world.alter(resource, &[(key, op)]), Ok(()));
}

fn release(world: &mut World) {
    set(world, ConfigResource::ClusterDefault, HOLD, "false");
}

fn is_released(world: &World) -> bool {
    let mut all = world.state.image().all_configs();
    all.any(|(_, configs)| configs.contains_key(HOLD))
}

fn cause(world: &World) -> Option<RollbackCause> {
    Some(world.state.image().last_rollback()?.cause)
}

/// Returns what a broker has seen of `world` after one more change.
fn seen_after_a_change(world: &World) -> SeenHistory {
    let mut later = world.clone();
    set(&mut later, ConfigResource::ClusterDefault, "a.key", "new");
    later.state.image().seen_history()
}

/// Does what a starting broker does. Returns whether it has found a rollback.
fn start_broker(world: &mut World, seen: &SeenHistory) -> bool {
    let found = world.state.image().unrecorded_rollback(seen);
    if let Some(fork_index) = found {
        world.apply(Command::ReportRollback { fork_index });
    }
    found.is_some()
}

#[test]
fn failovers_and_entries_that_change_nothing_are_no_rollback() {
    let mut world = cluster(Level::V5);
    let mut ahead = world.clone();
    ahead.apply(Command::Barrier);
    let seen = ahead.state.image().seen_history();
    for number in 2..400 {
        activate(&mut world, number);
        assert!(!start_broker(&mut world, &seen), "activation {number}");
    }
}

#[test]
fn a_lost_change_or_activation_is_a_rollback_however_old_the_backup_is() {
    let backup = cluster(Level::V5);
    for activations in [0, 1, 300] {
        let mut original = backup.clone();
        (0..activations).for_each(|number| activate(&mut original, 100 + number));
        let seen = seen_after_a_change(&original);
        let mut restored = backup.clone();
        activate(&mut restored, 2);
        assert!(start_broker(&mut restored, &seen));
        assert_eq!(cause(&restored), Some(RollbackCause::RestoredControllers));
        assert!(!start_broker(&mut restored, &seen), "it is recorded");
    }
}

#[test]
fn each_restore_of_the_controllers_needs_one_release_of_its_own() {
    let mut world = cluster(Level::V5);
    for number in 2..5 {
        release(&mut world);
        let own = ConfigResource::Broker(ottla_types::BrokerId(1));
        set(&mut world, own, HOLD, "false");
        let seen = seen_after_a_change(&world);
        activate(&mut world, number);
        let fork_index = world.state.image().unrecorded_rollback(&seen).unwrap();
        world.apply(Command::ReportRollback { fork_index });
        assert!(!is_released(&world));

        release(&mut world);
        world.apply(Command::ReportRollback { fork_index });
        assert!(!start_broker(&mut world, &seen), "a late broker");
        assert!(is_released(&world));
    }
}

#[test]
fn a_recovery_is_a_rollback_from_level_5_on_and_accounts_for_what_the_survivor_missed() {
    for (level, expected) in [
        (Level::V4, None),
        (Level::V5, Some(RollbackCause::QuorumRecovery)),
    ] {
        let mut world = cluster(level);
        release(&mut world);
        let seen = seen_after_a_change(&world);
        recover(&mut world, 1);
        assert_eq!(cause(&world), expected);
        assert_eq!(is_released(&world), expected.is_none());
        let unrecorded = world.state.image().unrecorded_rollback(&seen);
        assert_eq!(unrecorded.is_some(), expected.is_none());
    }
}

#[test]
fn a_clone_keeps_the_first_reported_end_of_each_log_until_its_topic_is_purged() {
    let mut world = cluster(Level::V5);
    let id = world.create_on(1, &[1]);
    let original = world.state.image().next_producer_id;
    recover(&mut world, 1);
    world.state.detach(Some("clone"));
    world.folded = Image::default();
    world
        .folded
        .fold(world.state.image().index, &world.state.to_records());
    assert_eq!(cause(&world), Some(RollbackCause::Clone));
    let image = world.state.image();
    assert!(image.predates_restore(ProducerId(original.get() + (1 << 40))));
    assert!(!image.predates_restore(image.next_producer_id));
    assert_eq!(Image::decode(&image.encode()).as_ref(), Ok(image));

    let last_epoch = world.record(id).leader_epoch();
    let cut = |last_epoch, end| CloneCut {
        last_epoch,
        end: Some(Offset::saturating(end)),
    };
    for found in [
        cut(LeaderEpoch::ZERO, 1),
        cut(last_epoch, 20),
        cut(last_epoch, 30),
    ] {
        world.apply(Command::ReportClone(CloneReport {
            cuts: vec![(id, found)],
            coordinators: Vec::new(),
        }));
    }
    assert_eq!(world.folded.clone_cuts_of(id), [cut(last_epoch, 20)]);
    let topics = vec![DeleteTopic {
        topic: TopicRef::Id(id.topic_id),
        delay: None,
    }];
    world.apply(Command::DeleteTopics { topics });
    assert!(world.folded.clone_cuts.is_empty());
}
