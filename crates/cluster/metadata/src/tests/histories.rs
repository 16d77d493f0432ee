//! Random command sequences, run alongside a model of each replica's log. The model checks that a
//! cleanly elected leader has every committed record (guarantee `leader-completeness`).

use std::collections::BTreeMap;

use ottla_types::{BrokerEpoch, BrokerId, FlushMode, LeaderEpoch, PartitionId};
use proptest::prelude::*;
use uuid::Uuid;

use super::steps::{RestartKind, Step, command, step};
use super::world::{World, ids, new_topic, part};
use crate::{AlterPartition, ClusterState, Command, CreateTopic, Image, Outcome, Registration};

/// The modelled logs of one partition's replicas. Each record is represented by a number.
#[derive(Default)]
struct Disks {
    logs: BTreeMap<BrokerId, Vec<u64>>,
    /// The logs in directories that are not in use, by directory id.
    absent: BTreeMap<Vec<Uuid>, Vec<u64>>,
    committed: Vec<u64>,
    written: u64,
}

/// The members of each committed ISR proposal, by partition.
type CommittedIsrs = BTreeMap<PartitionId, Vec<BrokerId>>;

#[derive(Default)]
struct Model {
    partitions: BTreeMap<PartitionId, Disks>,
    leaders: BTreeMap<(PartitionId, LeaderEpoch), (BrokerId, BrokerEpoch)>,
}

impl Model {
    /// Updates the modelled logs after a command for wiped disks, ISR joins and elections, and
    /// checks each leader.
    fn follow(
        &mut self,
        world: &World,
        before: &ClusterState,
        wiped: Option<BrokerId>,
        asked_unclean: bool,
        committed_isrs: &CommittedIsrs,
    ) {
        let image = world.state.image();
        let former = before.image();
        self.partitions
            .retain(|id, _| image.partition(*id).is_some());
        for (id, record) in image.partitions() {
            let disks = self.partitions.entry(id).or_default();
            for (broker, now) in &image.brokers {
                let old = former.broker(*broker).map(|old| &old.directory_ids);
                if let Some(old) = old.filter(|old| **old != now.directory_ids) {
                    let log = disks.absent.remove(&now.directory_ids).unwrap_or_default();
                    let replaced = disks.logs.insert(*broker, log).unwrap_or_default();
                    disks.absent.insert(old.clone(), replaced);
                }
            }
            if let Some(wiped) = wiped {
                disks.logs.remove(&wiped);
            }
            let former = former.partition(id);
            // A replica that joins the ISR has the leader's log. A removed replica deletes its log.
            let joined = committed_isrs
                .get(&id)
                .map(Vec::as_slice)
                .unwrap_or_default();
            if let Some(leader) = former.and_then(|former| former.leader()) {
                let log = disks.logs.entry(leader).or_default().clone();
                for member in joined {
                    disks.logs.insert(*member, log.clone());
                }
            }
            disks.logs.retain(|id, _| record.replicas().contains(id));
            let unclean = former.zip(record.leader()).is_some_and(|(former, leader)| {
                !former.isr().contains(&leader)
                    && !former.elr().contains(&leader)
                    && !joined.contains(&leader)
                    && (record.last_unclean_epoch() == Some(record.leader_epoch())
                        || former
                            .absent_logs()
                            .iter()
                            .all(|log| log.broker_id != leader))
            });
            if unclean {
                assert!(
                    record.recovering()
                        && (asked_unclean || allows_unclean(image, id) || record.possible_loss()),
                    "leader-completeness: {record:?}"
                );
                *disks = Disks::default();
            }
            let Some(leader) = record.leader() else {
                continue;
            };
            let leader_log = disks.logs.entry(leader).or_default().clone();
            assert!(
                leader_log.starts_with(&disks.committed),
                "leader-completeness: broker {leader} leads {id} without all of {:?}: it has {leader_log:?}; {record:?}",
                disks.committed
            );
            // ISR members truncate and catch up until they match the leader's log.
            for member in record.isr().iter() {
                disks.logs.insert(*member, leader_log.clone());
            }
            let incarnation = (leader, image.broker(leader).unwrap().epoch);
            let seen = *self
                .leaders
                .entry((id, record.leader_epoch()))
                .or_insert(incarnation);
            assert_eq!(
                seen, incarnation,
                "epoch-fencing: two incarnations lead {id} in one epoch"
            );
        }
    }

    /// Discards the modelled log of a damaged replica once it has left the ISR and ELR.
    fn truncate(&mut self, world: &World, damaged: BrokerId, id: PartitionId) {
        let record = world.record(id);
        let counts = record.isr().contains(&damaged) || record.elr().contains(&damaged);
        if record.leader().is_some() && !counts {
            let disks = self.partitions.entry(id).or_default();
            disks.logs.remove(&damaged);
        }
    }

    /// Appends one record on every leader, and replicates and commits it if the min ISR is met.
    fn write(&mut self, world: &World) {
        let image = world.state.image();
        for (id, record) in image.partitions() {
            let Some(leader) = record.leader() else {
                continue;
            };
            let disks = self.partitions.get_mut(&id).unwrap();
            disks.written += 1;
            let number = disks.written;
            let name = image.topic_name(id.topic_id).unwrap();
            if record.isr().len() < image.min_insync_replicas(name, record.replication_factor()) {
                disks.logs.entry(leader).or_default().push(number);
                continue;
            }
            for member in record.isr().iter() {
                disks.logs.entry(*member).or_default().push(number);
            }
            disks.committed.clone_from(&disks.logs[&leader]);
        }
    }
}

