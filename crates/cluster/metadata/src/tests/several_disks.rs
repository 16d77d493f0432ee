//! Tests of a broker with several log directories (docs/internals/storage.md#several-disks).

use std::collections::BTreeMap;

use ottla_types::{BrokerEpoch, BrokerId, Level, PartitionId};
use uuid::Uuid;

use super::quorum::{recover, report};
use super::world::{World, ids};
use crate::ReplicaCondition::{self, Failed, Found, Full, Lost, Writable};
use crate::{
    AlterConfigOp, Command, CommandError, ConfigResource, DirectoryEpoch, ElectionKind, Outcome,
    Registration,
};

const ONE: BrokerId = BrokerId(1);
const A: Uuid = Uuid::from_u128(0xd001);
const B: Uuid = Uuid::from_u128(0xb);
const C: Uuid = Uuid::from_u128(0xc);

/// Three brokers, of which the first has directories `A` and `B`. It leads `shared` and `only`.
struct Rig {
    world: World,
    /// The broker epoch that each directory holds.
    recorded: BTreeMap<Uuid, BrokerEpoch>,
    shared: PartitionId,
    only: PartitionId,
}

impl Rig {
    fn new() -> Rig {
        Rig::on(&[A, B])
    }

    fn on(directories: &[Uuid]) -> Rig {
        let mut world = World::with_brokers(3);
        let levels = [(Level::FEATURE.to_owned(), Level::V2.0)].into();
        world.apply(Command::UpdateFeatures {
            levels,
            validate_only: false,
        });
        let shared = super::world::part(1, 0);
        let only = super::world::part(2, 0);
        let mut rig = Rig {
            world,
            recorded: BTreeMap::new(),
            shared,
            only,
        };
        rig.start(directories);
        rig.world.create_on(1, &[1, 2, 3]);
        rig.world.create_on(2, &[1]);
        rig
    }

    fn registration(&mut self, directories: &[Uuid]) -> Registration {
        let epochs = Vec::from_iter(directories.iter().map(|id| self.recorded.get(id).copied()));
        let recorded = epochs.iter().copied().max().flatten();
        Registration {
            directory_ids: directories.to_vec(),
            unclean: recorded.is_none() && !self.recorded.is_empty(),
            directory_epoch: DirectoryEpoch {
                recorded,
                will_record: true,
                stale: false,
            },
            directory_epochs: if epochs.len() > 1 { epochs } else { Vec::new() },
            ..self.world.registration(1)
        }
    }

    fn start(&mut self, directories: &[Uuid]) {
        self.world.fence(1);
        let registration = self.registration(directories);
        let epoch = self.world.register(registration);
        self.recorded
            .extend(directories.iter().map(|id| (*id, epoch)));
        self.world.unfence(1);
    }

    fn command(&self, condition: ReplicaCondition, id: PartitionId) -> Command {
        let seen = vec![(id.partition, self.world.record(id).partition_epoch())];
        Command::ReportReplicas {
            broker_id: ONE,
            broker_epoch: self.world.epoch(1),
            condition,
            replicas: [(id.topic_id, seen)].into(),
        }
    }

    /// Returns whether the replica is offline afterwards.
    fn report(&mut self, condition: ReplicaCondition, id: PartitionId) -> bool {
        assert_eq!(self.world.apply(self.command(condition, id)), Outcome::Done);
        self.world.record(id).is_offline_on(ONE)
    }

    fn leaders(&self) -> [Option<i32>; 2] {
        [self.shared, self.only].map(|id| self.world.record(id).leader().map(BrokerId::get))
    }
}

#[test]
fn several_directories_need_level_2() {
    let mut rig = Rig::new();
    rig.world = World::with_brokers(0);
    let command = Command::RegisterBroker(rig.registration(&[A, B]));
    assert_eq!(
        rig.world.apply(command),
        Outcome::Refused(CommandError::LevelNotFinalized(Level::V2))
    );
}

#[test]
fn adding_or_reordering_directories_takes_nothing_offline() {
    let mut rig = Rig::new();
    for directories in [&[B, A][..], &[C, A, B]] {
        rig.start(directories);
        assert_eq!(rig.leaders()[1], Some(1));
        assert!(rig.world.record(rig.shared).disk_faults().next().is_none());
    }
}

#[test]
fn a_directory_unknown_to_a_recovered_quorum_is_accepted_if_the_broker_returns_with_it() {
    for is_late in [false, true] {
        let mut rig = Rig::new();
        let survivor = rig.world.clone();
        rig.start(&[A, B, C]);
        rig.world = survivor;
        recover(&mut rig.world, 1);
        rig.start(if is_late { &[A, B] } else { &[A, B, C] });
        assert!(!rig.world.record(rig.only).is_offline_on(ONE));
        report(&mut rig.world, 1, rig.only, Some(0), 50);
        assert_eq!(rig.leaders(), [None, Some(1)]);
        rig.start(&[C]);
        assert_eq!(rig.report(Found(C), rig.only), is_late);
    }
}

