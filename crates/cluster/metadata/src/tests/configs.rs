//! Tests of dynamic config changes (KIP-339, KIP-966).

use ottla_types::BrokerId;

use super::world::{World, new_topic};
use crate::{
    AlterConfigOp, Command, CommandError, ConfigAlteration, ConfigResource, Image, Outcome,
};

#[test]
fn list_configs_support_append_and_subtract() {
    let mut world = World::with_brokers(1);
    assert_eq!(world.create(vec![new_topic(1)]), vec![Ok(())]);
    let topic = || ConfigResource::Topic("t1".to_owned());
    let append = |value: &str| AlterConfigOp::Append {
        base: "delete".into(),
        value: value.into(),
    };
    let subtract = |value: &str| AlterConfigOp::Subtract {
        base: "delete".into(),
        value: value.into(),
    };
    let value = |world: &World| {
        let configs = world
            .state
            .image()
            .configs_of(&topic())
            .cloned()
            .unwrap_or_default();
        configs.get("cleanup.policy").cloned()
    };
    let key = "cleanup.policy";
    world
        .alter(topic(), &[(key, append("compact,delete"))])
        .unwrap();
    assert_eq!(value(&world).as_deref(), Some("delete,compact"));
    world
        .alter(topic(), &[(key, subtract("delete, absent"))])
        .unwrap();
    assert_eq!(value(&world).as_deref(), Some("compact"));
    world
        .alter(topic(), &[(key, AlterConfigOp::Delete)])
        .unwrap();
    assert_eq!(value(&world), None);
}

#[test]
fn all_config_changes_of_a_resource_are_applied_or_none() {
    let mut world = World::with_brokers(1);
    assert_eq!(world.create(vec![new_topic(1)]), vec![Ok(())]);
    let topic = ConfigResource::Topic("t1".to_owned());
    let set = |value: &str| AlterConfigOp::Set(value.to_owned());
    let rejected = world.alter(
        topic.clone(),
        &[
            ("retention.ms", set("1")),
            ("min.insync.replicas", set("none")),
        ],
    );
    assert!(matches!(rejected, Err(CommandError::InvalidConfig(_))));
    let long = "x".repeat(32_768);
    let rejected = world.alter(topic.clone(), &[("a", set("1")), ("b", set(&long))]);
    assert!(matches!(rejected, Err(CommandError::InvalidConfig(_))));
    let rejected = world.alter(topic.clone(), &[("a", set("1")), ("a", set("1"))]);
    assert!(matches!(rejected, Err(CommandError::InvalidRequest(_))));
    assert!(world.state.image().configs.is_empty());

    let one = ConfigAlteration {
        resource: topic.clone(),
        ops: vec![("a".into(), set("1"))],
    };
    let other = ConfigAlteration {
        resource: ConfigResource::ClusterDefault,
        ..one.clone()
    };
    let alterations = vec![one.clone(), other, one];
    let outcome = world.apply(Command::AlterConfigs {
        alterations,
        validate_only: false,
    });
    let Outcome::AlteredConfigs(results) = outcome else {
        panic!("{outcome:?}")
    };
    let verdicts: Vec<_> = results.iter().map(Result::is_ok).collect();
    assert_eq!(verdicts, [false, true, false]);
}

#[test]
fn min_isr_is_the_same_for_every_broker() {
    let mut world = World::with_brokers(1);
    let key = "min.insync.replicas";
    let set = AlterConfigOp::Set("2".to_owned());
    let rejected = world.alter(ConfigResource::Broker(BrokerId(1)), &[(key, set.clone())]);
    assert!(matches!(rejected, Err(CommandError::InvalidConfig(_))));
    assert_eq!(
        world.alter(ConfigResource::ClusterDefault, &[(key, set)]),
        Ok(())
    );
    let rejected = world.alter(
        ConfigResource::ClusterDefault,
        &[(key, AlterConfigOp::Delete)],
    );
    assert!(matches!(rejected, Err(CommandError::InvalidConfig(_))));
    let image = world.state.image();
    assert_eq!(
        [1, 2, 3, 4].map(|rf| image.min_insync_replicas("t", rf)),
        [1, 2, 2, 2]
    );
    assert_eq!(
        [1, 2, 3, 4].map(|rf| Image::default().min_insync_replicas("t", rf)),
        [1, 1, 2, 2]
    );
    let unknown = ConfigResource::Broker(BrokerId(9));
    let rejected = world.alter(unknown, &[("a", AlterConfigOp::Delete)]);
    assert_eq!(
        rejected,
        Err(CommandError::BrokerNotRegistered(BrokerId(9)))
    );
}

