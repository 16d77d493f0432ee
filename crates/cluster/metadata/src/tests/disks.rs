//! Tests of replicas whose disk failed, is full, or lost unflushed data (guarantees
//! `acked-records-survive`, `full-disk-tolerance`, `disk-failure-isolation`,
//! `leader-completeness`).

use ottla_types::{BrokerId, FlushMode};

use super::world::{World, ids};
use crate::{AlterPartitionError, Command, ElectionKind, Outcome, Registration};

#[test]
fn a_failed_directory_ends_leaderships_and_isr_memberships_in_one_command() {
    let mut world = World::with_brokers(3);
    let led = world.create_on(1, &[1, 2, 3]);
    let followed = world.create_on(2, &[2, 3, 1]);
    let eligible = world.create_on(3, &[2, 1, 3]);
    world.set_isr(eligible, &[2]).unwrap();
    assert_eq!(world.record(eligible).elr(), ids(&[1, 3]));
    world.fail_directory(1);
    let record = world.record(led);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[2, 3]))
    );
    assert_eq!(world.record(followed).isr(), ids(&[2, 3]));
    assert_eq!(world.record(eligible).elr(), ids(&[3]));
    // The broker with the failed directory stays in the assignment and is not fenced.
    assert_eq!(world.record(led).replicas(), ids(&[1, 2, 3]));
    let broker = world.state.image().broker(BrokerId(1)).unwrap();
    assert!(!broker.fenced && !broker.in_service());
    // The broker cannot rejoin the ISR until it registers with a healthy directory.
    let rejected = Err(AlterPartitionError::IneligibleReplica(BrokerId(1)));
    assert_eq!(world.set_isr(led, &[1, 2, 3]), rejected);
    world.start(1);
    assert_eq!(
        world.set_isr(led, &[1, 2, 3]).unwrap().isr(),
        ids(&[1, 2, 3])
    );
}

#[test]
fn the_last_member_leads_again_only_once_its_directory_is_healthy() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1]);
    world.fail_directory(1);
    let record = world.record(id);
    assert_eq!((record.leader(), record.isr().to_vec()), (None, ids(&[1])));
    // While the directory is offline, neither unfencing nor an unclean election makes the broker
    // leader.
    world.unfence(1);
    assert_eq!(world.record(id).leader(), None);
    world.elect(ElectionKind::Unclean, Some(&[("t1", 0)]));
    assert_eq!(world.record(id).leader(), None);
    let still_failed = Registration {
        offline_directories: world.registration(1).directory_ids,
        ..world.registration(1)
    };
    world.register(still_failed);
    world.unfence(1);
    assert_eq!(world.record(id).leader(), None);
    world.start(1);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.recovering()),
        (Some(BrokerId(1)), false)
    );
}

#[test]
fn without_fsync_a_replica_on_a_failed_directory_is_not_elected_cleanly() {
    // After a failed fsync, unflushed records may be lost from the page cache too.
    let mut world = World::with_brokers(1);
    let id = world.create_on(1, &[1]);
    world.set_topic_config("t1", "flush.messages", "10000");
    world.fail_directory(1);
    let record = world.record(id);
    assert_eq!(
        (record.isr().to_vec(), record.last_known_elr().to_vec()),
        (ids(&[]), ids(&[1]))
    );
    world.start(1);
    assert_eq!(world.record(id).leader(), None);
    world.report_log(1, id, 0, 7);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.possible_loss()),
        (Some(BrokerId(1)), true)
    );
}

#[test]
fn a_failure_report_for_an_unknown_directory_or_old_broker_epoch_changes_nothing() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1, 2]);
    let before = world.record(id);
    let broker_epoch = world.epoch(1);
    let command = Command::FailDirectories {
        broker_id: BrokerId(1),
        broker_epoch,
        directories: vec![uuid::Uuid::from_u128(12345)],
    };
    assert_eq!(world.apply(command.clone()), Outcome::Done);
    assert_eq!(world.record(id), before);
    world.start(1);
    assert!(matches!(world.apply(command), Outcome::Refused(_)));
}

