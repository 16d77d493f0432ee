//! Tests of what a demotion does to leaderships (guarantee `slow-nodes-demoted`).

use ottla_types::{BrokerId, DemotionCause};

use super::world::{World, demotion, finalization, ids};
use crate::{Command, ElectionKind, Outcome};

fn at_level_2() -> World {
    let mut world = World::with_brokers(3);
    world.apply(finalization());
    world
}

fn demote(world: &mut World, id: i32, cause: Option<DemotionCause>) {
    let outcome = world.apply(Command::SetDemotions {
        broker_id: BrokerId(id),
        broker_epoch: world.epoch(id),
        demotions: Vec::from_iter(cause.map(demotion)),
    });
    assert_eq!(outcome, Outcome::Done);
}

#[test]
fn a_demoted_broker_leads_only_where_no_other_can() {
    let mut world = at_level_2();
    let shared = world.create_on(1, &[1, 2, 3]);
    let alone = world.create_on(2, &[1]);
    demote(&mut world, 1, Some(DemotionCause::SlowDisk));
    assert_eq!(world.record(shared).leader(), Some(BrokerId(2)));
    assert_eq!(world.record(alone).leader(), Some(BrokerId(1)));
    let new = world.create_on(3, &[1, 2, 3]);
    world.elect(ElectionKind::Preferred, None);
    for id in [shared, new] {
        assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
    }
    demote(&mut world, 1, None);
    world.elect(ElectionKind::Preferred, None);
    assert_eq!(world.record(shared).leader(), Some(BrokerId(1)));
}

#[test]
fn a_stuck_leader_that_is_alone_in_the_isr_is_replaced_from_the_elr() {
    let mut world = at_level_2();
    let id = world.create_on(1, &[1, 2, 3]);
    world.fence(3);
    world.fence(2);
    demote(&mut world, 1, Some(DemotionCause::Unreachable));
    world.unfence(3);
    assert_eq!(
        world.record(id).leader(),
        Some(BrokerId(1)),
        "3 lacks records"
    );
    world.unfence(2);
    let record = world.record(id);
    assert_eq!(record.leader(), Some(BrokerId(2)));
    assert_eq!(record.elr(), ids(&[1]));
}

#[test]
fn a_slow_leader_keeps_leading_if_it_is_the_only_isr_member() {
    let mut world = at_level_2();
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_isr(id, &[1]).unwrap();
    demote(&mut world, 1, Some(DemotionCause::SlowDisk));
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
}

#[test]
fn a_restart_ends_a_demotion_and_a_fencing_does_not() {
    let mut world = at_level_2();
    let is_demoted = |world: &World| {
        world.state.image().brokers[&BrokerId(1)]
            .demotion()
            .is_some()
    };
    demote(&mut world, 1, Some(DemotionCause::HungDisk));
    world.fence(1);
    world.unfence(1);
    assert!(is_demoted(&world));
    world.fence(1);
    world.start(1);
    assert!(!is_demoted(&world));
}
