//! Remote logs and restored partitions.

use uuid::Uuid;

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, Level, Offset, PartitionId, WallClockMs};

use super::balancer::finalize;
use super::quorum::{recover, report};
use super::world::{World, new_topic, part, topic_id};
use crate::{
    AlterConfigOp, Command, ConfigResource, HAS_BUCKET, Image, ObjectId, Outcome, PointId,
    RemoteCommand, RemoteLog, RestoreSource,
};

fn accepts(world: &mut World, command: RemoteCommand) -> bool {
    !matches!(world.apply(Command::Remote(command)), Outcome::Refused(_))
}

/// Commits the offsets `0..end` as `version`, in place of the version before it.
fn commit(id: PartitionId, leader_epoch: LeaderEpoch, version: u64, end: i64) -> RemoteCommand {
    let unique = Uuid::from_u128(end.unsigned_abs().into());
    let log = RemoteLog {
        end: Offset::saturating(end),
        version,
        leader_epoch,
        manifest: Some(ObjectId { version, unique }),
        ..RemoteLog::default()
    };
    let replaces = version - 1;
    RemoteCommand::Commit { id, replaces, log }
}

#[test]
fn only_the_leader_changes_a_remote_log_and_only_from_its_current_version() {
    let mut world = World::with_brokers(2);
    finalize(&mut world);
    let id = world.create_on(1, &[1, 2]);
    let old = world.record(id).leader_epoch();
    assert!(accepts(&mut world, commit(id, old, 1, 10)));
    assert!(accepts(&mut world, commit(id, old, 1, 10)), "a retry");
    assert!(!accepts(&mut world, commit(id, old, 1, 11)));
    world.fence(1);
    assert!(!accepts(&mut world, commit(id, old, 2, 20)));
    let trim = |epoch| RemoteCommand::Trim(vec![(id, epoch, Offset::saturating(5))]);
    assert!(!accepts(&mut world, trim(old)));
    let new = world.record(id).leader_epoch();
    assert!(accepts(&mut world, trim(new)));
    assert!(accepts(&mut world, commit(id, new, 2, 30)));
    let log = world.folded.remote_log(id).unwrap();
    assert_eq!((log.start.get(), log.end.get()), (5, 30));
}

#[test]
fn the_bucket_changes_only_while_it_has_no_segments() {
    let mut world = World::with_brokers(1);
    finalize(&mut world);
    let id = world.create_on(1, &[1]);
    let bucket = |number| RemoteCommand::UseBucket(Uuid::from_u128(number));
    assert!(accepts(&mut world, bucket(1)) && accepts(&mut world, bucket(2)));
    assert!(accepts(&mut world, commit(id, LeaderEpoch::ZERO, 1, 10)));
    assert!(!accepts(&mut world, bucket(1)) && accepts(&mut world, bucket(2)));
    let mut rebuilt = Image::default();
    rebuilt.fold(world.folded.index, &world.state.to_records());
    assert_eq!(rebuilt, world.folded);
}

/// Returns three brokers that are to download the only partition of topic 2.
fn restoring() -> World {
    let mut world = World::with_brokers(3);
    finalize(&mut world);
    let point = PointId {
        number: 1,
        time: WallClockMs(1),
        is_complete: true,
    };
    let restore = RemoteCommand::RestoreTopic {
        topic: crate::CreateTopic {
            partitions: Some(1),
            replication_factor: Some(3),
            ..new_topic(2)
        },
        source: RestoreSource {
            point,
            topic_id: topic_id(1),
            may_have_ended: false,
        },
        last_epoch: LeaderEpoch::saturating(7),
    };
    assert!(accepts(&mut world, restore));
    world
}

fn downloaded(broker: i32, broker_epoch: BrokerEpoch) -> RemoteCommand {
    RemoteCommand::Downloaded {
        broker_id: BrokerId(broker),
        broker_epoch,
        partitions: vec![part(2, 0)],
    }
}