#[test]
fn leadership_moves_from_a_full_disk_to_one_with_space() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.report_space(2, true);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
    world.report_space(1, true);
    let record = world.record(id);
    assert_eq!(record.leader(), Some(BrokerId(3)), "broker 2 is full too");
    assert_eq!(
        record.isr(),
        ids(&[1, 2, 3]),
        "a full disk does not shrink the ISR"
    );
    // If all disks are full, repeated space reports do not move the leadership.
    world.report_space(3, true);
    let full = world.record(id);
    assert_eq!(full.leader(), Some(BrokerId(3)));
    for broker in [1, 2, 3] {
        world.report_space(broker, true);
    }
    assert_eq!(world.record(id), full);
    // A topic created while all disks are full still gets a leader. The first broker with free
    // space takes over.
    let made = world.create_on(2, &[1, 2, 3]);
    assert_eq!(world.record(made).leader(), Some(BrokerId(1)));
    world.report_space(2, false);
    assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
    assert_eq!(world.record(made).leader(), Some(BrokerId(2)));
    let new = world.create_on(3, &[1, 2, 3]);
    assert_eq!(world.record(new).leader(), Some(BrokerId(2)));
}

#[test]
fn elections_avoid_full_disks_even_for_the_preferred_leader() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.report_space(2, true);
    world.fence(1);
    assert_eq!(world.record(id).leader(), Some(BrokerId(3)));
    world.start(1);
    world.set_isr(id, &[1, 2, 3]).unwrap();
    world.report_space(1, true);
    let waits = Err(crate::CommandError::PreferredLeaderNotAvailable);
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![waits]);
    world.report_space(1, false);
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![Ok(())]);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
    // A broker with a full disk is elected if it is the only candidate.
    world.fence(1);
    world.fence(3);
    assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
}

#[test]
fn a_new_isr_member_with_space_replaces_a_full_leader() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1, 2]);
    world.set_isr(id, &[1]).unwrap();
    world.report_space(1, true);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
    let record = world.set_isr(id, &[1, 2]).unwrap();
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[1, 2]))
    );
    assert_eq!(record.leader_epoch().get(), 1);
}

/// Returns a partition without fsync whose three replicas lost power, with brokers 2 and 3 in the
/// last known ELR.
fn all_lost_power() -> (World, ottla_types::PartitionId) {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_topic_config("t1", "flush.messages", "10000");
    for broker in 1..=3 {
        world.fence(broker);
    }
    for broker in 1..=3 {
        world.restart_after_power_cut(broker, FlushMode::Fsync);
    }
    assert_eq!(world.record(id).last_known_elr(), ids(&[2, 3]));
    (world, id)
}

/// Returns a partition without fsync, led by broker 1, whose replicas all lost power before any was
/// fenced.
fn all_lost_power_at_once() -> (World, ottla_types::PartitionId) {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_topic_config("t1", "flush.messages", "10000");
    world.live.clear();
    (world, id)
}

#[test]
fn a_replica_that_restarts_before_the_leader_is_fenced_stays_a_candidate() {
    let (mut world, id) = all_lost_power_at_once();
    for broker in [2, 3, 1] {
        world.restart_after_power_cut(broker, FlushMode::Fsync);
    }
    assert_eq!(world.record(id).last_known_elr(), ids(&[1, 2, 3]));
    // The previous leader lost more records than its followers.
    world.report_log(1, id, 0, 10);
    world.report_log(3, id, 0, 40);
    assert_eq!(world.record(id).leader(), None, "2 may have more");
    world.report_log(2, id, 0, 50);
    let record = world.record(id);
    assert_eq!(record.leader(), Some(BrokerId(2)));
    assert!(record.possible_loss() && record.last_known_elr().is_empty());
}

#[test]
fn a_replica_that_left_a_leaderless_partition_stays_a_candidate() {
    // Either the controller fences all brokers before they return, or broker 1 restarts cleanly.
    for fenced in [&[1, 2, 3][..], &[3, 2, 1], &[]] {
        let (mut world, id) = all_lost_power_at_once();
        for broker in fenced {
            world.fence(*broker);
        }
        if fenced.is_empty() {
            world.start(1);
        }
        world.live.clear();
        for broker in [3, 2] {
            world.restart_after_power_cut(broker, FlushMode::Fsync);
            world.report_log(broker, id, 0, 10);
            let leader = world.record(id).leader();
            assert_ne!(leader, Some(BrokerId(broker)), "1 may have more");
        }
        world.restart_after_power_cut(1, FlushMode::Fsync);
        world.report_log(1, id, 0, 40);
        world.report_log(2, id, 0, 10);
        world.report_log(3, id, 0, 10);
        assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
    }
}

