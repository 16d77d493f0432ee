//! Tests of replica removal records and of importing stray logs (guarantee
//! `no-unrequested-deletion`).

use ottla_types::{BrokerId, LeaderEpoch, PartitionIndex};
use uuid::Uuid;

use super::world::{World, ids, new_topic, part};
use crate::{Command, CreatePartitions, CreateTopic, ImportTarget, Outcome, StraySource};

pub(super) fn import(
    world: &mut World,
    target: ImportTarget,
    partition: i32,
    broker: i32,
    epoch: i32,
) -> Outcome {
    let source = StraySource {
        broker_id: BrokerId(broker),
        stray_id: Uuid::from_u128(5),
        topic_id: None,
        last_epoch: LeaderEpoch::saturating(epoch),
    };
    world.apply(Command::ImportStrays {
        target,
        sources: [(PartitionIndex(partition), source)].into(),
    })
}

pub(super) fn topic(number: u128) -> ImportTarget {
    ImportTarget::Topic(CreateTopic {
        replication_factor: Some(2),
        ..new_topic(number)
    })
}

fn second_partition() -> ImportTarget {
    ImportTarget::Partitions(CreatePartitions {
        name: "t1".to_owned(),
        count: 2,
        assignments: Vec::new(),
        seed: 0,
    })
}

#[test]
fn the_broker_with_the_imported_stray_leads_alone_in_a_later_epoch() {
    for broker in 1..=3 {
        let mut world = World::with_brokers(3);
        let outcome = import(&mut world, topic(1), 0, broker, 7);
        let record = world.record(part(1, 0));
        assert_eq!(
            (record.leader(), record.isr().to_vec()),
            (Some(BrokerId(broker)), ids(&[broker]))
        );
        assert_eq!(
            (record.leader_epoch().get(), record.replicas().len()),
            (8, 2)
        );
        assert_eq!(
            import(&mut world, topic(1), 0, broker, 7),
            outcome,
            "a retry"
        );
        let twice = import(&mut world, topic(2), 0, broker, 7);
        assert!(matches!(twice, Outcome::Refused(_)));
    }
}

#[test]
fn a_rejected_import_creates_nothing() {
    let mut world = World::with_brokers(3);
    world.create_on(1, &[1]);
    world.fence(3);
    for (partition, broker, epoch) in [(0, 1, 0), (2, 1, 0), (1, 3, 0), (1, 9, 0), (1, 1, i32::MAX)]
    {
        let outcome = import(&mut world, second_partition(), partition, broker, epoch);
        assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        assert_eq!(world.folded.partitions().count(), 1);
    }
    for _ in 0..2 {
        let outcome = import(&mut world, second_partition(), 1, 2, 0);
        assert_eq!(outcome, Outcome::CreatedPartitions(vec![Ok(())]));
    }
}

#[test]
fn a_removal_is_remembered_after_the_broker_is_added_again() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1, 2]);
    world.reassign(id, Some(&[1])).unwrap();
    let removal = world.record(id).leader_epoch();
    world.reassign(id, Some(&[1, 2])).unwrap();
    assert_eq!(
        world.record(id).removals(),
        &[(BrokerId(2), removal)].into()
    );
}
