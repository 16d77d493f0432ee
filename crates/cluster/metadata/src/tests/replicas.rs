//! Tests of one partition's ISR, ELR and elections (guarantees `isr-completeness`,
//! `leader-completeness`).

use ottla_types::{BrokerId, FlushMode, PartitionEpoch};
use uuid::Uuid;

use super::world::{World, ids, part};
use crate::{AlterPartitionError, CommandError, ElectionKind, Registration, StoredPartition};

#[test]
fn the_last_isr_member_is_not_elected_after_losing_unflushed_records() {
    // The ISR shrinks to one replica, which then loses its unflushed tail in a power loss.
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_topic_config("t1", "flush.messages", "10000");
    world.fence(3);
    world.fence(2);
    let record = world.record(id);
    assert_eq!(
        (record.isr().to_vec(), record.elr().to_vec()),
        (ids(&[1]), ids(&[2]))
    );
    world.fence(1);
    world.restart_after_power_cut(1, FlushMode::Fsync);
    let record = world.record(id);
    assert_eq!(
        (
            record.leader(),
            record.isr().to_vec(),
            record.elr().to_vec()
        ),
        (None, ids(&[]), ids(&[2]))
    );
    // Broker 3 left while the min ISR was still met and may lack records. Broker 2 is in the ELR.
    world.start(3);
    assert_eq!(world.record(id).leader(), None);
    world.start(2);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[2]))
    );
    assert!(
        !record.recovering(),
        "leader-completeness: this was a clean election"
    );
    assert!(record.last_known_elr().is_empty());
}

#[test]
fn damage_at_restart_affects_only_the_damaged_replica() {
    let mut world = World::with_brokers(3);
    let bad = world.create_on(1, &[1, 2, 3]);
    let good = world.create_on(2, &[1, 2, 3]);
    for broker in [3, 2, 1] {
        world.fence(broker);
    }
    assert_eq!(world.record(bad).isr(), ids(&[1]));
    world.restart_damaged(1, bad);
    let record = world.record(bad);
    assert_eq!((record.leader(), record.isr().to_vec()), (None, ids(&[])));
    assert_eq!(record.last_known_elr(), ids(&[1]));
    assert_eq!(world.record(good).leader(), Some(BrokerId(1)));
    // The ELR member takes over the damaged partition when it returns.
    world.start(2);
    assert_eq!(world.record(bad).leader(), Some(BrokerId(2)));
}

#[test]
fn with_fsync_a_power_loss_is_followed_by_a_clean_election() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    for broker in 1..=3 {
        world.fence(broker);
    }
    for broker in 1..=3 {
        world.restart_after_power_cut(broker, FlushMode::Fsync);
    }
    let record = world.record(id);
    assert!(record.leader().is_some() && !record.recovering());
}

#[test]
fn an_operators_unclean_election_does_not_wait_for_log_reports_without_fsync() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    for broker in 1..=3 {
        world.fence(broker);
    }
    for broker in 1..=3 {
        world.restart_after_power_cut(broker, FlushMode::PageCache);
    }
    let record = world.record(id);
    assert_eq!(
        (
            record.leader(),
            record.isr().to_vec(),
            record.elr().to_vec()
        ),
        (None, ids(&[]), ids(&[]))
    );
    assert_eq!(record.last_known_elr(), ids(&[2, 3]));
    let not_preferred = Err(CommandError::PreferredLeaderNotAvailable);
    assert_eq!(
        world.elect(ElectionKind::Preferred, None),
        vec![not_preferred]
    );
    assert_eq!(
        world.elect(ElectionKind::Unclean, Some(&[("t1", 0)])),
        vec![Ok(())]
    );
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[2]))
    );
    assert!(record.recovering());
}

#[test]
fn the_only_replica_with_a_new_disk_is_not_elected() {
    // An empty disk must not silently replace the partition's data (guarantee
    // `leader-completeness`).
    let mut world = World::with_brokers(1);
    let id = world.create_on(1, &[1]);
    world.fence(1);
    let blank = Registration {
        directory_ids: vec![Uuid::from_u128(7)],
        ..world.registration(1)
    };
    world.register(blank);
    world.unfence(1);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.last_known_elr().to_vec()),
        (None, ids(&[]))
    );
}

#[test]
fn the_only_in_sync_replica_is_kept_and_leads_again_in_a_new_epoch() {
    let mut world = World::with_brokers(1);
    let id = world.create_on(1, &[1]);
    world.fence(1);
    let record = world.record(id);
    assert_eq!(
        (
            record.leader(),
            record.isr().to_vec(),
            record.leader_epoch().get()
        ),
        (None, ids(&[1]), 1)
    );
    world.start(1);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.leader_epoch().get()),
        (Some(BrokerId(1)), 2)
    );
}

