//! Tests of replicas whose disk failed, is full, or lost unflushed data (P-13, P-23, P-25, R-14).

use ottla_types::{BrokerId, FlushMode};

use super::world::{World, ids};
use crate::{AlterPartitionError, Command, ElectionKind, Outcome, Registration};

#[test]
fn a_failed_directory_costs_leaderships_and_memberships_in_one_command() {
    let mut world = World::with_brokers(3);
    let led = world.create_on(1, &[1, 2, 3]);
    let followed = world.create_on(2, &[2, 3, 1]);
    let eligible = world.create_on(3, &[2, 1, 3]);
    world.set_isr(eligible, &[2]).unwrap();
    assert_eq!(world.record(eligible).elr, ids(&[1, 3]));
    world.fail_directory(1);
    let record = world.record(led);
    assert_eq!(
        (record.leader, record.isr),
        (Some(BrokerId(2)), ids(&[2, 3]))
    );
    assert_eq!(world.record(followed).isr, ids(&[2, 3]));
    assert_eq!(world.record(eligible).elr, ids(&[3]));
    // The broker with the failed directory stays in the assignment and is not fenced.
    assert_eq!(world.record(led).replicas, ids(&[1, 2, 3]));
    let broker = world.state.image().broker(BrokerId(1)).unwrap();
    assert!(!broker.fenced && !broker.in_service());
    // The broker cannot rejoin the ISR until it registers with a healthy directory.
    let refused = Err(AlterPartitionError::IneligibleReplica(BrokerId(1)));
    assert_eq!(world.set_isr(led, &[1, 2, 3]), refused);
    world.start(1);
    assert_eq!(world.set_isr(led, &[1, 2, 3]).unwrap().isr, ids(&[1, 2, 3]));
}

#[test]
fn the_last_member_leads_again_only_once_its_directory_is_healthy() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1]);
    world.fail_directory(1);
    let record = world.record(id);
    assert_eq!((record.leader, record.isr), (None, ids(&[1])));
    // While the directory is offline, neither unfencing nor an unclean election makes the broker
    // leader.
    world.unfence(1);
    assert_eq!(world.record(id).leader, None);
    world.elect(ElectionKind::Unclean, Some(&[("t1", 0)]));
    assert_eq!(world.record(id).leader, None);
    let still_failed = Registration {
        offline_directories: world.registration(1).directory_ids,
        ..world.registration(1)
    };
    world.register(still_failed);
    world.unfence(1);
    assert_eq!(world.record(id).leader, None);
    world.start(1);
    let record = world.record(id);
    assert_eq!(
        (record.leader, record.recovering),
        (Some(BrokerId(1)), false)
    );
}

#[test]
fn a_failed_directory_costs_a_page_topic_its_unflushed_tail() {
    // After a failed fsync, unflushed records may be lost from the page cache too (B-18).
    let mut world = World::with_brokers(1);
    let id = world.create_on(1, &[1]);
    world.set_topic_config("t1", "flush.messages", "10000");
    world.fail_directory(1);
    let record = world.record(id);
    assert_eq!((record.isr, record.last_known_elr), (ids(&[]), ids(&[1])));
    world.start(1);
    assert_eq!(world.record(id).leader, None);
    world.report_log(1, id, 0, 7);
    let record = world.record(id);
    assert_eq!(
        (record.leader, record.possible_loss),
        (Some(BrokerId(1)), true)
    );
}

#[test]
fn unknown_directories_and_former_registrations_fail_nothing() {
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
fn a_leader_without_room_gives_way_to_a_member_with_room() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.report_space(2, true);
    assert_eq!(world.record(id).leader, Some(BrokerId(1)));
    world.report_space(1, true);
    let record = world.record(id);
    assert_eq!(record.leader, Some(BrokerId(3)), "2 has no room either");
    assert_eq!(record.isr, ids(&[1, 2, 3]), "room makes nobody leave");
    // If all disks are full, repeated space reports do not move the leadership.
    world.report_space(3, true);
    let full = world.record(id);
    assert_eq!(full.leader, Some(BrokerId(3)));
    for broker in [1, 2, 3] {
        world.report_space(broker, true);
    }
    assert_eq!(world.record(id), full);
    // A topic created while all disks are full still gets a leader. The first broker with free
    // space takes over.
    let made = world.create_on(2, &[1, 2, 3]);
    assert_eq!(world.record(made).leader, Some(BrokerId(1)));
    world.report_space(2, false);
    assert_eq!(world.record(id).leader, Some(BrokerId(2)));
    assert_eq!(world.record(made).leader, Some(BrokerId(2)));
    let new = world.create_on(3, &[1, 2, 3]);
    assert_eq!(world.record(new).leader, Some(BrokerId(2)));
}

