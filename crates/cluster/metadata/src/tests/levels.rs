//! The rules of `ottla.version`, and the results of a stored metadata log at each level.

use std::{collections::BTreeSet, fmt::Write as _};

use ottla_types::{BrokerId, Level, Levels};
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};

use super::{histories, rare_commands::rare_commands, steps::step, world::World};
use crate::{ClusterState, Command, CommandError, Outcome, Record, Registration, codec};

fn register(world: &mut World, id: i32, supported_levels: Levels) -> Outcome {
    world.live.remove(&BrokerId(id));
    let registration = Registration {
        supported_levels,
        ..world.registration(id)
    };
    world.apply(Command::RegisterBroker(registration))
}

fn finalize(world: &mut World, level: i16, validate_only: bool) -> Result<(), String> {
    let levels = [(Level::FEATURE, level), ("transaction.version", level)];
    let levels = levels.map(|(name, level)| (name.to_owned(), level)).into();
    match world.apply(Command::UpdateFeatures {
        levels,
        validate_only,
    }) {
        Outcome::Refused(error) => Err(error.to_string()),
        _ => Ok(()),
    }
}

const OLD: Levels = Levels {
    min: Level::V1,
    max: Level::V1,
};
const NEW: Levels = Levels {
    min: Level::V1,
    max: Level::V2,
};

#[test]
fn a_level_is_not_finalized_with_an_older_broker_and_no_older_broker_registers_after() {
    let mut world = World::with_brokers(0);
    register(&mut world, 1, NEW);
    register(&mut world, 2, NEW);
    assert_eq!(finalize(&mut world, 2, true), Ok(()));
    let needed = CommandError::LevelNotFinalized(Level::V2);
    assert_eq!(world.state.image().require_level(Level::V2), Err(needed));

    register(&mut world, 2, OLD);
    let refusal = finalize(&mut world, 2, false).unwrap_err();
    assert!(
        refusal.contains("to 2: broker 2 supports only level 1 (it is fenced"),
        "{refusal}"
    );

    register(&mut world, 2, NEW);
    assert_eq!(finalize(&mut world, 2, false), Ok(()));
    assert_eq!(world.state.image().require_level(Level::V2), Ok(()));
    for id in [2, 3] {
        let refusal = CommandError::UnsupportedLevel(OLD.check(Level::V2).unwrap_err());
        assert_eq!(register(&mut world, id, OLD), Outcome::Refused(refusal));
    }
    assert_eq!(finalize(&mut world, 2, false), Ok(()), "a retry");
    for lower in [1, 0, -1] {
        assert!(
            finalize(&mut world, lower, false)
                .unwrap_err()
                .contains("cannot be lowered")
        );
    }
}

#[test]
fn a_migration_fences_the_older_brokers_for_good() {
    let mut world = World::with_brokers(0);
    let unfence = |world: &mut World| {
        let broker_id = BrokerId(1);
        let broker_epoch = world.state.image().brokers[&broker_id].epoch;
        world.apply(Command::UnfenceBroker {
            broker_id,
            broker_epoch,
        })
    };
    register(&mut world, 1, OLD);
    assert_eq!(unfence(&mut world), Outcome::Done);

    for level in [Level::V5, Level::V5, Level::V4] {
        assert_eq!(world.apply(Command::Migrate { level }), Outcome::Done);
        assert_eq!(world.state.image().level(), Level::V5);
        assert!(world.state.image().brokers[&BrokerId(1)].fenced);
    }
    let refusal = CommandError::UnsupportedLevel(OLD.check(Level::V5).unwrap_err());
    assert_eq!(unfence(&mut world), Outcome::Refused(refusal.clone()));
    assert_eq!(register(&mut world, 1, OLD), Outcome::Refused(refusal));
    register(&mut world, 1, Levels::STABLE);
    assert_eq!(unfence(&mut world), Outcome::Done);
}

#[test]
fn a_repeated_bootstrap_changes_nothing() {
    let mut world = World::with_brokers(1);
    let before = world.state.to_records();
    world.apply(Command::Bootstrap {
        cluster_id: "c".to_owned(),
        features: [(Level::FEATURE.to_owned(), 2)].into(),
        formation_id: uuid::Uuid::max(),
    });
    assert_eq!(world.state.to_records(), before);
}

/// Controllers of two versions apply the same log, so a changed decision would make them diverge.
#[test]
fn golden_log_yields_the_same_records() {
    let logs = ottla_golden::load(Level::V1, "metadata-logs.bin", || {
        let mut runner = TestRunner::deterministic();
        let steps = prop::collection::vec(step(), 120);
        let log = |_| histories::run(&steps.new_tree(&mut runner).unwrap().current()).log;
        let rare = rare_commands().into_iter().map(|world| world.log);
        codec::encode(&Vec::from_iter((0..16).map(log).chain(rare)))
    });
    let logs: Vec<Vec<(u64, Command, BTreeSet<BrokerId>)>> = codec::decode(&logs).unwrap();
    let mut results = String::new();
    let mut applied = BTreeSet::new();
    for (number, log) in logs.iter().enumerate() {
        let mut state = ClusterState::default();
        for (index, command, live) in log {
            let crate::Applied { outcome, records } = state.apply(*index, command, live);
            let name = match command {
                Command::Quorum(command) => format!("{command:?}"),
                command => format!("{command:?}"),
            };
            let name = name.split([' ', '(']).next().unwrap();
            applied.insert(name.to_owned());
            let packed = Record::encode_for_brokers(&records);
            assert_eq!(Record::decode_all(&packed).unwrap(), records);
            if !records.is_empty() || outcome != Outcome::Done {
                let hash = hash(&[Record::encode_all(&records), outcome.encode()].concat());
                writeln!(results, "{number}.{index} {name} {hash:08x}").unwrap();
            }
        }
        writeln!(results, "{number} snapshot {:08x}", hash(&state.encode())).unwrap();
    }
    ottla_golden::check_text(Level::V1, "metadata-results", &results);

    let schema = String::from_utf8(ottla_golden::read(Level::V1, "schema.txt")).unwrap();
    let variants = schema.lines().filter_map(|line| {
        let (owner, name) = line.strip_suffix(" since Level::V1")?.split_once("::")?;
        ["metadata Command", "metadata QuorumCommand"]
            .contains(&owner)
            .then(|| name.to_owned())
    });
    assert_eq!(applied, variants.collect(), "every command of the level");
}

/// The 32-bit FNV-1a hash, which is stable across builds.
fn hash(bytes: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, step)
}

#[test]
fn the_encoding_for_brokers_stores_equal_partition_states_once() {
    let mut world = super::world::World::with_brokers(3);
    super::balancer::finalize(&mut world);
    let first = world.create_on(1, &[1, 2, 3]);
    let second = world.create_on(2, &[3, 2]);
    let record = |index| Record::Partition {
        id: ottla_types::PartitionId {
            partition: ottla_types::PartitionIndex(index),
            ..first
        },
        state: world
            .record(if index % 2 == 0 { first } else { second })
            .clone(),
    };
    let records = Vec::from_iter((0..1_000).map(record));
    assert!(Record::encode_for_brokers(&records).len() < 6_000);
    let mut image = world.state.image().clone();
    for record in &records {
        image.apply(record);
    }
    let packed = image.encode_for_brokers();
    assert!(packed.len() < image.encode().len() / 20);
    assert_eq!(crate::Image::decode_from_controller(&packed), Ok(image));
}
