//! Tests of broker registration, fencing and shutdown (guarantees `unique-node-identity`,
//! `epoch-fencing`).

use ottla_types::{BrokerId, LeaderEpoch};
use uuid::Uuid;

use super::world::{World, ids};
use crate::{Command, CommandError, Outcome, Registration};

#[test]
fn a_process_with_the_same_directory_supersedes_the_former_immediately() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    let former = world.epoch(1);
    let registration = world.registration(1);
    let epoch = world.register(registration);
    assert!(epoch > former);
    let record = world.record(id);
    assert_eq!(record.leader(), Some(BrokerId(2)));
    assert_eq!(record.leader_epoch(), LeaderEpoch::saturating(1));
    assert_eq!(record.isr(), ids(&[2, 3]));
    assert!(world.state.image().broker(BrokerId(1)).unwrap().fenced);
}

#[test]
fn a_process_on_a_copied_directory_never_replaces_a_broker_that_sends_heartbeats() {
    let mut world = World::with_brokers(1);
    for is_recovering in [false, true] {
        if is_recovering {
            let registration = world.registration(1);
            world.register(registration);
            world.live.insert(BrokerId(1));
        }
        let copy = Command::RegisterBroker(world.registration(1));
        assert!(matches!(
            world.apply(copy),
            Outcome::Refused(CommandError::BrokerIsRunning { .. })
        ));
    }
}

#[test]
fn a_process_with_another_directory_or_address_waits_until_the_former_is_fenced() {
    let changes: [fn(&mut Registration); 2] = [
        |registration| registration.directory_ids = vec![Uuid::from_u128(99)],
        |registration| registration.replication_address = "elsewhere:9094".to_owned(),
    ];
    for change in changes {
        let mut world = World::with_brokers(3);
        let mut stranger = world.registration(1);
        change(&mut stranger);
        world.live.remove(&BrokerId(1));
        let outcome = world.apply(Command::RegisterBroker(stranger.clone()));
        assert_eq!(
            outcome,
            Outcome::Refused(CommandError::DuplicateBroker(BrokerId(1)))
        );
        world.fence(1);
        world.register(stranger);
    }
}

#[test]
fn a_delayed_registration_does_not_replace_a_newer_registration() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1]);
    let late = Registration {
        unclean: true,
        ..world.registration(1)
    };
    world.start(1);
    world.live.remove(&BrokerId(1));
    let record = world.record(id);
    let present = world.epoch(1);
    let rejected = Outcome::Refused(CommandError::RegisteredSince { present });
    assert_eq!(world.apply(Command::RegisterBroker(late.clone())), rejected);
    assert_eq!(world.record(id), record);
    // A live broker retries, naming the current epoch as the one to replace.
    let replaces = Some(present);
    assert!(world.register(Registration { replaces, ..late }) > present);
}

#[test]
fn a_retried_registration_returns_the_same_epoch() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1, 2]);
    let registration = world.registration(1);
    let epoch = world.register(registration.clone());
    world.unfence(1);
    let record = world.record(id);
    assert_eq!(world.register(registration), epoch);
    assert_eq!(world.record(id), record);
}

#[test]
fn a_broker_of_another_cluster_is_rejected() {
    let mut world = World::with_brokers(1);
    let stranger = Registration {
        cluster_id: Some("other".to_owned()),
        ..world.registration(2)
    };
    let expected = "c".to_owned();
    let rejected = Outcome::Refused(CommandError::InconsistentClusterId { expected });
    assert_eq!(world.apply(Command::RegisterBroker(stranger)), rejected);
}

/// The controllers lost their disks, and their new quorum has the same cluster id.
#[test]
fn a_recreated_quorum_rejects_brokers_of_the_old_one() {
    let mut world = World::with_brokers(1);
    let forgotten = |formation: u128, world: &mut World| Registration {
        formation_id: Some(Uuid::from_u128(formation)),
        ..world.registration(2)
    };
    // Retries are rejected too, as is the nil id of brokers that predate quorum formation ids.
    for formation in [7, 7, 0] {
        let registration = forgotten(formation, &mut world);
        assert_eq!(
            world.apply(Command::RegisterBroker(registration)),
            Outcome::Refused(CommandError::ForgottenByControllers)
        );
    }
    // A broker that this quorum unregistered may register again.
    world.start(2);
    let former = world.registration(2);
    world.fence(2);
    let broker_id = BrokerId(2);
    let outcome = world.apply(Command::UnregisterBroker { broker_id });
    assert_eq!(outcome, Outcome::Done);
    assert!(former.formation_id.is_some());
    world.register(former);
}

