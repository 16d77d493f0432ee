//! Tests of soft-deleting, undeleting and purging topics (guarantee `complete-undelete`).

use ottla_types::{BrokerId, FlushMode, PartitionIndex, ProducerEpoch, ProducerId, WallClockMs};

use super::world::{World, ids, new_topic, part, topic_id};
use crate::{
    Command, CommandError, CreateTopic, DeleteDelay, DeleteTopic, Deletion, Image, IntactLogs,
    MissedMarker, Outcome, TopicRef,
};

pub(super) fn delete(world: &mut World, number: u128) -> Deletion {
    let delay = Some(DeleteDelay {
        is_confirmed: false,
        // Topic 0 is the only topic that its principal has deleted.
        requester: u64::from(number == 0),
        deleted_at: WallClockMs(0),
        delay_ms: 1,
    });
    let topics = vec![DeleteTopic {
        topic: TopicRef::Id(topic_id(number)),
        delay,
    }];
    world.apply(Command::DeleteTopics { topics });
    world.folded.soft_deleted_topics[&topic_id(number)].deletion
}

fn checks(world: &World, brokers: &[i32]) -> Vec<IntactLogs> {
    let check = |&id: &i32| IntactLogs {
        broker_id: BrokerId(id),
        broker_epoch: world.epoch(id),
        partitions: [PartitionIndex(0)].into(),
    };
    brokers.iter().map(check).collect()
}

pub(super) fn undelete(world: &mut World, deletion: Deletion, brokers: &[i32]) -> Outcome {
    world.apply(Command::UndeleteTopic(deletion, checks(world, brokers)))
}

#[test]
fn an_undelete_puts_only_complete_and_checked_replicas_into_the_isr() {
    let mut world = World::with_brokers(4);
    let id = world.create_on(1, &[1, 2, 3, 4]);
    world.set_topic_config("t1", "retention.ms", "5");
    let before = world.set_isr(id, &[1, 2, 3]).unwrap();
    let deletion = delete(&mut world, 1);
    let mut rebuilt = Image::default();
    rebuilt.fold(world.folded.index, &world.state.to_records());
    assert_eq!(rebuilt, world.folded);
    assert_eq!(
        world.create(vec![new_topic(1)]),
        [Ok(())],
        "a retried creation"
    );
    assert!(world.folded.topic("t1").is_none());

    world.restart_unclean(1);
    assert!(matches!(
        undelete(&mut world, deletion, &[1, 4]),
        Outcome::Refused(_)
    ));
    assert_eq!(undelete(&mut world, deletion, &[1, 3, 4]), Outcome::Done);
    let after = world.record(id);
    assert_eq!(
        (after.leader(), after.isr().to_vec()),
        (Some(BrokerId(3)), ids(&[3]))
    );
    assert!(after.leader_epoch() > before.leader_epoch());
    assert_eq!(
        world.folded.topic_configs("t1").unwrap()["retention.ms"],
        "5"
    );
}

#[test]
fn a_log_that_may_have_lost_records_is_not_undeleted() {
    let faults: [fn(&mut World); 3] = [
        |world| world.restart_unclean(1),
        |world| world.restart_damaged(1, part(1, 0)),
        |world| world.restart_after_power_cut(1, FlushMode::PageCache),
    ];
    for fault in faults {
        let mut world = World::with_brokers(1);
        world.create_on(1, &[1]);
        let deletion = delete(&mut world, 1);
        fault(&mut world);
        assert!(matches!(
            undelete(&mut world, deletion, &[1]),
            Outcome::Refused(_)
        ));
    }
}

#[test]
fn a_log_check_for_an_undelete_is_ignored_after_the_broker_restarts() {
    let mut world = World::with_brokers(1);
    world.create_on(1, &[1]);
    let deletion = delete(&mut world, 1);
    let stale = Command::UndeleteTopic(deletion, checks(&world, &[1]));
    world.restart_after_power_cut(1, FlushMode::Fsync);
    assert!(matches!(world.apply(stale), Outcome::Refused(_)));
    assert_eq!(undelete(&mut world, deletion, &[1]), Outcome::Done);
}

#[test]
fn of_a_purge_and_an_undelete_only_the_first_takes_effect() {
    let mut world = World::with_brokers(1);
    world.create_on(1, &[1]);
    let first = delete(&mut world, 1);
    assert_eq!(undelete(&mut world, first, &[1]), Outcome::Done);
    world.apply(Command::PurgeTopics(vec![first]));
    let second = delete(&mut world, 1);
    world.apply(Command::PurgeTopics(vec![first]));
    assert!(!world.folded.deleted_topics.contains(&topic_id(1)));

    world.apply(Command::PurgeTopics(vec![second]));
    assert!(world.folded.deleted_topics.contains(&topic_id(1)));
    assert_eq!(
        undelete(&mut world, second, &[1]),
        Outcome::Refused(CommandError::UnknownTopicId)
    );
}