#[test]
fn an_isr_join_is_rejected_if_the_broker_lost_its_disk_after_catching_up() {
    // The leader saw broker 3 catch up; then broker 3 lost its disk and registered again.
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.fence(3);
    world.start(3);
    let join = world.proposal(id, &[1, 2, 3]);
    world.fence(3);
    let blank = Registration {
        directory_ids: vec![Uuid::from_u128(7)],
        ..world.registration(3)
    };
    world.register(blank);
    world.unfence(3);
    let rejected = Err(AlterPartitionError::IneligibleReplica(BrokerId(3)));
    assert_eq!(world.propose(1, join.clone()), rejected);
    // An ISR join without a broker epoch is rejected too.
    let mut unnamed = join;
    unnamed.isr[2].1 = None;
    assert_eq!(world.propose(1, unnamed), rejected);
    assert_eq!(
        world.set_isr(id, &[1, 2, 3]).unwrap().isr(),
        ids(&[1, 2, 3])
    );
}

#[test]
fn each_stale_or_broken_isr_change_gets_its_own_error() {
    let mut world = World::with_brokers(4);
    let id = world.create_on(1, &[1, 2, 3]);
    world.fence(1);
    world.start(1);
    let good = world.proposal(id, &[2, 3]);
    let mut case = |change: &dyn Fn(&mut crate::AlterPartition)| {
        let mut proposal = good.clone();
        change(&mut proposal);
        world.propose(2, proposal).unwrap_err()
    };
    let leader_epoch = good.leader_epoch;
    let partition_epoch = good.partition_epoch;
    let epoch = |world: &World, id| Some(world.epoch(id));
    assert_eq!(
        case(&|p| p.id = part(9, 0)),
        AlterPartitionError::UnknownPartition
    );
    assert_eq!(
        case(&|p| p.id = part(1, 1)),
        AlterPartitionError::UnknownPartition
    );
    assert_eq!(
        case(&|p| p.leader_epoch = leader_epoch.next()),
        AlterPartitionError::ControllerBehind
    );
    assert_eq!(
        case(&|p| p.leader_epoch = ottla_types::LeaderEpoch::ZERO),
        AlterPartitionError::FencedLeaderEpoch {
            current: leader_epoch
        }
    );
    assert_eq!(
        case(&|p| p.partition_epoch = PartitionEpoch::ZERO),
        AlterPartitionError::InvalidUpdateVersion {
            current: partition_epoch
        }
    );
    assert_eq!(
        case(&|p| p.partition_epoch = partition_epoch.next()),
        AlterPartitionError::ControllerBehind
    );
    for broken in [
        vec![],
        vec![(BrokerId(3), None)],
        vec![(BrokerId(2), None); 2],
    ] {
        assert!(matches!(
            case(&|p| p.isr.clone_from(&broken)),
            AlterPartitionError::Invalid(_)
        ));
    }
    assert!(matches!(
        case(&|p| p.isr.push((BrokerId(4), None))),
        AlterPartitionError::Invalid(_)
    ));
    // A proposal from a broker that is not the leader is invalid.
    let proposal = good.clone();
    assert!(matches!(
        world.propose(3, proposal),
        Err(AlterPartitionError::Invalid(_))
    ));
    // A broker in controlled shutdown cannot join the ISR.
    let mut joining = world.proposal(id, &[1, 2, 3]);
    joining.isr[0].1 = epoch(&world, 1);
    world.shut_down(1);
    let rejected = Err(AlterPartitionError::IneligibleReplica(BrokerId(1)));
    assert_eq!(world.propose(2, joining), rejected);
    assert_eq!(world.propose(2, good).unwrap().isr(), ids(&[2, 3]));
}

#[test]
fn proposing_the_committed_isr_fences_earlier_proposals() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    let before = world.record(id);
    let unknown = world.proposal(id, &[1, 2]);
    let settled = world.set_isr(id, &[3, 2, 1]).unwrap();
    assert_eq!(settled.partition_epoch(), before.partition_epoch().next());
    assert_eq!(
        StoredPartition {
            partition_epoch: before.partition_epoch(),
            ..(&settled).into()
        },
        (&before).into()
    );
    assert_eq!(
        world.propose(1, unknown),
        Err(AlterPartitionError::InvalidUpdateVersion {
            current: settled.partition_epoch()
        }),
        "isr-completeness: of the two only one can win"
    );
}

#[test]
fn replicas_that_leave_the_isr_below_min_isr_enter_the_elr() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    let record = world.set_isr(id, &[1]).unwrap();
    assert_eq!(
        (record.leader_epoch().get(), record.partition_epoch().get()),
        (0, 1)
    );
    assert_eq!(record.elr(), ids(&[2, 3]));
    // An ELR member takes over immediately when the last ISR member dies.
    world.fence(1);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[2]))
    );
    assert_eq!(record.elr(), ids(&[1, 3]));
    // The ELR is cleared once the min ISR is met.
    let record = world.set_isr(id, &[2, 3]).unwrap();
    assert!(record.elr().is_empty());
}