#[test]
fn after_a_quorum_recovery_an_old_disk_does_not_replace_an_absent_disk() {
    let mut rig = Rig::new();
    rig.recorded.insert(C, BrokerEpoch::saturating(1));
    recover(&mut rig.world, 1);
    rig.start(&[A, C]);
    assert!(rig.report(Found(C), rig.only));
}

#[test]
fn a_disk_with_a_new_id_keeps_its_replicas_unless_it_has_missed_a_run() {
    for missed_runs in [0, 1] {
        let mut rig = Rig::new();
        rig.world.apply(Command::Migrate { level: Level::V5 });
        rig.start(&[A, B]);
        rig.recorded.insert(C, rig.recorded[&B]);
        for _ in 0..missed_runs {
            rig.start(&[A, B]);
        }
        rig.start(&[A, C]);
        assert_eq!(rig.report(Found(C), rig.only), missed_runs > 0);
        assert_eq!(rig.leaders()[1], (missed_runs == 0).then_some(1));
    }
}

#[test]
fn a_failed_disk_affects_its_replicas_which_are_rebuilt_in_a_new_epoch() {
    let mut rig = Rig::new();
    assert!(rig.report(Failed(B), rig.shared));
    assert_eq!(rig.leaders(), [Some(2), Some(1)]);
    assert!(rig.world.set_isr(rig.shared, &[1, 2, 3]).is_err());
    assert!(rig.report(Found(B), rig.shared), "the directory has failed");
    rig.world.live.remove(&BrokerId(2));
    assert!(rig.report(Lost, rig.shared), "the leader may be dead");
    rig.world.live.insert(BrokerId(2));
    let before = rig.world.record(rig.shared).leader_epoch();
    assert!(!rig.report(Lost, rig.shared));
    assert!(rig.world.record(rig.shared).leader_epoch() > before);
    rig.world.set_isr(rig.shared, &[1, 2, 3]).unwrap();
}

#[test]
fn from_level_5_a_late_failure_report_spares_a_replica_that_was_rebuilt() {
    for level in [Level::V4, Level::V5] {
        let mut rig = Rig::new();
        rig.world.apply(Command::Migrate { level });
        rig.start(&[A, B]);
        let failure = rig.command(Failed(B), rig.shared);
        rig.world.fence(3);
        rig.world.apply(failure.clone());
        assert!(
            rig.world.record(rig.shared).is_offline_on(ONE),
            "the first report applies in any partition epoch"
        );
        assert!(!rig.report(Lost, rig.shared));
        rig.world.apply(failure);
        assert!(rig.report(Failed(B), rig.only), "a current report applies");
        rig.start(&[B]);
        let accepts_outdated_log = !rig.report(Found(B), rig.shared);
        assert_eq!(accepts_outdated_log, level < Level::V5);
    }
}

#[test]
fn the_last_copy_waits_for_its_disk_through_restarts_and_is_elected_cleanly() {
    for fails_first in [false, true] {
        let mut rig = Rig::new();
        let unclean = [(
            "unclean.leader.election.enable",
            AlterConfigOp::Set("true".to_owned()),
        )];
        rig.world
            .alter(ConfigResource::Topic("t2".to_owned()), &unclean)
            .unwrap();
        if fails_first {
            rig.report(Failed(B), rig.only);
        }
        for directories in [&[A][..], &[C], &[A, Uuid::max()]] {
            rig.start(directories);
            assert!(rig.report(Lost, rig.only));
            assert_eq!(rig.leaders()[1], None);
        }
        rig.start(&[B, A]);
        assert!(!rig.report(Found(B), rig.only));
        let record = rig.world.record(rig.only);
        assert_eq!(
            (record.leader(), record.last_unclean_epoch()),
            (Some(ONE), None)
        );
    }
}

#[test]
fn a_broker_that_had_several_directories_does_not_lead_with_an_empty_log_on_a_new_one() {
    for wrong in [B, C] {
        let mut rig = Rig::new();
        let enable = AlterConfigOp::Set("true".to_owned());
        let unclean = [("unclean.leader.election.enable", enable)];
        let topic = ConfigResource::Topic("t2".to_owned());
        rig.world.alter(topic, &unclean).unwrap();
        rig.report(Failed(B), rig.shared);
        rig.start(&[wrong]);
        assert_eq!(rig.leaders()[1], None);
        rig.start(&[A]);
        assert!(!rig.report(Found(A), rig.only));
        assert_eq!(rig.leaders()[1], Some(1));
        assert_eq!(rig.world.record(rig.only).last_unclean_epoch(), None);
    }
}

#[test]
fn a_log_copied_to_a_new_directory_brings_its_offline_replica_online() {
    let mut rig = Rig::new();
    rig.report(Failed(B), rig.only);
    for _ in 0..2 {
        rig.start(&[A, C]);
    }
    assert!(!rig.report(Found(C), rig.only));
    assert_eq!(rig.leaders()[1], Some(1));
}

