//! Tests of partition reassignment, including failures and cancellation (guarantee
//! `safe-reassignment`, KIP-455).

use ottla_types::{BrokerId, PartitionIndex};

use super::world::{World, ids, new_topic, part};
use crate::{
    AlterPartitionError, Command, CommandError, CreatePartitions, ElectionKind, Outcome,
    PartitionRecord, Reassignment,
};

/// Returns a partition's assigned, adding and removing replicas.
fn moves(record: &PartitionRecord) -> (Vec<BrokerId>, Vec<BrokerId>, Vec<BrokerId>) {
    (
        record.replicas().to_vec(),
        record.adding_replicas().to_vec(),
        record.removing_replicas().to_vec(),
    )
}

fn settled(replicas: &[i32]) -> (Vec<BrokerId>, Vec<BrokerId>, Vec<BrokerId>) {
    (ids(replicas), vec![], vec![])
}

#[test]
fn a_reassignment_ends_when_every_added_replica_is_in_sync() {
    let mut world = World::with_brokers(6);
    let id = world.create_on(1, &[1, 2, 3]);
    assert_eq!(world.reassign(id, Some(&[4, 5, 3])), Ok(()));
    let begun = world.record(id);
    assert_eq!(
        moves(&begun),
        (ids(&[4, 5, 3, 1, 2]), ids(&[4, 5]), ids(&[1, 2]))
    );
    assert_eq!(
        (begun.leader(), begun.leader_epoch().get()),
        (Some(BrokerId(1)), 0),
        "nobody left yet"
    );
    let half = world.set_isr(id, &[1, 2, 3, 4]).unwrap();
    assert!(half.is_reassigning());
    let done = world.set_isr(id, &[1, 2, 3, 4, 5]).unwrap();
    assert_eq!(moves(&done), settled(&[4, 5, 3]));
    assert_eq!(done.isr(), ids(&[4, 5, 3]));
    assert_eq!(
        (done.leader(), done.leader_epoch().get()),
        (Some(BrokerId(4)), 1)
    );
}

#[test]
fn dropping_a_replica_bumps_the_leader_epoch_even_if_the_leader_stays() {
    // A removed replica may return with an empty log, so its old acknowledgements must be fenced.
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2]);
    world.reassign(id, Some(&[1, 3])).unwrap();
    let done = world.set_isr(id, &[1, 2, 3]).unwrap();
    assert_eq!(moves(&done), settled(&[1, 3]));
    assert_eq!(
        (done.leader(), done.leader_epoch().get()),
        (Some(BrokerId(1)), 1)
    );
    // Only adding a replica does not bump the leader epoch.
    world.reassign(id, Some(&[1, 3, 2])).unwrap();
    let done = world.set_isr(id, &[1, 2, 3]).unwrap();
    assert_eq!(
        (moves(&done), done.leader_epoch().get()),
        (settled(&[1, 3, 2]), 1)
    );
}

#[test]
fn reordering_or_shrinking_the_replicas_completes_immediately() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2, 3]);
    world.reassign(id, Some(&[3, 2, 1])).unwrap();
    let record = world.record(id);
    assert_eq!(moves(&record), settled(&[3, 2, 1]));
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(1)), ids(&[3, 2, 1]))
    );
    world.reassign(id, Some(&[2])).unwrap();
    let record = world.record(id);
    assert_eq!(
        (moves(&record), record.leader()),
        (settled(&[2]), Some(BrokerId(2)))
    );
    let same = record.partition_epoch();
    assert_eq!(world.reassign(id, Some(&[2])), Ok(()));
    assert_eq!(world.record(id).partition_epoch(), same, "nothing to do");
}

