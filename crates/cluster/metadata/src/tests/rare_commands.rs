//! The parts of the golden metadata log that the random histories lack. They run only when that log
//! is written, and their outcomes are checked by its hashes.

use ottla_access::{
    Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, QuotaEntity, QuotaKind,
    ResourceType,
};
use ottla_types::{
    BrokerId, FlushMode, LeaderEpoch, Level, ProducerEpoch, ProducerId, ScramCredential,
    ScramMechanism, SecretBytes,
};

use super::world::{World, new_topic, topic_id};
use super::{internal, quorum, stale, strays, undelete};
use crate::{
    AlterConfigOp, Command, ConfigResource, ControllerAddress, CreatePartitions, CreateTopic,
    DeleteTopic, ElectionKind, GROUP_CONFIG_OWNER, INTERNAL_TOPIC_PROTECTION, InternalTopicSpec,
    MissedMarker, QuorumCommand, QuotaAlteration, Registration, ScramChange, TopicRef,
};

pub(super) fn rare_commands() -> Vec<World> {
    let mut worlds = vec![
        single_commands(),
        racks(),
        partition_limit(),
        configs(),
        protection(),
        unclean_defaults(),
    ];
    let cluster = (ConfigResource::ClusterDefault, "10");
    let broker = (ConfigResource::Broker(BrokerId(1)), "1");
    worlds.push(power_cut(FlushMode::Fsync, &[]));
    worlds.push(power_cut(FlushMode::PageCache, &[]));
    worlds.push(power_cut(FlushMode::Fsync, &[cluster, broker]));
    worlds
}

fn alter(world: &mut World, resource: &ConfigResource, key: &str, op: AlterConfigOp) {
    drop(world.alter(resource.clone(), &[(key, op)]));
}

fn set(world: &mut World, resource: &ConfigResource, key: &str, value: &str) {
    alter(world, resource, key, AlterConfigOp::Set(value.to_owned()));
}

fn topic(number: u128) -> ConfigResource {
    ConfigResource::Topic(format!("t{number}"))
}

fn placed(number: u128, partitions: i32, replication_factor: Option<i16>) -> CreateTopic {
    CreateTopic {
        partitions: Some(partitions),
        replication_factor,
        seed: u64::try_from(number).unwrap() * 7,
        ..new_topic(number)
    }
}

fn grow(world: &mut World, number: u128, count: i32) {
    let topics = vec![CreatePartitions {
        name: format!("t{number}"),
        count,
        assignments: Vec::new(),
        seed: count.unsigned_abs().into(),
    }];
    world.apply(Command::CreatePartitions {
        topics,
        validate_only: false,
    });
}

fn racks() -> World {
    let start = |world: &mut World, id, rack: Option<&str>| {
        let rack = rack.map(str::to_owned);
        let registration = Registration {
            rack,
            ..world.registration(id)
        };
        world.register(registration);
        world.unfence(id);
    };
    let mut world = World::with_brokers(0);
    start(&mut world, 1, Some("a"));
    internal::declare(&mut world, 1, None);
    let spec = InternalTopicSpec {
        name: "t2".to_owned(),
        single_partition: false,
        replication_factor: Some(5),
    };
    world.apply(Command::DeclareInternalTopics(BrokerId(1), vec![spec]));
    world.create(vec![placed(1, 1, None), placed(2, 4, Some(1))]);
    for (id, rack) in [(2, "a"), (3, "b"), (4, "a"), (5, "b"), (6, "c")] {
        start(&mut world, id, Some(rack));
        let image = world.folded.clone();
        for (id, record) in image
            .partitions()
            .filter(|(_, record)| record.is_reassigning())
        {
            let isr = Vec::from_iter(record.replicas().iter().map(|id| id.get()));
            world.set_isr(id, &isr).unwrap();
        }
    }
    for round in 1..=4 {
        match round {
            2 => world.fence(6),
            3 => world.report_space(3, true),
            4 => start(&mut world, 7, None),
            _ => {}
        }
        let topics = (1..=7).map(|factor: i16| {
            placed(
                10 * round + u128::from(factor.unsigned_abs()),
                7,
                Some(factor),
            )
        });
        world.create(topics.collect());
        grow(&mut world, 10 * round + 2, 12);
        grow(&mut world, 10 * round + 3, 20);
    }
    world
}