#[test]
fn lowering_min_isr_clears_the_elr_if_the_isr_then_suffices() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_isr(id, &[1]).unwrap();
    world.set_topic_config("t1", "min.insync.replicas", "1");
    assert!(world.record(id).elr().is_empty());
    // Broker 1 may since have committed records alone, so no other replica may be elected.
    world.fence(1);
    assert_eq!(world.record(id).leader(), None);
}

#[test]
fn an_unclean_election_happens_only_where_the_topic_allows_it() {
    let mut world = World::with_brokers(2);
    let careful = world.create_on(1, &[1, 2]);
    let careless = world.create_on(2, &[1, 2]);
    world.set_topic_config("t2", "unclean.leader.election.enable", "true");
    world.fence(2);
    world.fence(1);
    world.start(2);
    assert_eq!(world.record(careful).leader(), None);
    let record = world.record(careless);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[2]))
    );
    assert!(record.recovering());
    // No follower may join the ISR until the unclean leader reports that it has recovered.
    world.start(1);
    let join = world.proposal(careless, &[1, 2]);
    assert!(matches!(
        world.propose(2, join.clone()),
        Err(AlterPartitionError::Invalid(_))
    ));
    let recovered = crate::AlterPartition {
        recovered: true,
        ..join
    };
    let record = world.propose(2, recovered).unwrap();
    assert_eq!(
        (record.recovering(), record.isr().to_vec()),
        (false, ids(&[1, 2]))
    );
}

#[test]
fn an_unclean_election_waits_for_a_member_whose_stream_has_just_broken() {
    for comes_back in [true, false] {
        let mut world = World::with_brokers(3);
        let id = world.create_on(1, &[1, 2, 3]);
        world.set_topic_config("t1", "unclean.leader.election.enable", "true");
        world.set_isr(id, &[1, 2]).unwrap();
        world.live.remove(&BrokerId(2));
        world.fence(1);
        assert_eq!(world.record(id).leader(), None);
        let leader = if comes_back {
            world.unfence(2);
            BrokerId(2)
        } else {
            world.fence(2);
            BrokerId(3)
        };
        assert_eq!(world.record(id).leader(), Some(leader));
    }
}

#[test]
fn requested_elections_return_kafkas_error_codes() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    let named: &[(&str, i32)] = &[("t1", 0), ("t1", 1), ("t9", 0)];
    let unknown = Err(CommandError::UnknownTopicOrPartition);
    let not_needed = Err(CommandError::ElectionNotNeeded);
    assert_eq!(
        world.elect(ElectionKind::Preferred, Some(named)),
        vec![not_needed.clone(), unknown.clone(), unknown]
    );
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![]);
    world.fence(1);
    let missing = Err(CommandError::PreferredLeaderNotAvailable);
    assert_eq!(
        world.elect(ElectionKind::Preferred, None),
        vec![missing.clone()]
    );
    world.start(1);
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![missing]);
    world.set_isr(id, &[1, 2, 3]).unwrap();
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![Ok(())]);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.leader_epoch().get()),
        (Some(BrokerId(1)), 2)
    );
    let first: &[(&str, i32)] = &[("t1", 0)];
    assert_eq!(
        world.elect(ElectionKind::Unclean, Some(first)),
        vec![not_needed]
    );
    for broker in 1..=3 {
        world.fence(broker);
    }
    let nobody = Err(CommandError::EligibleLeadersNotAvailable);
    assert_eq!(
        world.elect(ElectionKind::Unclean, Some(first)),
        vec![nobody]
    );
}

#[test]
fn an_unclean_restart_leaves_isr_and_elr_before_it_is_in_service_again() {
    // Followers restart uncleanly while the leader keeps running (guarantee `leader-completeness`).
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.restart_unclean(3);
    let record = world.record(id);
    assert_eq!(
        (
            record.leader(),
            record.isr().to_vec(),
            record.elr().to_vec()
        ),
        (Some(BrokerId(1)), ids(&[1, 2]), ids(&[]))
    );
    world.set_isr(id, &[1]).unwrap();
    assert_eq!(world.record(id).elr(), ids(&[2]));
    world.restart_unclean(2);
    let record = world.record(id);
    assert_eq!(
        (record.isr().to_vec(), record.elr().to_vec()),
        (ids(&[1]), ids(&[]))
    );
    // Nothing is committed below the min ISR, so broker 2 stays a fallback candidate.
    assert_eq!(record.last_known_elr(), ids(&[2]));
}