#[test]
fn min_isr_does_not_rise_before_the_added_replicas_are_in_sync() {
    // Producers must not be rejected while the replication factor grows from one to three.
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1]);
    world.set_topic_config("t1", "min.insync.replicas", "2");
    let min_isr = |world: &World| {
        let factor = world.record(id).replication_factor();
        world.state.image().min_insync_replicas("t1", factor)
    };
    world.reassign(id, Some(&[1, 2, 3])).unwrap();
    assert_eq!(min_isr(&world), 1);
    assert_eq!(world.state.image().under_replicated_partitions(), 0);
    assert_eq!(world.state.image().under_min_isr_partitions(), 0);
    assert!(world.set_isr(id, &[1, 3]).unwrap().is_reassigning());
    let done = world.set_isr(id, &[1, 2, 3]).unwrap();
    assert_eq!((moves(&done), min_isr(&world)), (settled(&[1, 2, 3]), 2));
    assert_eq!(world.state.image().reassigning_partitions(), 0);
}

#[test]
fn a_reassignment_waits_until_min_isr_target_replicas_are_in_sync() {
    let mut world = World::with_brokers(4);
    let id = world.create_on(1, &[1, 2, 3]);
    world.fence(2);
    world.fence(3);
    world.reassign(id, Some(&[2, 3, 4])).unwrap();
    let record = world.set_isr(id, &[1, 4]).unwrap();
    assert!(record.is_reassigning(), "4 alone would be below min isr");
    world.start(3);
    let done = world.set_isr(id, &[1, 3, 4]).unwrap();
    assert_eq!(
        (moves(&done), done.isr().to_vec()),
        (settled(&[2, 3, 4]), ids(&[3, 4]))
    );
    assert_eq!(done.leader(), Some(BrokerId(3)));
}

#[test]
fn a_reassignment_without_a_live_successor_completes_when_a_target_reconnects() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2]);
    world.reassign(id, Some(&[3, 2])).unwrap();
    // Simulate a new controller to which no broker has connected yet.
    let live = std::mem::take(&mut world.live);
    let waiting = world.set_isr(id, &[1, 2, 3]).unwrap();
    assert!(waiting.is_reassigning() && waiting.wants_leader());
    world.live = live;
    world.unfence(2);
    assert_eq!(moves(&world.record(id)), settled(&[3, 2]));
}

#[test]
fn lowering_min_isr_completes_a_reassignment_that_lacked_in_sync_replicas() {
    let mut world = World::with_brokers(4);
    let id = world.create_on(1, &[1, 2, 3]);
    world.fence(2);
    world.fence(3);
    world.reassign(id, Some(&[1, 2, 4])).unwrap();
    world.set_topic_config("t1", "min.insync.replicas", "3");
    assert!(world.set_isr(id, &[1, 4]).unwrap().is_reassigning());
    world.set_topic_config("t1", "min.insync.replicas", "2");
    assert_eq!(moves(&world.record(id)), settled(&[1, 2, 4]));
}

#[test]
fn a_cancelled_reassignment_restores_the_original_replicas() {
    let mut world = World::with_brokers(5);
    let id = world.create_on(1, &[1, 2]);
    let idle = Err(CommandError::NoReassignmentInProgress);
    assert_eq!(world.reassign(id, None), idle);
    world.reassign(id, Some(&[3, 4, 5])).unwrap();
    world.set_isr(id, &[1, 2, 3]).unwrap();
    // The new preferred replica may lead before the reassignment completes.
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![Ok(())]);
    assert_eq!(world.record(id).leader(), Some(BrokerId(3)));
    assert_eq!(world.reassign(id, None), Ok(()));
    let record = world.record(id);
    assert_eq!(
        (moves(&record), record.isr().to_vec()),
        (settled(&[1, 2]), ids(&[1, 2]))
    );
    assert_eq!(
        (record.leader(), record.leader_epoch().get()),
        (Some(BrokerId(1)), 2)
    );
    assert_eq!(world.reassign(id, None), idle);
}