#[test]
fn the_controllers_static_config_allows_unclean_elections_unless_a_dynamic_config_is_set() {
    let mut world = World::with_brokers(2);
    let key = "unclean.leader.election.enable";
    let set = |value: &str| AlterConfigOp::Set(value.to_owned());
    let enabled = |world: &World| {
        let image = world.state.image();
        (
            image.unclean_leader_election_enabled("t1"),
            image.unclean_leader_election_enabled("t2"),
        )
    };
    let id = world.create_on(1, &[1, 2]);
    let careful = world.create_on(2, &[1, 2]);
    world.set_topic_config("t2", key, "false");
    world
        .alter(ConfigResource::ControllerFile, &[(key, set("true"))])
        .unwrap();
    assert_eq!(enabled(&world), (true, false));
    world.fence(2);
    world.fence(1);
    world.start(2);
    let leader = |id| world.record(id).leader();
    assert_eq!(
        (leader(id), leader(careful)),
        (Some(ottla_types::BrokerId(2)), None)
    );
    world
        .alter(ConfigResource::ClusterDefault, &[(key, set("false"))])
        .unwrap();
    assert_eq!(enabled(&world), (false, false));
    world
        .alter(
            ConfigResource::ClusterDefault,
            &[(key, AlterConfigOp::Delete)],
        )
        .unwrap();
    assert_eq!(enabled(&world), (true, false));
}

#[test]
fn group_configs_are_charged_to_the_tenant_that_enlarged_them() {
    let mut world = World::with_brokers(1);
    let group = |number: usize| ConfigResource::Group(format!("{number:032000}"));
    let mut alter = |tenant: &str, number, op| {
        let owner = AlterConfigOp::Set(tenant.to_owned());
        let ops = [("a", op), (crate::GROUP_CONFIG_OWNER, owner)];
        world.alter(group(number), &ops).map(drop)
    };
    let set = |bytes| AlterConfigOp::Set("1".repeat(bytes));
    let accepted = (0..500).take_while(|at| alter("a", *at, set(32_000)).is_ok());
    assert_eq!(accepted.count(), 387, "three quarters of 32 MiB");
    assert!((387..400).all(|at| alter("b", at, set(32_000)).is_ok()));
    assert!(alter("a", 0, set(32_001)).is_err());
    assert_eq!(alter("a", 0, set(1)), Ok(()));
    assert_eq!(alter("a", 0, AlterConfigOp::Delete), Ok(()));
    assert_eq!(
        world.state.image().configs_of(&group(0)),
        None,
        "no owner is left"
    );
}

#[test]
fn partitions_and_large_configs_are_charged_to_the_creator_of_the_topic() {
    let mut world = World::with_brokers(1);
    let limit = [("ottla.partitions.max", AlterConfigOp::Set("40".to_owned()))];
    world.alter(ConfigResource::ClusterDefault, &limit).unwrap();
    let topic = |number, owner: &str, partitions| crate::CreateTopic {
        partitions: Some(partitions),
        owner: owner.to_owned(),
        ..new_topic(number)
    };
    let topics = vec![
        topic(1, "a", 30),
        topic(2, "a", 1),
        topic(3, "b", 7),
        topic(4, "", 9),
    ];
    let created = Vec::from_iter(world.create(topics).iter().map(Result::is_ok));
    assert_eq!(created, [true, false, true, true]);

    let mut set = |bytes| {
        let ops = [("a", AlterConfigOp::Set("1".repeat(bytes)))];
        world.alter(ConfigResource::Topic("t1".to_owned()), &ops)
    };
    assert!(set(100).is_ok() && set(10_000).is_err());
    let topics = vec![crate::CreatePartitions {
        name: "t1".to_owned(),
        count: 31,
        assignments: Vec::new(),
        seed: 0,
    }];
    let outcome = world.apply(Command::CreatePartitions {
        topics,
        validate_only: false,
    });
    assert!(matches!(&outcome, Outcome::CreatedPartitions(results) if results[0].is_err()));
}

#[test]
fn one_command_may_change_only_a_limited_size_of_list_configs() {
    let mut world = World::with_brokers(1);
    world.create((1..=40).map(new_topic).collect());
    let base = "a,".repeat(8_000);
    let value = "b,".repeat(8_000);
    let alteration = |number| ConfigAlteration {
        resource: ConfigResource::Topic(format!("t{number}")),
        ops: vec![(
            "list".to_owned(),
            AlterConfigOp::Subtract {
                base: base.clone(),
                value: value.clone(),
            },
        )],
    };
    let outcome = world.apply(Command::AlterConfigs {
        alterations: (1..=40).map(alteration).collect(),
        validate_only: false,
    });
    let accepted = |results: &[Result<(), _>]| results.iter().flatten().count();
    assert!(matches!(&outcome, Outcome::AlteredConfigs(results) if accepted(results) == 32));
}
