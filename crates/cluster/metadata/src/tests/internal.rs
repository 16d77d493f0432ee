//! The protection of internal topics, and the rise of their replication factor (guarantee
//! `no-unrequested-deletion`).

use std::collections::BTreeMap;

use ottla_types::BrokerId;

use super::world::{World, ids, new_topic, part, topic_id};
use crate::{
    AlterConfigOp, Command, CommandError, ConfigResource, CreatePartitions, CreateTopic,
    DeleteTopic, INTERNAL_TOPIC_PROTECTION, InternalTopicSpec, Outcome, TopicRef,
};

pub(super) fn declare(world: &mut World, broker: i32, replication_factor: Option<i16>) {
    let spec = InternalTopicSpec {
        name: "t1".to_owned(),
        single_partition: true,
        replication_factor,
    };
    world.apply(Command::DeclareInternalTopics(BrokerId(broker), vec![spec]));
}

/// Returns a cluster in which `t1` is internal and has one partition.
fn with_internal_topic(brokers: i32) -> World {
    let mut world = World::with_brokers(brokers);
    declare(&mut world, 1, None);
    let topic = CreateTopic {
        replication_factor: None,
        ..new_topic(1)
    };
    assert_eq!(world.create(vec![topic]), [Ok(())]);
    world
}

fn set(value: &str) -> AlterConfigOp {
    AlterConfigOp::Set(value.to_owned())
}

/// Tries each destructive change to `t1`, the deletion last.
fn destroy(world: &mut World) -> Vec<Result<(), CommandError>> {
    let append = AlterConfigOp::Append {
        base: String::new(),
        value: "delete".to_owned(),
    };
    let ops = [
        ("cleanup.policy", append),
        ("cleanup.policy", set("delete")),
        ("cleanup.policy", AlterConfigOp::Delete),
        ("retention.ms", set("1")),
        ("retention.bytes", set("1")),
        ("unclean.leader.election.enable", set("true")),
    ];
    let alter = |op| world.alter(ConfigResource::Topic("t1".to_owned()), &[op]);
    let mut results = Vec::from(ops.map(alter));
    let topics = vec![CreatePartitions {
        name: "t1".to_owned(),
        count: 2,
        assignments: Vec::new(),
        seed: 0,
    }];
    let Outcome::CreatedPartitions(grown) = world.apply(Command::CreatePartitions {
        topics,
        validate_only: false,
    }) else {
        panic!();
    };
    let topics = vec![DeleteTopic {
        topic: TopicRef::Id(topic_id(1)),
        delay: None,
    }];
    let Outcome::DeletedTopics(deleted) = world.apply(Command::DeleteTopics { topics }) else {
        panic!();
    };
    results.extend(
        grown
            .into_iter()
            .chain(deleted.into_iter().map(|result| result.map(drop))),
    );
    results
}

#[test]
fn destructive_changes_to_an_internal_topic_need_the_override_that_the_error_names() {
    let mut world = with_internal_topic(1);
    for result in destroy(&mut world) {
        assert!(
            result
                .unwrap_err()
                .to_string()
                .contains(INTERNAL_TOPIC_PROTECTION)
        );
    }
    world.set_topic_config("t1", "segment.ms", "1000");
    world.set_topic_config("t1", INTERNAL_TOPIC_PROTECTION, "false");
    assert!(destroy(&mut world).iter().all(Result::is_ok));
}

#[test]
fn an_internal_topic_cannot_be_created_with_unsafe_settings() {
    let mut world = World::with_brokers(1);
    declare(&mut world, 1, None);
    let configs = BTreeMap::from([("cleanup.policy".to_owned(), "compact,delete".to_owned())]);
    for topic in [
        CreateTopic {
            configs,
            ..new_topic(1)
        },
        CreateTopic {
            partitions: Some(2),
            ..new_topic(1)
        },
    ] {
        assert!(world.create(vec![topic])[0].is_err());
    }
    assert_eq!(world.create(vec![new_topic(1)]), [Ok(())]);
    assert_eq!(
        world.folded.topic_configs("t1").unwrap()["cleanup.policy"],
        "compact"
    );
}

#[test]
fn defaults_and_earlier_configs_do_not_apply_to_a_protected_topic() {
    let mut world = World::with_brokers(1);
    world.create_on(1, &[1]);
    world.set_topic_config("t1", "cleanup.policy", "delete");
    let unclean = [("unclean.leader.election.enable", set("true"))];
    world
        .alter(ConfigResource::ClusterDefault, &unclean)
        .unwrap();
    assert!(world.folded.unclean_leader_election_enabled("t1"));
    declare(&mut world, 1, None);
    assert!(!world.folded.unclean_leader_election_enabled("t1"));
    assert_eq!(
        world.folded.topic_configs("t1").unwrap()["cleanup.policy"],
        ""
    );
}

#[test]
fn an_internal_topics_replication_factor_grows_with_the_cluster_up_to_three() {
    let mut world = with_internal_topic(1);
    let id = part(1, 0);
    let ordinary = world.create_on(2, &[1]);
    world.start(2);
    world.start(3);
    assert_eq!(world.record(id).adding_replicas(), ids(&[2]));
    world.set_isr(id, &[1, 2]).unwrap();
    assert_eq!(world.record(id).adding_replicas(), ids(&[3]));
    world.set_isr(id, &[1, 2, 3]).unwrap();
    world.start(4);
    assert_eq!(world.record(id).replicas(), ids(&[1, 2, 3]));
    assert_eq!(world.record(ordinary).replicas(), ids(&[1]));
}

#[test]
fn an_internal_topic_grows_into_other_racks_and_skips_a_factor_equal_to_min_isr() {
    let mut world = with_internal_topic(1);
    let id = part(1, 0);
    world.set_topic_config("t1", "min.insync.replicas", "2");
    world.start(2);
    assert_eq!(world.record(id).replicas(), ids(&[1]));
    world.fence(1);
    for (broker, rack) in [(2, "a"), (3, "b"), (4, "c"), (1, "a")] {
        let mut registration = world.registration(broker);
        registration.rack = Some(rack.to_owned());
        world.register(registration);
        world.unfence(broker);
    }
    assert_eq!(world.record(id).replicas(), ids(&[1, 3, 4]));
}

#[test]
fn an_internal_topic_keeps_a_configured_factor_and_an_operators_reassignment() {
    let mut world = with_internal_topic(1);
    let id = part(1, 0);
    declare(&mut world, 1, Some(1));
    declare(&mut world, 2, None);
    world.start(2);
    assert_eq!(world.record(id).replicas(), ids(&[1]));

    declare(&mut world, 1, None);
    world.start(1);
    world.reassign(id, None).unwrap();
    world.start(2);
    assert_eq!(world.record(id).replicas(), ids(&[1]));

    // The operator lowered the replication factor only to remove broker 2.
    world.fence(2);
    world.apply(Command::UnregisterBroker {
        broker_id: BrokerId(2),
    });
    world.start(3);
    assert_eq!(world.record(id).replicas(), ids(&[1, 3]));
}