#[test]
fn a_cancel_that_would_leave_nobody_in_sync_is_rejected() {
    let mut world = World::with_brokers(4);
    let id = world.create_on(1, &[1, 2]);
    world.reassign(id, Some(&[3, 4])).unwrap();
    world.set_isr(id, &[1, 3]).unwrap();
    world.fence(2);
    world.fence(1);
    let before = world.record(id);
    assert_eq!(before.isr(), ids(&[3]));
    assert!(matches!(
        world.reassign(id, None),
        Err(CommandError::InvalidReplicaAssignment(_))
    ));
    assert_eq!(world.record(id), before);
    // Cancelling succeeds with unclean elections enabled, once an original replica is live.
    world.set_topic_config("t1", "unclean.leader.election.enable", "true");
    assert!(world.reassign(id, None).is_err());
    world.start(2);
    assert_eq!(world.reassign(id, None), Ok(()));
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[2]))
    );
    assert!(record.recovering());
}

#[test]
fn a_cancel_may_fall_back_on_eligible_replicas() {
    let mut world = World::with_brokers(5);
    let id = world.create_on(1, &[1, 2, 3]);
    world.reassign(id, Some(&[4, 5, 3])).unwrap();
    world.set_isr(id, &[1, 2, 3, 4]).unwrap();
    assert_eq!(world.elect(ElectionKind::Preferred, None), vec![Ok(())]);
    let record = world.set_isr(id, &[4]).unwrap();
    assert_eq!(
        record.elr(),
        ids(&[3, 1, 2]),
        "nothing is committed without them"
    );
    assert_eq!(world.reassign(id, None), Ok(()));
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(3)), ids(&[3]))
    );
    assert!(!record.recovering());
}

#[test]
fn a_cancel_does_not_drop_the_only_replica_that_can_lead() {
    let mut world = World::with_brokers(5);
    let id = world.create_on(1, &[1, 2, 3]);
    world.set_topic_config("t1", "min.insync.replicas", "2");
    world.reassign(id, Some(&[4, 5, 3])).unwrap();
    world.set_isr(id, &[1, 2, 3, 4]).unwrap();
    for broker in [3, 2, 1] {
        world.fence(broker);
    }
    let before = world.record(id);
    assert_eq!(
        (before.leader(), &before.isr().to_vec()),
        (Some(BrokerId(4)), &ids(&[4]))
    );
    assert!(world.reassign(id, None).is_err());
    assert_eq!(world.record(id), before);
}

#[test]
fn a_new_reassignment_replaces_the_reassignment_in_progress() {
    let mut world = World::with_brokers(6);
    let id = world.create_on(1, &[1, 2]);
    world.reassign(id, Some(&[3, 4])).unwrap();
    world.set_isr(id, &[1, 2, 3]).unwrap();
    world.reassign(id, Some(&[5, 6])).unwrap();
    let record = world.record(id);
    assert_eq!(
        moves(&record),
        (ids(&[5, 6, 1, 2]), ids(&[5, 6]), ids(&[1, 2]))
    );
    assert_eq!(record.isr(), ids(&[1, 2]));
    world.reassign(id, Some(&[1, 2])).unwrap();
    assert_eq!(moves(&world.record(id)), settled(&[1, 2]));
}

#[test]
fn a_new_reassignment_keeps_added_replicas_that_the_isr_needs() {
    // The original replicas die during the reassignment, leaving the data only on brokers 3 and 4.
    let mut world = World::with_brokers(6);
    let id = world.create_on(1, &[1, 2]);
    world.set_topic_config("t1", "min.insync.replicas", "2");
    world.reassign(id, Some(&[3, 4, 5])).unwrap();
    world.set_isr(id, &[1, 2, 3, 4]).unwrap();
    world.fence(1);
    world.fence(2);
    world.reassign(id, Some(&[5, 6])).unwrap();
    let record = world.record(id);
    assert_eq!(
        moves(&record),
        (ids(&[5, 6, 1, 2, 3, 4]), ids(&[5, 6]), ids(&[1, 2, 3, 4]))
    );
    assert_eq!(record.isr(), ids(&[3, 4]));
    let done = world.set_isr(id, &[3, 4, 5, 6]).unwrap();
    assert_eq!(
        (moves(&done), done.leader()),
        (settled(&[5, 6]), Some(BrokerId(5)))
    );
}