fn partition_limit() -> World {
    let owned = |number, partitions, owner: &str| CreateTopic {
        owner: owner.to_owned(),
        ..placed(number, partitions, None)
    };
    let mut world = World::with_brokers(1);
    world.create(vec![owned(1, 1, "a"), owned(2, 1, "b")]);
    set(
        &mut world,
        &ConfigResource::ControllerFile,
        "ottla.partitions.max",
        "16",
    );
    // These commands exceed the tenants' shares of the partition limit, one partition at a time.
    (10..=14).for_each(|count| grow(&mut world, 1, count));
    (2..=6).for_each(|count| grow(&mut world, 2, count));
    world.create(vec![owned(3, 1, "c"), owned(4, 1, "d"), owned(5, 2, "")]);
    let deletion = undelete::delete(&mut world, 1);
    world.create(vec![owned(6, 5, "a")]);
    world.apply(Command::PurgeTopics(vec![deletion]));
    world.create(vec![owned(6, 5, "a")]);
    // Together with its key, this config value is charged as exactly one partition.
    let large = "x".repeat((8 << 10) - 1);
    for (key, value) in [
        ("a", &large[1..]),
        ("a", &large),
        ("b", &large),
        ("c", &large),
    ] {
        set(&mut world, &topic(6), key, value);
    }
    set(
        &mut world,
        &ConfigResource::ClusterDefault,
        "ottla.partitions.max",
        "30",
    );
    let configs = [("a".to_owned(), large)].into();
    world.create(vec![CreateTopic {
        configs,
        ..owned(7, 1, "e")
    }]);
    undelete::delete(&mut world, 7);
    (12..=17).for_each(|count| grow(&mut world, 6, count));
    world
}

fn configs() -> World {
    let mut world = World::with_brokers(2);
    world.create_on(1, &[1, 2]);
    let lists = || ("a, b".to_owned(), "b,c ,c".to_owned());
    let append = |(base, value)| AlterConfigOp::Append { base, value };
    let subtract = |(base, value)| AlterConfigOp::Subtract { base, value };
    let group = ConfigResource::Group("g".to_owned());
    for resource in [
        topic(1),
        topic(9),
        ConfigResource::Broker(BrokerId(2)),
        ConfigResource::Broker(BrokerId(9)),
        ConfigResource::ClusterDefault,
        ConfigResource::ControllerFile,
        ConfigResource::BrokerFile(BrokerId(2)),
        ConfigResource::BrokerFile(BrokerId(9)),
        ConfigResource::Group(String::new()),
        group.clone(),
    ] {
        let delete = || AlterConfigOp::Delete;
        for op in [
            append(lists()),
            subtract(lists()),
            delete(),
            subtract(lists()),
        ] {
            alter(&mut world, &resource, "list", op);
        }
        set(&mut world, &resource, "min.insync.replicas", "0");
        set(&mut world, &resource, "min.insync.replicas", "2");
        alter(&mut world, &resource, "min.insync.replicas", delete());
    }
    drop(world.alter(topic(1), &[("a", append(lists())), ("a", append(lists()))]));
    set(&mut world, &topic(1), "", "a");
    for (key, value) in [("max", "5"), ("min", "6"), ("min", "5"), ("max", "4")] {
        set(
            &mut world,
            &topic(1),
            &format!("{key}.compaction.lag.ms"),
            value,
        );
    }
    // A group's configs get a new owner only by a change that enlarges them.
    for (owner, key, value) in [
        ("a", "k", Some("1")),
        ("b", "k", Some("2")),
        ("b", "l", Some("3")),
        ("c", "k", None),
        ("c", "l", None),
        ("c", "list", None),
    ] {
        let op = value.map_or(AlterConfigOp::Delete, |text| {
            AlterConfigOp::Set(text.to_owned())
        });
        let owner = (GROUP_CONFIG_OWNER, AlterConfigOp::Set(owner.to_owned()));
        drop(world.alter(group.clone(), &[(key, op), owner]));
    }
    undelete::delete(&mut world, 1);
    world.fence(2);
    world.apply(Command::UnregisterBroker {
        broker_id: BrokerId(2),
    });
    world.start(2);
    world
}