#[test]
fn a_returning_directory_is_not_trusted_for_a_replica_that_was_rebuilt() {
    let mut rig = Rig::new();
    rig.start(&[A, B, C]);
    rig.report(Failed(B), rig.shared);
    rig.report(Lost, rig.shared);
    rig.world.set_isr(rig.shared, &[1, 2, 3]).unwrap();
    rig.world.fence(2);
    rig.world.fence(3);
    // The old disk stores the same broker epoch as the other disks, and a second start must not
    // forget what the first start found.
    for _ in 0..2 {
        rig.start(&[B, C]);
        assert!(rig.report(Found(B), rig.shared));
    }
    rig.start(&[A, B, C]);
    assert!(!rig.report(Found(A), rig.shared));
    assert_eq!(rig.leaders()[0], Some(1));
}

#[test]
fn an_older_copy_of_one_of_several_directories_is_not_trusted() {
    for is_absent_first in [false, true] {
        let mut rig = Rig::new();
        let old = rig.recorded[&B];
        rig.start(&[A, B]);
        if is_absent_first {
            rig.start(&[A]);
        }
        rig.recorded.insert(B, old);
        rig.start(&[A, B]);
        assert!(rig.report(Found(B), rig.only));
        assert!(!rig.report(Found(A), rig.shared));
    }
}

#[test]
fn a_directory_is_trusted_again_after_an_older_copy_ran_in_its_place() {
    for is_absent_first in [false, true] {
        let mut rig = Rig::new();
        let old = rig.recorded[&B];
        rig.start(&[A, B]);
        if is_absent_first {
            rig.start(&[A]);
        }
        let mut unmounted = old;
        // The copy and the original take turns, and each is started twice.
        for is_original in [false, true, false, true] {
            unmounted = rig.recorded.insert(B, unmounted).unwrap();
            for _ in 0..2 {
                rig.start(&[A, B]);
                let record = rig.world.record(rig.only);
                let awaited = record.awaited_directories(ONE);
                assert_eq!(awaited.unwrap().contains(&B), is_original);
            }
        }
        assert!(!rig.report(Found(B), rig.only));
        assert_eq!(rig.leaders()[1], Some(1));
    }
}

#[test]
fn an_absent_log_wins_when_it_returns_next_to_its_replacement() {
    for between in [&[C][..], &[C, Uuid::max()]] {
        let mut rig = Rig::on(&[A]);
        rig.start(&[C]);
        rig.start(between);
        assert_eq!(rig.leaders()[1], None);
        for _ in 0..2 {
            rig.start(&[A, C]);
            assert!(rig.report(Found(C), rig.only), "its log is empty");
        }
        assert!(!rig.report(Found(A), rig.only));
        let record = rig.world.record(rig.only);
        assert_eq!(
            (record.leader(), record.last_unclean_epoch()),
            (Some(ONE), None)
        );
    }
}

#[test]
fn a_delayed_disk_report_does_not_clear_a_later_disk_fault() {
    let mut rig = Rig::new();
    rig.start(&[A, C]);
    let delayed = rig.command(Found(A), rig.only);
    rig.report(Found(A), rig.only);
    rig.report(Failed(C), rig.only);
    rig.world.apply(delayed);
    assert!(rig.world.record(rig.only).is_offline_on(ONE));
}

#[test]
fn an_operator_can_give_up_the_disk_of_the_last_copy() {
    let mut rig = Rig::new();
    rig.report(Failed(B), rig.only);
    assert_eq!(
        rig.world.elect(ElectionKind::Unclean, Some(&[("t2", 0)])),
        [Ok(())]
    );
    let record = rig.world.record(rig.only);
    assert!(
        record.recovering()
            && record.leader() == Some(ONE)
            && record.disk_faults().next().is_none()
    );
}

#[test]
fn one_full_disk_of_several_moves_only_the_leaderships_on_that_disk() {
    let mut rig = Rig::new();
    let other = rig.world.create_on(3, &[1, 2]);
    rig.report(Full, rig.shared);
    rig.report(Full, rig.only);
    assert_eq!(rig.leaders(), [Some(2), Some(1)]);
    assert_eq!(rig.world.record(other).leader(), Some(ONE));
    assert_eq!(rig.world.record(rig.shared).isr(), ids(&[1, 2, 3]));
    let preferred = |rig: &mut Rig| rig.world.elect(ElectionKind::Preferred, Some(&[("t1", 0)]));
    assert_eq!(
        preferred(&mut rig),
        [Err(CommandError::PreferredLeaderNotAvailable)]
    );
    let due = |rig: &Rig| rig.world.folded.due_elections(&rig.world.live, true);
    assert_eq!(due(&rig), []);
    rig.report(Writable, rig.shared);
    assert_eq!(due(&rig), [rig.shared]);
    assert_eq!(preferred(&mut rig), [Ok(())]);
}