/// Returns the members of the ISR proposals that a command committed.
fn committed_isrs(command: &Command, outcome: &Outcome) -> CommittedIsrs {
    let (Command::AlterPartition { partitions, .. }, Outcome::AlteredPartitions(results)) =
        (command, outcome)
    else {
        return CommittedIsrs::new();
    };
    let committed = partitions.iter().zip(results);
    let committed = committed.filter(|(_, (_, result))| result.is_ok());
    let members = |proposal: &AlterPartition| proposal.isr.iter().map(|(id, _)| *id).collect();
    committed
        .map(|(proposal, _)| (proposal.id, members(proposal)))
        .collect()
}

fn allows_unclean(image: &Image, id: PartitionId) -> bool {
    image
        .topic_name(id.topic_id)
        .is_some_and(|name| image.unclean_leader_election_enabled(name))
}

pub(super) fn run(steps: &[Step]) -> World {
    let mut world = World::with_brokers(3);
    world.create_on(900, &[1, 2, 3]);
    let mut model = Model::default();
    model.follow(
        &world,
        &world.state.clone(),
        None,
        false,
        &CommittedIsrs::new(),
    );
    let mut twin = world.state.clone();
    for step in steps {
        if matches!(step, Step::Write) {
            model.write(&world);
        }
        let Some(command) = command(&mut world, step) else {
            continue;
        };
        let before = world.state.clone();
        let outcome = world.apply(command.clone());
        // A second controller must reach the same state (guarantee `consistent-metadata`).
        assert_eq!(
            twin.apply(world.state.image().index, &command, &world.live)
                .outcome,
            outcome
        );
        assert_eq!(twin.state_hash(), world.state.state_hash());
        let lost = matches!(
            step,
            Step::Restart {
                how: RestartKind::Unclean | RestartKind::PowerCut(FlushMode::PageCache),
                ..
            }
        );
        let wiped = match (&command, &outcome) {
            (
                Command::RegisterBroker(Registration { broker_id, .. }),
                Outcome::Registered { .. },
            ) if lost => Some(*broker_id),
            // Without fsync, a failed directory may lose acknowledged records.
            (Command::FailDirectories { broker_id, .. }, Outcome::Done)
                if before
                    .image()
                    .broker(*broker_id)
                    .is_some_and(|broker| broker.default_flush_mode == FlushMode::PageCache) =>
            {
                Some(*broker_id)
            }
            _ => None,
        };
        let requested = matches!(step, Step::Elect { unclean: true, .. });
        let joined = committed_isrs(&command, &outcome);
        model.follow(&world, &before, wiped, requested, &joined);
        if let Command::ReportDamage {
            broker_id,
            partitions,
            ..
        } = &command
        {
            model.truncate(&world, *broker_id, partitions[0]);
        }
    }
    world
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn random_histories_keep_every_invariant(steps in prop::collection::vec(step(), 1..120)) {
        let world = run(&steps);
        let mut image = Image::default();
        image.fold(world.state.image().index, &world.state.to_records());
        prop_assert_eq!(&image, world.state.image());
        let snapshot = ClusterState::decode(&world.state.encode()).unwrap();
        prop_assert_eq!(&snapshot, &world.state);
    }

    #[test]
    fn random_bytes_are_never_a_command(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut versioned = vec![1];
        versioned.extend(&bytes);
        let _ = Command::decode(&bytes);
        let _ = Command::decode(&versioned);
    }
}

#[test]
fn fencing_moves_the_leaders_of_ten_thousand_partitions_in_one_command() {
    let mut world = World::with_brokers(3);
    let topics: Vec<_> = (0..10u128)
        .map(|number| CreateTopic {
            partitions: Some(1000),
            replication_factor: Some(3),
            ..new_topic(number)
        })
        .collect();
    world.create(topics);
    let led = world.state.image().partitions_led_by(BrokerId(1)).count();
    assert!(led > 3000, "{led}");
    world.fence(1);
    assert_eq!(
        world.state.image().partitions_led_by(BrokerId(1)).count(),
        0
    );
    assert_eq!(world.state.image().offline_partitions(), 0);
    assert_eq!(world.record(part(3, 0)).isr().len(), 2);
}

#[test]
fn the_model_would_notice_a_leader_that_lacks_a_record() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    let mut model = Model::default();
    model.follow(
        &world,
        &world.state.clone(),
        None,
        false,
        &CommittedIsrs::new(),
    );
    model.write(&world);
    model
        .partitions
        .get_mut(&id)
        .unwrap()
        .logs
        .insert(BrokerId(2), vec![]);
    world.fence(1);
    let state = world.state.clone();
    let verdict = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        model.follow(&world, &state, None, false, &CommittedIsrs::new());
    }));
    assert!(verdict.is_err());
    assert_eq!(world.record(id).isr(), ids(&[2, 3]));
}
