//! Brokers that run on another log directory for a while (guarantee `leader-completeness`), and
//! their readiness (guarantee `safe-rolling-restart`).

use ottla_types::{BrokerEpoch, BrokerId, FlushMode, PartitionId};
use uuid::Uuid;

use super::quorum::{recover, report};
use super::undelete::{delete, undelete};
use super::world::{World, ids};
use crate::{Backlog, CatchUp, ElectionKind, Outcome, Registration};

/// What identifies a log directory: its id and the broker epoch recorded in it.
#[derive(Clone, Copy)]
struct Disk(Uuid, Option<BrokerEpoch>);

fn empty(number: u128) -> Disk {
    Disk(Uuid::from_u128(number), None)
}

fn registration(world: &mut World, id: i32, disk: Disk) -> Registration {
    let mut registration = world.registration(id);
    registration.directory_ids = vec![disk.0];
    registration.directory_epoch.recorded = disk.1;
    registration.directory_epoch.will_record = true;
    registration
}

/// Registers a stopped broker, and returns its directory after it has recorded the new epoch.
fn register(world: &mut World, id: i32, disk: Disk) -> Disk {
    world.fence(id);
    let registration = registration(world, id, disk);
    Disk(disk.0, Some(world.register(registration)))
}

fn start(world: &mut World, id: i32, disk: Disk) -> Disk {
    let disk = register(world, id, disk);
    world.unfence(id);
    disk
}

/// Returns a partition with ISR [1] and ELR [2], the directories of its three stopped brokers, and
/// an older copy of the first.
fn stopped() -> (World, PartitionId, [Disk; 3], Disk) {
    let mut world = World::with_brokers(3);
    let old = [1, 2, 3].map(|id| start(&mut world, id, empty(id.unsigned_abs().into())));
    let disks = [1u8, 2, 3].map(|id| start(&mut world, id.into(), old[usize::from(id) - 1]));
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_topic_config("t1", "min.insync.replicas", "2");
    (1..=3).rev().for_each(|id| world.fence(id));
    (world, id, disks, old[0])
}

#[test]
fn only_a_directory_with_all_committed_records_leads_on_its_return() {
    let (mut world, id, disks, _) = stopped();
    for round in [10, 20] {
        for broker in 1..=3 {
            start(&mut world, broker, empty(round));
        }
    }
    start(&mut world, 3, disks[2]);
    assert_eq!(world.record(id).leader(), None, "3 left a sufficient ISR");
    start(&mut world, 2, disks[1]);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[2]))
    );
    assert!(!record.recovering() && !record.possible_loss() && record.absent_logs().is_empty());
}

#[test]
fn an_older_copy_is_never_mistaken_for_the_absent_directory() {
    let (mut world, id, disks, mut copy) = stopped();
    let mut real = disks[0];
    for _ in 0..3 {
        copy = start(&mut world, 1, copy);
        assert_eq!(world.record(id).leader(), None);
        // The real directory registers twice but crashes each time, once before it has recorded
        // the epoch.
        register(&mut world, 1, real);
        real = register(&mut world, 1, real);
    }
    start(&mut world, 1, real);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
    start(&mut world, 1, copy);
    assert_eq!(world.record(id).leader(), None);
}

#[test]
fn an_absent_log_is_forgotten_once_the_partition_has_had_a_leader() {
    for unclean in [false, true] {
        let (mut world, id, disks, _) = stopped();
        start(&mut world, 1, empty(10));
        if unclean {
            assert_eq!(world.elect(ElectionKind::Unclean, None), [Ok(())]);
        } else {
            start(&mut world, 2, disks[1]);
            world.fence(2);
        }
        start(&mut world, 1, disks[0]);
        assert_eq!(world.record(id).leader(), None);
    }
}

#[test]
fn a_directory_that_returns_without_some_records_is_not_elected() {
    let changes: [fn(&mut Registration, PartitionId); 3] = [
        |registration, id| _ = registration.damaged.insert(id),
        |registration, _| registration.power_cut = Some(FlushMode::PageCache),
        |registration, _| registration.directory_epoch.recorded = Some(BrokerEpoch::ZERO),
    ];
    for change in changes {
        let (mut world, id, disks, _) = stopped();
        start(&mut world, 1, empty(10));
        world.fence(1);
        let mut registration = registration(&mut world, 1, disks[0]);
        change(&mut registration, id);
        world.register(registration);
        world.unfence(1);
        assert_eq!(world.record(id).leader(), None);
    }
}