fn protection() -> World {
    let mut world = World::with_brokers(3);
    internal::declare(&mut world, 1, None);
    let with = |key: &str, value: &str| CreateTopic {
        configs: [(key.to_owned(), value.to_owned())].into(),
        ..placed(1, 1, None)
    };
    for topic in [
        placed(1, 2, None),
        with("cleanup.policy", "delete"),
        with("retention.ms", "1"),
    ] {
        world.create(vec![topic]);
    }
    set(
        &mut world,
        &ConfigResource::ClusterDefault,
        "unclean.leader.election.enable",
        "true",
    );
    let id = super::world::part(1, 0);
    for is_protected in ["true", "false"] {
        set(
            &mut world,
            &topic(1),
            INTERNAL_TOPIC_PROTECTION,
            is_protected,
        );
        for (key, value) in [
            ("cleanup.policy", "compact,delete"),
            ("retention.ms", "2"),
            ("retention.bytes", "2"),
            ("retention.bytes", "-1"),
            ("unclean.leader.election.enable", "true"),
        ] {
            set(&mut world, &topic(1), key, value);
        }
        set(&mut world, &topic(1), "min.insync.replicas", "1");
        let leader = world.record(id).leader().unwrap().get();
        world.set_isr(id, &[leader]).unwrap();
        world.fence(leader);
        world.elect(ElectionKind::Unclean, Some(&[("t1", 0)]));
        world.start(leader);
        drop(world.reassign(id, Some(&[leader])));
        grow(&mut world, 1, 2);
        set(&mut world, &topic(1), INTERNAL_TOPIC_PROTECTION, "true");
        set(
            &mut world,
            &topic(1),
            INTERNAL_TOPIC_PROTECTION,
            is_protected,
        );
        let topics = vec![DeleteTopic {
            topic: TopicRef::Id(topic_id(1)),
            delay: None,
        }];
        world.apply(Command::DeleteTopics { topics });
    }
    world
}

/// The cluster's dynamic default overrides the controller's static config.
fn unclean_defaults() -> World {
    let mut world = World::with_brokers(2);
    for (number, resource, value) in [
        (1, ConfigResource::ControllerFile, "true"),
        (2, ConfigResource::ClusterDefault, "false"),
    ] {
        set(
            &mut world,
            &resource,
            "unclean.leader.election.enable",
            value,
        );
        let id = world.create_on(number, &[1, 2]);
        world.set_isr(id, &[1]).unwrap();
        world.fence(1);
        world.report_log(2, id, 0, 5);
        world.start(1);
    }
    world
}

fn power_cut(unset: FlushMode, defaults: &[(ConfigResource, &str)]) -> World {
    let mut world = World::with_brokers(3);
    let partitions = [1, 2, 3].map(|number| world.create_on(number, &[1, 2, 3]));
    set(&mut world, &topic(1), "flush.messages", "1");
    set(&mut world, &topic(2), "flush.messages", "10");
    for (resource, value) in defaults {
        set(&mut world, resource, "log.flush.interval.messages", value);
    }
    (1..=3).rev().for_each(|broker| world.fence(broker));
    for broker in [2, 1, 3] {
        world.restart_after_power_cut(broker, unset);
        for id in partitions {
            world.report_log(broker, id, 0, broker.into());
        }
    }
    world
}