#[test]
fn a_taken_name_blocks_the_undelete_and_an_unregistered_broker_does_not() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1, 2]);
    let deletion = delete(&mut world, 1);
    world.fence(2);
    world.apply(Command::UnregisterBroker {
        broker_id: BrokerId(2),
    });
    world.create(vec![CreateTopic {
        name: "t1".to_owned(),
        ..new_topic(2)
    }]);
    let taken = CommandError::TopicAlreadyExists("t1".to_owned());
    assert_eq!(
        undelete(&mut world, deletion, &[1]),
        Outcome::Refused(taken)
    );
    delete(&mut world, 2);
    assert_eq!(undelete(&mut world, deletion, &[1]), Outcome::Done);
    assert_eq!(world.record(id).replicas(), ids(&[1]));
}

#[test]
fn only_a_producers_first_marker_after_the_deletion_is_kept() {
    let mut world = World::with_brokers(1);
    let id = world.create_on(1, &[1]);
    let marker = |commit| MissedMarker {
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch::default(),
        commit,
        coordinator_epoch: Default::default(),
        leader_epoch: Default::default(),
    };
    let record = |commit| Command::RecordMissedMarkers(vec![(id, marker(commit))]);
    let deletion = delete(&mut world, 1);
    world.apply(record(false));
    world.apply(record(true));
    undelete(&mut world, deletion, &[1]);
    delete(&mut world, 1);
    world.apply(record(true)); // Delayed, with the epoch of the first deletion.
    assert_eq!(
        world
            .folded
            .soft_deleted_partition(id)
            .unwrap()
            .inherited()
            .missed_markers,
        [marker(false)]
    );
}

#[test]
fn the_oldest_deletions_of_the_busiest_principal_are_purged_to_bound_the_image() {
    let mut world = World::with_brokers(1);
    for number in 0..=1_000 {
        world.create_on(number, &[1]);
        delete(&mut world, number);
    }
    assert_eq!(world.folded.soft_deleted_topics.len(), 1_000);
    assert!(world.folded.deleted_topics.contains(&topic_id(1)));
    assert!(world.folded.soft_deleted_topics.contains_key(&topic_id(0)));
}

#[test]
fn a_missed_marker_is_one_small_record_and_too_many_purge_the_topic() {
    let mut world = World::with_brokers(1);
    let partitions = Some(100);
    world.create(vec![crate::CreateTopic {
        partitions,
        ..new_topic(1)
    }]);
    delete(&mut world, 1);
    let mut state = world.state.clone();
    let mut bytes = 0;
    for producer in 0..=100 {
        assert_eq!(state.image().soft_deleted_topics.len(), 1);
        let marker = MissedMarker {
            producer_id: ottla_types::ProducerId(producer),
            producer_epoch: ottla_types::ProducerEpoch::saturating(0),
            commit: true,
            coordinator_epoch: ottla_types::LeaderEpoch::ZERO,
            leader_epoch: ottla_types::LeaderEpoch::ZERO,
        };
        let markers = (0..100).map(|index| (part(1, index), marker)).collect();
        let index = state.image().index + 1;
        let command = Command::RecordMissedMarkers(markers);
        bytes +=
            crate::Record::encode_all(&state.apply(index, &command, &Default::default()).records)
                .len();
    }
    assert!(
        state.image().soft_deleted_topics.is_empty() && bytes < 2 << 20,
        "{bytes}"
    );
}

#[test]
fn the_delay_of_a_deleted_topic_survives_restarts() {
    const HOUR: u64 = 3_600_000;
    let passed = |is_confirmed, known_ms, age_ms: u64| {
        let delay = DeleteDelay {
            deleted_at: ottla_types::WallClockMs(1),
            is_confirmed,
            delay_ms: 24 * HOUR,
            requester: 0,
        };
        let earliest = ottla_types::WallClockMs(age_ms.cast_signed());
        delay.has_passed(delay.delay_ms, known_ms, earliest)
    };
    assert!(passed(true, HOUR, 25 * HOUR) && passed(false, 24 * HOUR, 0));
    assert!(!passed(true, HOUR, 24 * HOUR), "clocks may differ");
    assert!(!passed(true, 1_000, 25 * HOUR), "the cluster just returned");
    assert!(
        !passed(false, HOUR, 25 * HOUR),
        "the deletion time is not confirmed"
    );
}