#[test]
fn controllers_restored_from_a_backup_end_a_topic_restore_by_electing_the_longest_log() {
    let mut world = restoring();
    let id = part(2, 0);
    // Even this does not elect the first replica to report, which may have downloaded only half of
    // the restore point.
    world.set_topic_config("t2", "unclean.leader.election.enable", "true");
    world.fence(1);
    let mut registration = world.registration(1);
    registration.directory_epoch.recorded = Some(BrokerEpoch::saturating(1_000));
    let broker_epoch = world.register(registration);
    world.unfence(1);
    assert!(accepts(&mut world, downloaded(1, broker_epoch)));
    for (broker, epoch, end) in [(1, 7, 50), (2, 9, 60), (3, 9, 55)] {
        assert_eq!(world.record(id).leader(), None);
        super::quorum::report(&mut world, broker, id, Some(epoch), end);
    }
    assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
}

#[test]
fn a_download_to_an_empty_disk_does_not_end_a_restore_that_may_have_completed_before() {
    for emptied in [&[1][..], &[1, 2, 3]] {
        let mut world = restoring();
        let id = part(2, 0);
        super::quorum::recover(&mut world, 1);
        for broker in 1..=3 {
            let mut registration = world.registration(broker);
            if emptied.contains(&broker) {
                registration.directory_ids = vec![uuid::Uuid::max()];
            }
            world.register(registration);
            world.unfence(broker);
        }
        for broker in 1..=2 {
            let report = downloaded(broker, world.epoch(broker));
            assert!(accepts(&mut world, report));
        }
        (1..=3).for_each(|broker| super::quorum::report(&mut world, broker, id, Some(7), 50));
        assert_eq!(world.record(id).leader().is_some(), emptied.len() < 3);
        world.elect(crate::ElectionKind::Unclean, None);
        assert!(world.record(id).leader().is_some());
    }
}

#[test]
fn a_restored_partition_has_no_leader_until_a_replica_has_downloaded_it() {
    let mut world = restoring();
    let id = part(2, 0);
    let stale = world.epoch(2);
    world.restart_unclean(2);
    assert_eq!(world.record(id).leader(), None);
    assert!(!accepts(&mut world, downloaded(2, stale)));
    for broker in [3, 1] {
        let report = downloaded(broker, world.epoch(broker));
        assert!(accepts(&mut world, report));
    }
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(3)), vec![BrokerId(3)])
    );
    assert!(record.restoring().is_none() && record.leader_epoch().get() > 7);
}

/// Returns one broker with one partition, after a quorum recovery that knows no bucket.
fn recovered_without_bucket(level: Level) -> (World, PartitionId) {
    let mut world = World::with_brokers(1);
    world.apply(Command::Migrate { level });
    world.fence(1);
    world.start(1);
    let id = world.create_on(1, &[1]);
    recover(&mut world, 1);
    (world, id)
}

/// Starts broker 1 with a bucket, and returns whether it must look there for lost uploads.
fn start_with_bucket(world: &mut World, id: PartitionId) -> bool {
    let has_bucket = [(HAS_BUCKET, AlterConfigOp::Set("true".to_owned()))];
    let file = ConfigResource::BrokerFile(BrokerId(1));
    world.alter(file, &has_bucket).unwrap();
    world.start(1);
    let log = world.state.image().remote_log(id);
    log.is_some_and(|log| log.may_be_outdated)
}

#[test]
fn from_level_5_a_recovery_that_knows_no_bucket_doubts_the_uploads_of_a_broker_with_one() {
    for level in [Level::V4, Level::V5] {
        let (mut world, id) = recovered_without_bucket(level);
        assert_eq!(start_with_bucket(&mut world, id), level == Level::V5);
    }
}

#[test]
fn no_leader_waits_for_a_bucket_that_is_added_after_a_recovery() {
    let (mut world, id) = recovered_without_bucket(Level::V5);
    world.start(1);
    report(&mut world, 1, id, Some(0), 10);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
    world.fence(1);
    assert!(!start_with_bucket(&mut world, id));
}

#[test]
fn no_leader_of_a_clone_waits_for_a_bucket() {
    let (mut world, id) = recovered_without_bucket(Level::V5);
    world.state.detach(Some("c"));
    world.folded = world.state.image().clone();
    assert!(!start_with_bucket(&mut world, id));
}