fn single_commands() -> World {
    let mut world = World::with_brokers(2);
    internal::declare(&mut world, 1, None);
    world.create_on(1, &[1, 2]);
    world.start(3);
    let id = world.create_on(3, &[1, 2, 3]);
    strays::import(&mut world, strays::topic(2), 0, 2, 7);
    let deletions = [3, 2].map(|number| undelete::delete(&mut world, number));
    let marker = MissedMarker {
        producer_id: ProducerId(1),
        producer_epoch: ProducerEpoch::ZERO,
        commit: true,
        coordinator_epoch: LeaderEpoch::ZERO,
        leader_epoch: world.folded.soft_deleted_topics[&topic_id(3)].partitions[&id.partition]
            .leader_epoch(),
    };
    world.apply(Command::RecordMissedMarkers(vec![(id, marker)]));
    undelete::undelete(&mut world, deletions[0], &[1, 2, 3]);
    let leader_epoch = world.record(id).leader_epoch();
    stale::report(&mut world, 2, id, leader_epoch);
    let key = SecretBytes(vec![1]);
    let credential = ScramCredential {
        salt: vec![2],
        iterations: 4096,
        stored_key: key.clone(),
        server_key: key.clone(),
    };
    let upsert = ScramChange::Upsert(ScramMechanism::Sha256, credential);
    let acl = Acl {
        resource_type: ResourceType::Topic,
        resource_name: "t".to_owned(),
        pattern_type: PatternType::Prefixed,
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Deny,
    };
    let template = acl.clone();
    let other = |name: &str| Acl {
        resource_name: name.to_owned(),
        pattern_type: PatternType::Literal,
        ..template.clone()
    };
    let filter = |pattern| AclFilter {
        resource_name: Some("t1".to_owned()),
        pattern,
        ..AclFilter::default()
    };
    let address = ControllerAddress {
        host: "h".to_owned(),
        port: 9093,
    };
    let add_voter = |id| {
        Command::Quorum(QuorumCommand::AddVoter {
            node_id: BrokerId(id),
            directory_id: None,
            address: address.clone(),
        })
    };
    let kind = QuotaKind::ConnectionCreation;
    let quota = QuotaAlteration {
        entity: QuotaEntity::Ip("::1".parse().ok()),
        values: [(kind, kind.value(5.0).ok())].into(),
    };
    for command in [
        Command::PurgeTopics(deletions.into()),
        Command::Activate {
            id: uuid::Uuid::from_u128(1),
        },
        Command::Activate {
            id: uuid::Uuid::from_u128(2),
        },
        Command::AlterScram {
            changes: vec![("a".to_owned(), upsert)],
            decoy_key: key,
        },
        Command::Barrier,
        Command::CreateAcls(vec![acl.clone(), other("t1"), other("*"), other("u"), acl]),
        Command::DeleteAcls(vec![filter(PatternFilter::Exact(PatternType::Prefixed))]),
        Command::DeleteAcls(vec![
            filter(PatternFilter::Any),
            filter(PatternFilter::Match),
        ]),
        Command::DeleteAcls(vec![AclFilter::default()]),
        Command::AlterQuotas(vec![quota]),
        Command::AdvanceCounters {
            producer_id: Some(ProducerId(1 << 50)),
            leader_epochs: vec![(id, LeaderEpoch::saturating(99))],
        },
        add_voter(3),
        add_voter(3),
        Command::Quorum(QuorumCommand::SetVoters(
            [(BrokerId(3), address.clone())].into(),
        )),
        Command::Quorum(QuorumCommand::RemoveVoter {
            node_id: BrokerId(3),
            directory_id: None,
        }),
        add_voter(3),
    ] {
        world.apply(command);
    }
    let levels = [Level::FEATURE, "transaction.version"].map(|name| (name.to_owned(), 1));
    world.apply(Command::UpdateFeatures {
        levels: levels.into(),
        validate_only: false,
    });
    quorum::recover(&mut world, 1);
    world
}
