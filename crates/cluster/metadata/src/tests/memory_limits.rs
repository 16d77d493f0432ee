//! The limits on the metadata that follow the memory of the nodes.

use std::ops::Range;

use ottla_access::{
    Acl, AclFilter, EntityName, Operation, PatternType, Permission, QuotaEntity, QuotaKind,
    ResourceType,
};
use ottla_types::{BrokerId, ScramCredential, ScramMechanism, SecretBytes};

use super::world::{World, new_topic};
use crate::{
    AlterConfigOp, Command, CommandError, ConfigAlteration, ConfigResource, CreateTopic,
    GROUP_CONFIG_OWNER, Growth, NODE_MEMORY, QuotaAlteration, ScramChange,
};

fn set(resource: ConfigResource, configs: Vec<(String, String)>) -> Command {
    let ops = configs.into_iter();
    let ops = ops.map(|(key, value)| (key, AlterConfigOp::Set(value)));
    Command::AlterConfigs {
        alterations: vec![ConfigAlteration {
            resource,
            ops: ops.collect(),
        }],
        validate_only: false,
    }
}

fn publish_memory(world: &mut World, broker: i32, mebibytes: usize) {
    let memory = (NODE_MEMORY.to_owned(), (mebibytes << 20).to_string());
    world.apply(set(
        ConfigResource::BrokerFile(BrokerId(broker)),
        vec![memory],
    ));
}

/// Returns a cluster of a large broker and one of 1 MiB.
fn small_cluster() -> World {
    let mut world = World::with_brokers(2);
    publish_memory(&mut world, 1, 8_192);
    publish_memory(&mut world, 2, 1);
    world
}

fn check(world: &World, command: &Command, pending: &[&Growth]) -> Result<Growth, CommandError> {
    assert!(command.may_grow_metadata());
    let image = world.state.image();
    image.check_growth(command, &world.live, pending)
}

fn acls(numbers: Range<usize>) -> Command {
    let acl = |number| Acl {
        resource_type: ResourceType::Topic,
        resource_name: format!("t{number}"),
        pattern_type: PatternType::Literal,
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    Command::CreateAcls(numbers.map(acl).collect())
}

fn users(numbers: Range<usize>) -> Command {
    let key = SecretBytes(vec![1]);
    let credential = ScramCredential {
        salt: vec![2],
        iterations: 4096,
        stored_key: key.clone(),
        server_key: key.clone(),
    };
    let change = ScramChange::Upsert(ScramMechanism::Sha256, credential);
    Command::AlterScram {
        changes: Vec::from_iter(numbers.map(|number| (format!("u{number}"), change.clone()))),
        decoy_key: key,
    }
}

fn quotas(numbers: Range<usize>) -> Command {
    let alteration = |number| QuotaAlteration {
        entity: QuotaEntity::Client {
            user: EntityName::Named(format!("u{number}").into()),
            client_id: EntityName::Absent,
        },
        values: [(QuotaKind::Fetch, QuotaKind::Fetch.value(5.0).ok())].into(),
    };
    Command::AlterQuotas(numbers.map(alteration).collect())
}

fn keys(numbers: Range<usize>) -> Vec<(String, String)> {
    Vec::from_iter(numbers.map(|number| (format!("k{number}"), "v".to_owned())))
}

fn broker_configs(numbers: Range<usize>) -> Command {
    set(ConfigResource::ClusterDefault, keys(numbers))
}

fn group_configs(numbers: Range<usize>) -> Command {
    let mut configs = keys(numbers);
    configs.push((GROUP_CONFIG_OWNER.to_owned(), "User:a".to_owned()));
    set(ConfigResource::Group("g".to_owned()), configs)
}

fn topics_of(owner: &str, numbers: Range<usize>, validate_only: bool) -> Command {
    let topic = |number| CreateTopic {
        owner: owner.to_owned(),
        ..new_topic(number as u128)
    };
    Command::CreateTopics {
        topics: numbers.map(topic).collect(),
        validate_only,
    }
}

fn topics(numbers: Range<usize>) -> Command {
    topics_of("User:a", numbers, false)
}

#[test]
fn each_part_of_the_metadata_is_limited_by_the_smallest_node_and_only_its_growth_is_refused() {
    for (resource, add) in [
        ("acl_bytes", acls as fn(Range<usize>) -> Command),
        ("scram_user_bytes", users),
        ("quota_bytes", quotas),
        ("broker_config_bytes", broker_configs),
        ("group_config_bytes", group_configs),
        ("partitions", topics),
    ] {
        let mut world = small_cluster();
        check(&world, &add(0..10), &[]).unwrap();
        let refusal = check(&world, &add(0..200), &[]).unwrap_err().to_string();
        assert!(
            refusal.contains(resource) && refusal.contains("1 MiB"),
            "{refusal}"
        );
        // Applying a command checks none of these limits.
        world.apply(add(0..200));
        check(&world, &add(0..200), &[]).unwrap();
        check(&world, &add(200..201), &[]).unwrap_err();
        publish_memory(&mut world, 2, 256);
        check(&world, &add(200..201), &[]).unwrap();
    }
}

#[test]
fn deleting_makes_room_again() {
    let mut world = small_cluster();
    world.apply(acls(0..200));
    let delete = Command::DeleteAcls(vec![AclFilter::default()]);
    assert!(!delete.may_grow_metadata());
    world.apply(delete);
    check(&world, &acls(0..50), &[]).unwrap();
}

#[test]
fn commands_that_are_in_flight_count() {
    let world = small_cluster();
    let first = check(&world, &acls(0..50), &[]).unwrap();
    check(&world, &acls(50..100), &[]).unwrap();
    check(&world, &acls(50..100), &[&first]).unwrap_err();
}

#[test]
fn the_limit_on_partitions_leaves_room_for_others_and_yields_to_the_operator() {
    let mut world = small_cluster();
    world.apply(topics(0..24));
    check(&world, &topics_of("User:a", 24..25, true), &[]).unwrap_err();
    check(&world, &topics_of("User:b", 24..25, false), &[]).unwrap();
    check(&world, &topics_of("", 24..100, false), &[]).unwrap();
    let limit = ("ottla.partitions.max".to_owned(), "1000".to_owned());
    world.apply(set(ConfigResource::ClusterDefault, vec![limit]));
    check(&world, &topics(24..100), &[]).unwrap();
}