#[test]
fn elections_prefer_members_with_room_and_a_full_preferred_leader_waits() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.report_space(2, true);
    world.fence(1);
    assert_eq!(world.record(id).leader, Some(BrokerId(3)));
    world.start(1);
    world.set_isr(id, &[1, 2, 3]).unwrap();
    world.report_space(1, true);
    let waits = Err(crate::CommandError::PreferredLeaderNotAvailable);
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![waits]);
    world.report_space(1, false);
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![Ok(())]);
    assert_eq!(world.record(id).leader, Some(BrokerId(1)));
    // A broker with a full disk is elected if it is the only candidate.
    world.fence(1);
    world.fence(3);
    assert_eq!(world.record(id).leader, Some(BrokerId(2)));
}

#[test]
fn a_member_with_room_that_joins_relieves_a_full_leader() {
    let mut world = World::with_brokers(2);
    let id = world.create_on(1, &[1, 2]);
    world.set_isr(id, &[1]).unwrap();
    world.report_space(1, true);
    assert_eq!(world.record(id).leader, Some(BrokerId(1)));
    let record = world.set_isr(id, &[1, 2]).unwrap();
    assert_eq!(
        (record.leader, record.isr),
        (Some(BrokerId(2)), ids(&[1, 2]))
    );
    assert_eq!(record.leader_epoch.get(), 1);
}

/// Returns a partition in flush mode `page` whose three replicas lost power, with brokers 2 and 3
/// in the last known ELR.
fn all_lost_power() -> (World, ottla_types::PartitionId) {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_topic_config("t1", "flush.messages", "10000");
    for broker in 1..=3 {
        world.fence(broker);
    }
    for broker in 1..=3 {
        world.restart_after_power_cut(broker, FlushMode::Ack);
    }
    assert_eq!(world.record(id).last_known_elr, ids(&[2, 3]));
    (world, id)
}

/// Returns a partition in flush mode `page`, led by broker 1, whose replicas all lost power before
/// any was fenced.
fn all_lost_power_at_once() -> (World, ottla_types::PartitionId) {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_topic_config("t1", "flush.messages", "10000");
    world.live.clear();
    (world, id)
}

#[test]
fn r14_whoever_returns_before_the_leader_is_fenced_counts_too() {
    let (mut world, id) = all_lost_power_at_once();
    for broker in [2, 3, 1] {
        world.restart_after_power_cut(broker, FlushMode::Ack);
    }
    assert_eq!(world.record(id).last_known_elr, ids(&[1, 2, 3]));
    // The previous leader lost more records than its followers.
    world.report_log(1, id, 0, 10);
    world.report_log(3, id, 0, 40);
    assert_eq!(world.record(id).leader, None, "2 may have more");
    world.report_log(2, id, 0, 50);
    let record = world.record(id);
    assert_eq!(record.leader, Some(BrokerId(2)));
    assert!(record.possible_loss && record.last_known_elr.is_empty());
}

#[test]
fn r14_who_left_while_nobody_could_lead_counts_too() {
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
            world.restart_after_power_cut(broker, FlushMode::Ack);
            world.report_log(broker, id, 0, 10);
            let leader = world.record(id).leader;
            assert_ne!(leader, Some(BrokerId(broker)), "1 may have more");
        }
        world.restart_after_power_cut(1, FlushMode::Ack);
        world.report_log(1, id, 0, 40);
        world.report_log(2, id, 0, 10);
        world.report_log(3, id, 0, 10);
        assert_eq!(world.record(id).leader, Some(BrokerId(1)));
    }
}

#[test]
fn a_leader_that_lives_needs_nobody_s_log() {
    let (mut world, id) = all_lost_power_at_once();
    world.restart_after_power_cut(2, FlushMode::Ack);
    assert_eq!(world.record(id).last_known_elr, ids(&[2]));
    // The leader had only lost its heartbeat stream.
    world.live.insert(BrokerId(1));
    world.restart_after_power_cut(3, FlushMode::Ack);
    // The last known ELR is kept until the leader proves that it is alive by changing the ISR.
    assert_eq!(world.record(id).last_known_elr, ids(&[2, 3]));
    world.set_isr(id, &[1, 2]).unwrap();
    let record = world.record(id);
    assert_eq!(
        (record.leader, record.isr),
        (Some(BrokerId(1)), ids(&[1, 2]))
    );
    assert!(record.last_known_elr.is_empty());
}

#[test]
fn the_longest_log_leads_once_all_that_count_have_spoken() {
    let (mut world, id) = all_lost_power();
    world.report_log(1, id, 9, 900);
    assert!(
        world.record(id).reported_logs.is_empty(),
        "it is not asked: it had left before"
    );
    world.report_log(2, id, 1, 50);
    assert_eq!(world.record(id).leader, None, "3 may have more");
    world.report_log(3, id, 2, 40);
    let record = world.record(id);
    assert_eq!(record.leader, Some(BrokerId(3)), "the later epoch wins");
    assert_eq!((record.isr, record.elr), (ids(&[3]), ids(&[])));
    assert!(record.recovering && record.possible_loss);
    assert!(record.last_known_elr.is_empty() && record.reported_logs.is_empty());
    // The next election is clean and clears the possible-loss flag.
    let mut joined = world.proposal(id, &[2, 3]);
    joined.recovered = true;
    world.propose(3, joined).unwrap();
    world.fence(3);
    let record = world.record(id);
    assert_eq!(
        (record.leader, record.possible_loss),
        (Some(BrokerId(2)), false)
    );
}