#[test]
fn an_isr_change_clears_the_last_known_elr() {
    let (mut world, id) = all_lost_power_at_once();
    world.restart_after_power_cut(2, FlushMode::Fsync);
    assert_eq!(world.record(id).last_known_elr(), ids(&[2]));
    // The leader had only lost its heartbeat stream.
    world.live.insert(BrokerId(1));
    world.restart_after_power_cut(3, FlushMode::Fsync);
    // The last known ELR is kept until the leader proves that it is alive by changing the ISR.
    assert_eq!(world.record(id).last_known_elr(), ids(&[2, 3]));
    world.set_isr(id, &[1, 2]).unwrap();
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(1)), ids(&[1, 2]))
    );
    assert!(record.last_known_elr().is_empty());
}

#[test]
fn the_longest_log_is_elected_once_all_candidates_have_reported() {
    let (mut world, id) = all_lost_power();
    world.report_log(1, id, 9, 900);
    assert!(
        world.record(id).reported_logs().is_empty(),
        "broker 1 is not in the last known ELR"
    );
    world.report_log(2, id, 1, 50);
    assert_eq!(world.record(id).leader(), None, "3 may have more");
    world.report_log(3, id, 2, 40);
    let record = world.record(id);
    assert_eq!(record.leader(), Some(BrokerId(3)), "the later epoch wins");
    assert_eq!(
        (record.isr().to_vec(), record.elr().to_vec()),
        (ids(&[3]), ids(&[]))
    );
    assert!(record.recovering() && record.possible_loss());
    assert!(record.last_known_elr().is_empty() && record.reported_logs().is_empty());
    // The next election is clean and clears the possible-loss flag.
    let mut joined = world.proposal(id, &[2, 3]);
    joined.recovered = true;
    world.propose(3, joined).unwrap();
    world.fence(3);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.possible_loss()),
        (Some(BrokerId(2)), false)
    );
}

#[test]
fn a_replaced_disk_is_not_the_fallback_candidate() {
    for flush_messages in ["1", "10000"] {
        let mut world = World::with_brokers(2);
        let id = world.create_on(1, &[1, 2]);
        world.set_topic_config("t1", "flush.messages", flush_messages);
        world.fence(2);
        world.fence(1);
        let blank = Registration {
            directory_ids: vec![uuid::Uuid::from_u128(0xb1a4)],
            ..world.registration(1)
        };
        world.register(blank);
        world.unfence(1);
        world.start(2);
        world.report_log(1, id, -1, 0);
        assert_eq!(world.record(id).leader(), None, "broker 2 has nearly all");
        let results = world.elect(ElectionKind::Unclean, Some(&[("t1", 0)]));
        assert_eq!(results, [Ok(())]);
        assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
    }
}

#[test]
fn a_replica_that_left_a_leaderless_partition_stays_eligible() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1, 2]);
    world.live.clear();
    world.fence(1);
    world.fence(2);
    let blank = Registration {
        directory_ids: vec![uuid::Uuid::from_u128(0xb1a4)],
        ..world.registration(2)
    };
    world.register(blank);
    world.unfence(2);
    world.start(1);
    assert_eq!(world.record(id).leader(), Some(BrokerId(1)));
}

#[test]
fn with_mixed_flush_modes_all_candidates_report_their_logs() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.live.clear();
    for (broker, mode) in [
        (3, FlushMode::Fsync),
        (2, FlushMode::PageCache),
        (1, FlushMode::PageCache),
    ] {
        let registration = crate::Registration {
            power_cut: Some(mode),
            default_flush_mode: mode,
            ..world.registration(broker)
        };
        world.fence(broker);
        world.register(registration);
        world.unfence(broker);
    }
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.last_known_elr().to_vec()),
        (None, ids(&[1, 2, 3]))
    );
    world.report_log(1, id, 1, 40);
    world.report_log(2, id, 1, 45);
    assert_eq!(world.record(id).leader(), None, "3 may have more");
    world.report_log(3, id, 1, 50);
    assert_eq!(world.record(id).leader(), Some(BrokerId(3)));
}

