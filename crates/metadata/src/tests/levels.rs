//! The rules of `ottla.version`, and the results of a stored metadata log at each level.

use std::{collections::BTreeSet, fmt::Write as _};

use ottla_access::{Acl, Operation, PatternType, Permission, QuotaEntity, QuotaKind, ResourceType};
use ottla_types::{
    BrokerId, LeaderEpoch, Level, Levels, ProducerEpoch, ProducerId, ScramCredential,
    ScramMechanism, SecretBytes,
};
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};

use super::world::{World, topic_id};
use super::{histories, internal, quorum, stale, steps::step, strays, undelete};
use crate::{
    ClusterState, Command, CommandError, MissedMarker, Outcome, QuorumCommand, QuotaAlteration,
    Record, Registration, ScramChange, codec,
};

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
fn finalizing_and_rolling_back_exclude_each_other() {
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
        codec::encode(&Vec::from_iter(
            (0..16).map(log).chain([rare_commands().log]),
        ))
    });
    let logs: Vec<Vec<(u64, Command, BTreeSet<BrokerId>)>> = codec::decode(&logs).unwrap();
    let mut results = String::new();
    for (number, log) in logs.iter().enumerate() {
        let mut state = ClusterState::default();
        for (index, command, live) in log {
            let records = state.apply(*index, command, live).records;
            if !records.is_empty() {
                let name = format!("{command:?}");
                let name = name.split([' ', '(']).next().unwrap();
                let hash = hash(&Record::encode_all(&records));
                writeln!(results, "{number}.{index} {name} {hash:08x}").unwrap();
            }
        }
        writeln!(results, "{number} snapshot {:08x}", hash(&state.encode())).unwrap();
    }
    ottla_golden::check_text(Level::V1, "metadata-results", &results);
}

/// Applies the commands that the random histories lack.
fn rare_commands() -> World {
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
        leader_epoch: world.folded.retained_topics[&topic_id(3)].partitions[&id.partition]
            .leader_epoch,
    };
    world.apply(Command::RecordMissedMarkers(vec![(id, marker)]));
    undelete::undelete(&mut world, deletions[0], &[1, 2, 3]);
    let leader_epoch = world.record(id).leader_epoch;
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
        Command::CreateAcls(vec![acl]),
        Command::AlterQuotas(vec![quota]),
        Command::AdvanceCounters {
            producer_id: Some(ProducerId(1 << 50)),
            leader_epochs: vec![(id, LeaderEpoch::saturating(99))],
        },
        Command::Quorum(QuorumCommand::RemoveVoter {
            node_id: BrokerId(3),
            directory_id: None,
        }),
    ] {
        world.apply(command);
    }
    finalize(&mut world, 1, false).unwrap();
    quorum::recover(&mut world, 1);
    world
}

/// The 32-bit FNV-1a hash, which is stable across builds.
fn hash(bytes: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, step)
}