fn backlog(world: &World, broker: i32) -> Option<Backlog> {
    CatchUp::default().backlog(world.state.image(), BrokerId(broker), |_| false)
}

#[test]
fn a_leaderless_partition_delays_readiness_only_on_a_broker_that_lost_its_directory() {
    let (mut world, id, disks, _) = stopped();
    start(&mut world, 3, disks[2]);
    assert_eq!(backlog(&world, 3), None, "a cold start continues");
    let replaced = start(&mut world, 3, empty(10));
    start(&mut world, 3, replaced);
    assert_eq!(backlog(&world, 3).unwrap().leaderless, [id]);
    start(&mut world, 1, disks[0]);
    assert_eq!(backlog(&world, 3).unwrap().fetching, [id]);
    world.set_isr(id, &[1, 3]).unwrap();
    assert_eq!(backlog(&world, 3), None);
    assert!(world.record(id).rereplicating().is_empty());
}

#[test]
fn readiness_waits_only_until_the_first_catch_up_and_only_for_replicas_that_can_fetch() {
    let mut world = World::with_brokers(2);
    let [first, second] = [1, 2].map(|number| world.create_on(number, &[1, 2]));
    world.create_on(3, &[2]);
    let moved = world.create_on(4, &[1]);
    world.reassign(moved, Some(&[2])).unwrap();
    start(&mut world, 2, empty(10));
    let mut catch_up = CatchUp::default();
    let mut fetching = |world: &World| {
        let backlog = catch_up.backlog(world.state.image(), BrokerId(2), |_| false);
        backlog.map(|backlog| backlog.fetching)
    };
    assert_eq!(fetching(&world), Some(vec![first, second]));
    world.set_isr(first, &[1, 2]).unwrap();
    assert_eq!(fetching(&world), Some(vec![second]));
    world.set_isr(first, &[1]).unwrap();
    world.set_isr(second, &[1, 2]).unwrap();
    assert_eq!(fetching(&world), None);
    world.set_isr(second, &[1]).unwrap();
    assert_eq!(fetching(&world), None, "a ready broker stays ready");
    catch_up.on_demotion(0);
    assert!(catch_up.is_complete());
    catch_up.on_demotion(40);
    let backlog = catch_up.backlog(world.state.image(), BrokerId(2), |_| false);
    assert_eq!(backlog.unwrap().fetching, [first, second]);
}

#[test]
fn a_damaged_log_delays_readiness_while_another_replica_may_have_its_records() {
    let mut world = World::with_brokers(2);
    let [shared, alone] = [world.create_on(1, &[1, 2]), world.create_on(2, &[1])];
    world.fence(2);
    let found = CatchUp::default().backlog(world.state.image(), BrokerId(1), |_| true);
    assert_eq!(found.unwrap().damaged, [shared], "not {alone}");
    world.restart_damaged(1, shared);
    assert_eq!(backlog(&world, 1).unwrap().leaderless, [shared]);
}

#[test]
fn a_deleted_topic_can_be_undeleted_once_its_directory_is_back() {
    let mut world = World::with_brokers(1);
    let disk = start(&mut world, 1, empty(1));
    let id = world.create_on(1, &[1]);
    let deletion = delete(&mut world, 1);
    start(&mut world, 1, empty(2));
    assert_ne!(undelete(&mut world, deletion, &[1]), Outcome::Done);
    start(&mut world, 1, disk);
    assert_eq!(undelete(&mut world, deletion, &[1]), Outcome::Done);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
}

#[test]
fn an_absent_directory_is_electable_when_it_returns_after_a_quorum_recovery() {
    let mut world = World::with_brokers(1);
    let disk = start(&mut world, 1, empty(1));
    let id = world.create_on(1, &[1]);
    recover(&mut world, 1);
    let deletion = delete(&mut world, 1);
    let disk = start(&mut world, 1, disk);
    assert_eq!(undelete(&mut world, deletion, &[1]), Outcome::Done);
    start(&mut world, 1, empty(2));
    report(&mut world, 1, id, None, 0);
    assert_eq!(world.record(id).leader(), None);
    start(&mut world, 1, disk);
    report(&mut world, 1, id, Some(0), 5);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
}