#[test]
fn fencing_moves_every_leadership_in_the_same_command() {
    let mut world = World::with_brokers(3);
    let led: Vec<_> = (0..9)
        .map(|number| world.create_on(number, &[1, 2, 3]))
        .collect();
    world.fence(1);
    for id in led {
        let record = world.record(id);
        assert_eq!(
            (record.leader(), record.isr().to_vec()),
            (Some(BrokerId(2)), ids(&[2, 3]))
        );
        assert_eq!(
            (record.leader_epoch().get(), record.partition_epoch().get()),
            (1, 1)
        );
    }
    assert_eq!(
        world.state.image().partitions_led_by(BrokerId(1)).count(),
        0
    );
}

#[test]
fn fencing_a_former_registration_changes_nothing() {
    let mut world = World::with_brokers(2);
    let stale = world.epoch(1);
    world.start(1);
    let id = world.create_on(1, &[1, 2]);
    let command = Command::FenceBroker {
        broker_id: BrokerId(1),
        broker_epoch: stale,
    };
    assert_eq!(world.apply(command), Outcome::Done);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
}

#[test]
fn a_broker_without_a_live_stream_is_not_elected() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.live.remove(&BrokerId(2));
    world.fence(1);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(3)), ids(&[2, 3]))
    );
    // Without a connected ISR member, the partition stays leaderless until one reconnects.
    world.fence(3);
    let record = world.record(id);
    assert_eq!((record.leader(), record.isr().to_vec()), (None, ids(&[2])));
    world.unfence(2);
    assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
}

#[test]
fn a_controlled_shutdown_moves_leaderships_or_leaves_partitions_leaderless() {
    let mut world = World::with_brokers(2);
    let shared = world.create_on(1, &[1, 2]);
    let alone = world.create_on(2, &[1]);
    assert_eq!(world.shut_down(1), Outcome::Done);
    assert_eq!(
        (
            world.record(shared).leader(),
            world.record(shared).isr().to_vec()
        ),
        (Some(BrokerId(2)), ids(&[2]))
    );
    assert_eq!(
        (
            world.record(alone).leader(),
            world.record(alone).isr().to_vec()
        ),
        (None, ids(&[1]))
    );
    assert_eq!(world.shut_down(1), Outcome::Done);
    world.fence(1);
    world.start(1);
    let record = world.record(alone);
    assert_eq!(
        (record.leader(), record.leader_epoch().get()),
        (Some(BrokerId(1)), 2)
    );
}

#[test]
fn only_a_fenced_broker_without_replicas_can_be_unregistered() {
    let mut world = World::with_brokers(2);
    world.create_on(1, &[1, 2]);
    let forget = |world: &mut World, id| {
        world.apply(Command::UnregisterBroker {
            broker_id: BrokerId(id),
        })
    };
    let invalid = |outcome| matches!(outcome, Outcome::Refused(CommandError::InvalidRequest(_)));
    assert!(invalid(forget(&mut world, 2)));
    world.fence(2);
    assert!(invalid(forget(&mut world, 2)));
    let topic = crate::TopicRef::Name("t1".to_owned());
    world.apply(Command::DeleteTopics {
        topics: vec![crate::DeleteTopic { topic, delay: None }],
    });
    assert_eq!(forget(&mut world, 2), Outcome::Done);
    let unknown = Outcome::Refused(CommandError::BrokerNotRegistered(BrokerId(2)));
    assert_eq!(forget(&mut world, 2), unknown);
}

#[test]
fn producer_ids_come_in_blocks_that_never_overlap() {
    let mut world = World::with_brokers(2);
    let ask = |world: &mut World, id| {
        let broker_epoch = world.epoch(id);
        world.apply(Command::AllocateProducerIds {
            broker_id: BrokerId(id),
            broker_epoch,
        })
    };
    for block in 0..4i64 {
        let first = ottla_types::ProducerId(block * 1000);
        let outcome = ask(&mut world, 1 + i32::from(block % 2 == 0));
        assert_eq!(outcome, Outcome::ProducerIds { first, count: 1000 });
    }
    let stale = world.epoch(1);
    world.start(1);
    let broker_id = BrokerId(1);
    let outcome = world.apply(Command::AllocateProducerIds {
        broker_id,
        broker_epoch: stale,
    });
    assert_eq!(outcome, Outcome::Refused(CommandError::StaleBrokerEpoch));
}
