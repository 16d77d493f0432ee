//! Brokers that start from an older copy of their log directory (guarantees `stale-disks-detected`,
//! `safe-truncation`, `leader-completeness`).

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId};

use super::world::{World, ids};
use crate::{Command, ElectionKind};

fn register(world: &mut World, id: i32, recorded: Option<BrokerEpoch>, will_record: bool) {
    let mut registration = world.registration(id);
    registration.directory_epoch.recorded = recorded;
    registration.directory_epoch.will_record = will_record;
    world.register(registration);
}

fn start_from(world: &mut World, id: i32, recorded: Option<BrokerEpoch>) {
    register(world, id, recorded, true);
    world.unfence(id);
}

fn restart(world: &mut World, id: i32) {
    start_from(world, id, Some(world.epoch(id)));
}

/// Returns a partition whose replicas stopped in the order 3, 2, 1, and an outdated broker epoch.
fn stopped(min_isr: &str) -> (World, PartitionId, Option<BrokerEpoch>) {
    let mut world = World::with_brokers(3);
    let old = world.epoch(1);
    (1..=3).for_each(|id| restart(&mut world, id));
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_topic_config("t1", "min.insync.replicas", min_isr);
    (1..=3).rev().for_each(|id| world.fence(id));
    (world, id, Some(old))
}

pub(super) fn report(world: &mut World, reporter: i32, id: PartitionId, epoch: LeaderEpoch) {
    world.apply(Command::ReportStaleLeaders {
        broker_id: BrokerId(reporter),
        broker_epoch: world.epoch(reporter),
        partitions: vec![(id, epoch)],
    });
}

#[test]
fn a_replica_on_an_older_directory_copy_is_not_elected_before_the_healthy_replica() {
    let (world, id, old) = stopped("2");
    for recorded in [old, None] {
        let mut world = world.clone();
        start_from(&mut world, 1, recorded);
        assert_eq!(world.record(id).leader(), None);
        restart(&mut world, 2);
        assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
        assert_eq!(world.record(id).last_unclean_epoch(), None);
    }
}

#[test]
fn crashes_during_registration_do_not_make_a_directory_look_stale() {
    // Each bit says whether one of three starts recorded its epoch before it crashed.
    for written in 0..8 {
        let (mut world, id, _) = stopped("2");
        let mut recorded = Some(world.epoch(1));
        for start in 0..3 {
            register(&mut world, 1, recorded, true);
            if written & (1 << start) != 0 {
                recorded = Some(world.epoch(1));
            }
        }
        start_from(&mut world, 1, recorded);
        assert_eq!(
            world.record(id).leader(),
            Some(BrokerId(1)),
            "{written:03b}"
        );
    }
}

#[test]
fn a_directory_that_could_not_store_its_broker_epoch_is_not_stale() {
    let (mut world, id, _) = stopped("2");
    let recorded = Some(world.epoch(1));
    register(&mut world, 1, recorded, false);
    world.unfence(1);
    start_from(&mut world, 1, recorded);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
}

#[test]
fn if_all_replicas_are_stale_only_an_operator_elects_the_longest_log() {
    for flush_messages in ["1", "10000"] {
        let (mut world, id, old) = stopped("2");
        world.set_topic_config("t1", "flush.messages", flush_messages);
        (1..=3).for_each(|broker| start_from(&mut world, broker, old));
        for (broker, end) in [(1, 10), (2, 20), (3, 30)] {
            world.report_log(broker, id, 0, end);
        }
        assert_eq!(world.record(id).leader(), None);
        assert_eq!(world.elect(ElectionKind::Unclean, None), [Ok(())]);
        let record = world.record(id);
        assert_eq!(record.leader(), Some(BrokerId(3)));
        assert_eq!(record.last_unclean_epoch(), Some(record.leader_epoch()));
    }
}

#[test]
fn a_stale_leader_is_replaced_from_the_elr_and_not_by_a_lagging_reporter() {
    let (mut world, id, _) = stopped("2");
    restart(&mut world, 1);
    restart(&mut world, 3);
    let epoch = world.record(id).leader_epoch();
    report(&mut world, 3, id, epoch);
    assert_eq!(world.record(id).leader(), None);
    restart(&mut world, 2);
    let record = world.record(id);
    assert_eq!(
        (&record.isr().to_vec(), &record.elr().to_vec()),
        (&ids(&[2]), &ids(&[]))
    );
    report(&mut world, 3, id, epoch);
    assert_eq!(world.record(id), record, "a late report changes nothing");
}

#[test]
fn only_an_operator_elects_once_a_stale_leader_may_have_committed_records() {
    let (mut world, id, _) = stopped("2");
    (1..=3).for_each(|broker| restart(&mut world, broker));
    let epoch = world.set_isr(id, &[1, 3]).unwrap().leader_epoch();
    report(&mut world, 2, id, epoch);
    for (broker, last_epoch, end) in [(1, epoch.get(), 11), (2, 0, 110), (3, epoch.get(), 11)] {
        world.report_log(broker, id, last_epoch, end);
    }
    assert_eq!(world.record(id).leader(), None);
    assert_eq!(world.elect(ElectionKind::Unclean, None), [Ok(())]);
    assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
}

#[test]
fn with_unclean_elections_the_follower_that_reported_a_stale_leader_is_elected() {
    let (mut world, id, _) = stopped("1");
    (1..=3).for_each(|broker| restart(&mut world, broker));
    world.set_topic_config("t1", "unclean.leader.election.enable", "true");
    let epoch = world.record(id).leader_epoch();
    report(&mut world, 3, id, epoch);
    assert_eq!(world.record(id).leader(), Some(BrokerId(3)));
}

#[test]
fn the_log_that_contains_all_others_is_elected_once_all_have_reported() {
    for diverged in [false, true] {
        let (mut world, id, _) = stopped("1");
        (1..=3).for_each(|broker| restart(&mut world, broker));
        let epoch = world.record(id).leader_epoch();
        report(&mut world, 2, id, epoch);
        world.report_log(1, id, 0, 10);
        world.report_log_containing(2, id, (0, 20), &[(0, 10)]);
        assert_eq!(world.record(id).leader(), None, "3 may have more");
        let prefixes = [(0, 10), (0, 20)];
        let prefixes = &prefixes[..if diverged { 1 } else { 2 }];
        world.report_log_containing(3, id, (1, 30), prefixes);
        let record = world.record(id);
        assert_eq!(record.leader(), (!diverged).then_some(BrokerId(3)));
        assert_eq!(record.possible_loss(), !diverged);
        assert_eq!(
            record.last_unclean_epoch(),
            None,
            "safe-truncation still applies"
        );
    }
}

#[test]
fn registering_twice_with_restored_controllers_does_not_make_a_directory_look_stale() {
    let (mut world, id, _) = stopped("2");
    register(&mut world, 1, BrokerEpoch::new(1_000), true);
    restart(&mut world, 1);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
}