#[test]
fn a_replaced_disk_is_nobody_s_last_hope() {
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
        assert_eq!(world.record(id).leader, None, "broker 2 has nearly all");
        let answers = world.elect(ElectionKind::Unclean, Some(&[("t1", 0)]));
        assert_eq!(answers, [Ok(())]);
        assert_eq!(world.record(id).leader, Some(BrokerId(2)));
    }
}

#[test]
fn who_left_while_nobody_could_lead_still_holds_everything() {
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
    assert_eq!(world.record(id).leader, Some(BrokerId(1)));
}

#[test]
fn who_flushed_before_it_counted_is_asked_too_where_others_did_not() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.live.clear();
    for (broker, mode) in [
        (3, FlushMode::Ack),
        (2, FlushMode::Page),
        (1, FlushMode::Page),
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
        (record.leader, record.last_known_elr),
        (None, ids(&[1, 2, 3]))
    );
    world.report_log(1, id, 1, 40);
    world.report_log(2, id, 1, 45);
    assert_eq!(world.record(id).leader, None, "3 may have more");
    world.report_log(3, id, 1, 50);
    assert_eq!(world.record(id).leader, Some(BrokerId(3)));
}

#[test]
fn a_report_of_a_former_life_counts_no_more_and_the_longest_is_waited_for() {
    let (mut world, id) = all_lost_power();
    world.report_log(2, id, 1, 50);
    world.restart_after_power_cut(2, FlushMode::Ack);
    assert!(world.record(id).reported_logs.is_empty());
    world.report_log(3, id, 1, 40);
    assert_eq!(
        world.record(id).leader,
        None,
        "2 has not spoken in this life"
    );
    world.report_log(2, id, 1, 45);
    assert_eq!(world.record(id).leader, Some(BrokerId(2)));

    // While the replica with the longest log is down, a shorter one is not elected.
    let (mut world, id) = all_lost_power();
    world.report_log(2, id, 1, 50);
    world.fence(2);
    world.report_log(3, id, 1, 40);
    assert_eq!(world.record(id).leader, None);
    world.unfence(2);
    assert_eq!(world.record(id).leader, Some(BrokerId(2)));
}

#[test]
fn a_topic_that_flushes_before_it_acknowledges_is_left_to_the_operator() {
    let mut world = World::with_brokers(1);
    let id = world.create_on(1, &[1]);
    world.restart_unclean(1);
    world.report_log(1, id, 0, 7);
    let record = world.record(id);
    assert_eq!((record.leader, record.reported_logs.len()), (None, 0));
}

#[test]
fn p28_a_damaged_replica_leads_no_more_and_nothing_it_said_counts() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    let other = world.create_on(2, &[1, 2, 3]);
    let before = world.record(id);
    let record = world.report_damage(1, id);
    assert_eq!(
        (record.leader, &record.isr),
        (Some(BrokerId(2)), &ids(&[2, 3]))
    );
    assert!(record.elr.is_empty() && record.leader_epoch > before.leader_epoch);
    assert_eq!(world.record(other).leader, Some(BrokerId(1)), "as before");
    assert_eq!(world.set_isr(id, &[1, 2, 3]).unwrap().isr, ids(&[1, 2, 3]));
    // A damaged follower does not change the leader, but still bumps the leader epoch.
    let before = world.record(id);
    let record = world.report_damage(3, id);
    assert_eq!(
        (record.leader, &record.isr),
        (Some(BrokerId(2)), &ids(&[1, 2]))
    );
    assert!(record.leader_epoch > before.leader_epoch);
    let again = world.report_damage(3, id);
    assert!(again.leader_epoch > record.leader_epoch, "not a member");
}

#[test]
fn p28_where_nobody_else_has_the_records_the_damaged_replica_goes_on() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.fence(2);
    world.fence(3);
    let alone = world.record(id);
    assert_eq!(alone.elr, ids(&[3]));
    assert_eq!(world.report_damage(1, id), alone);
    // An ELR member has all committed records and can replace the damaged leader.
    world.unfence(3);
    let record = world.report_damage(1, id);
    assert_eq!((record.leader, record.isr), (Some(BrokerId(3)), ids(&[3])));
    assert!(record.elr.is_empty() && !record.recovering);
}

#[test]
fn p28_with_another_replica_on_its_way_back_the_damaged_one_only_hands_over() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.report_damage(3, id);
    let record = world.report_damage(1, id);
    assert_eq!(
        (record.leader, &record.isr),
        (Some(BrokerId(2)), &ids(&[1, 2]))
    );
    assert_eq!(world.report_damage(1, id), record, "until 3 is back");
    world.set_isr(id, &[1, 2, 3]).unwrap();
    assert_eq!(world.report_damage(1, id).isr, ids(&[2, 3]));
    // A fenced replica is not expected back, so the damaged replica leaves the ISR.
    world.fence(1);
    assert_eq!(world.report_damage(3, id).isr, ids(&[2]));
}