#[test]
fn a_restart_discards_a_log_report_and_the_election_waits_for_the_longest_log() {
    let (mut world, id) = all_lost_power();
    world.report_log(2, id, 1, 50);
    world.restart_after_power_cut(2, FlushMode::Fsync);
    assert!(world.record(id).reported_logs().is_empty());
    world.report_log(3, id, 1, 40);
    assert_eq!(
        world.record(id).leader(),
        None,
        "broker 2 has not reported since its restart"
    );
    world.report_log(2, id, 1, 45);
    assert_eq!(world.record(id).leader(), Some(BrokerId(2)));

    // While the replica with the longest log is down, a shorter one is not elected.
    let (mut world, id) = all_lost_power();
    world.report_log(2, id, 1, 50);
    world.fence(2);
    world.report_log(3, id, 1, 40);
    assert_eq!(world.record(id).leader(), None);
    world.unfence(2);
    assert_eq!(world.record(id).leader(), Some(BrokerId(2)));
}

#[test]
fn with_fsync_only_an_operator_elects_a_replica_that_lost_data() {
    let mut world = World::with_brokers(1);
    let id = world.create_on(1, &[1]);
    world.restart_unclean(1);
    world.report_log(1, id, 0, 7);
    let record = world.record(id);
    assert_eq!((record.leader(), record.reported_logs().len()), (None, 0));
}

#[test]
fn a_damaged_replica_leaves_the_isr_in_a_new_leader_epoch() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    let other = world.create_on(2, &[1, 2, 3]);
    let before = world.record(id);
    let record = world.report_damage(1, id);
    assert_eq!(
        (record.leader(), &record.isr().to_vec()),
        (Some(BrokerId(2)), &ids(&[2, 3]))
    );
    assert!(record.elr().is_empty() && record.leader_epoch() > before.leader_epoch());
    assert_eq!(world.record(other).leader(), Some(BrokerId(1)), "as before");
    assert_eq!(
        world.set_isr(id, &[1, 2, 3]).unwrap().isr(),
        ids(&[1, 2, 3])
    );
    // A damaged follower does not change the leader, but still bumps the leader epoch.
    let before = world.record(id);
    let record = world.report_damage(3, id);
    assert_eq!(
        (record.leader(), &record.isr().to_vec()),
        (Some(BrokerId(2)), &ids(&[1, 2]))
    );
    assert!(record.leader_epoch() > before.leader_epoch());
    let again = world.report_damage(3, id);
    assert!(again.leader_epoch() > record.leader_epoch(), "not a member");
}

#[test]
fn a_damaged_replica_keeps_leading_if_it_is_the_only_copy() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.fence(2);
    world.fence(3);
    let alone = world.record(id);
    assert_eq!(alone.elr(), ids(&[3]));
    assert_eq!(world.report_damage(1, id), alone);
    // An ELR member has all committed records and can replace the damaged leader.
    world.unfence(3);
    let record = world.report_damage(1, id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(3)), ids(&[3]))
    );
    assert!(record.elr().is_empty() && !record.recovering());
}

#[test]
fn a_damaged_replica_stays_in_the_isr_while_another_catches_up() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.report_damage(3, id);
    let record = world.report_damage(1, id);
    assert_eq!(
        (record.leader(), &record.isr().to_vec()),
        (Some(BrokerId(2)), &ids(&[1, 2]))
    );
    assert_eq!(world.report_damage(1, id), record, "until 3 is back");
    world.set_isr(id, &[1, 2, 3]).unwrap();
    assert_eq!(world.report_damage(1, id).isr(), ids(&[2, 3]));
    // A fenced replica is not expected back, so the damaged replica leaves the ISR.
    world.fence(1);
    assert_eq!(world.report_damage(3, id).isr(), ids(&[2]));
}