#[test]
fn a_replica_dropped_by_a_reassignment_is_refused_in_an_isr_proposal() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2]);
    world.reassign(id, Some(&[1, 3])).unwrap();
    world.set_isr(id, &[1, 2, 3]).unwrap();
    let join = world.proposal(id, &[1, 2, 3]);
    assert!(matches!(
        world.propose(1, join),
        Err(AlterPartitionError::Invalid(_))
    ));
}

#[test]
fn a_reassignment_to_a_dead_broker_waits_for_it_and_survives_its_leaders_shutdown() {
    let mut world = World::with_brokers(3);
    let id = world.create_on(1, &[1, 2]);
    world.fence(3);
    world.reassign(id, Some(&[3])).unwrap();
    world.shut_down(1);
    let record = world.record(id);
    assert_eq!(
        (record.leader(), record.isr().to_vec()),
        (Some(BrokerId(2)), ids(&[2]))
    );
    assert!(record.is_reassigning());
    world.start(3);
    let done = world.set_isr(id, &[2, 3]).unwrap();
    assert_eq!(
        (moves(&done), done.leader()),
        (settled(&[3]), Some(BrokerId(3)))
    );
}

#[test]
fn new_partitions_of_a_moving_topic_have_the_targets_number_of_replicas() {
    let mut world = World::with_brokers(4);
    let id = world.create_on(1, &[1]);
    world.fence(4);
    world.reassign(id, Some(&[2, 4])).unwrap();
    let outcome = world.apply(Command::CreatePartitions {
        topics: vec![CreatePartitions {
            name: "t1".to_owned(),
            count: 2,
            assignments: vec![],
            seed: 7,
        }],
        validate_only: false,
    });
    assert_eq!(outcome, Outcome::CreatedPartitions(vec![Ok(())]));
    assert_eq!(world.record(part(1, 1)).replicas().len(), 2);
}

#[test]
fn each_bad_reassignment_gets_its_own_error_and_the_others_go_on() {
    use CommandError as E;
    let mut world = World::with_brokers(3);
    world.create(vec![crate::CreateTopic {
        partitions: Some(4),
        ..new_topic(1)
    }]);
    let target = |number| world.record(part(1, number)).replicas()[0].get() % 3 + 1;
    let last = target(3);
    let ok = target(0);
    let one = |partition, replicas: &[i32]| Reassignment {
        topic: "t1".to_owned(),
        partition: PartitionIndex(partition),
        replicas: Some(ids(replicas)),
    };
    let reassignments = vec![
        one(0, &[ok]),
        one(1, &[]),
        one(1, &[1]),
        one(2, &[1, 1]),
        one(4, &[1]),
        one(3, &[last, 9]),
        Reassignment {
            topic: "t9".to_owned(),
            ..one(0, &[1])
        },
    ];
    let command =
        |reassignments, allow_replication_factor_change| Command::AlterPartitionReassignments {
            reassignments,
            allow_replication_factor_change,
        };
    let Outcome::Reassigned(results) = world.apply(command(reassignments, true)) else {
        panic!("no answers");
    };
    assert_eq!(results[0], Ok(()));
    assert!(matches!(results[1], Err(E::InvalidRequest(_))), "twice");
    assert!(matches!(results[2], Err(E::InvalidRequest(_))), "twice");
    assert!(matches!(results[3], Err(E::InvalidReplicaAssignment(_))));
    assert_eq!(results[4], Err(E::UnknownTopicOrPartition));
    assert!(matches!(results[5], Err(E::InvalidReplicaAssignment(_))));
    assert_eq!(results[6], Err(E::UnknownTopicOrPartition));
    assert!(world.record(part(1, 0)).is_reassigning());
    for bad in [one(1, &[]), one(1, &[-1])] {
        let Outcome::Reassigned(results) = world.apply(command(vec![bad], true)) else {
            panic!("no answers");
        };
        assert!(matches!(results[0], Err(E::InvalidReplicaAssignment(_))));
    }
    let Outcome::Reassigned(results) = world.apply(command(vec![one(1, &[1, 2])], false)) else {
        panic!("no answers");
    };
    assert!(matches!(results[0], Err(E::InvalidReplicationFactor(_))));
}
