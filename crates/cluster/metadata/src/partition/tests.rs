//! Tests of the ISR, ELR and election rules, and of the stored form, on single partition records.

use ottla_types::BrokerEpoch;

use super::elect::elect_with;
use super::membership::{Departure, leave};
use super::*;
use crate::codec;

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn set(ids: &[i32]) -> Electable {
    Electable {
        brokers: ids.iter().copied().map(BrokerId).collect(),
        ..Electable::default()
    }
}

fn min_isr_2(electable: &Electable) -> Context<'_> {
    let rules = TopicRules {
        level: ottla_types::Level::V2,
        min_insync_replicas: Some(2),
        unclean_leader_election: false,
    };
    Context { rules, electable }
}

fn stored(isr: &[i32], elr: &[i32], leader: Option<i32>) -> StoredPartition {
    StoredPartition {
        replicas: brokers(&[1, 2, 3]),
        isr: brokers(isr),
        elr: brokers(elr),
        leader: leader.map(BrokerId),
        ..StoredPartition::default()
    }
}

fn partition(isr: &[i32], elr: &[i32], leader: Option<i32>) -> PartitionRecord {
    stored(isr, elr, leader).try_into().unwrap()
}

#[track_caller]
fn assert_members(record: &PartitionRecord, isr: &[i32], elr: &[i32]) {
    assert_eq!(record.isr(), brokers(isr));
    assert_eq!(record.elr(), brokers(elr));
}

#[test]
fn a_replica_that_leaves_below_min_isr_enters_the_elr() {
    let live = set(&[1, 2, 3]);
    let mut record = partition(&[1, 2, 3], &[], Some(1));
    leave(
        &mut record,
        BrokerId(3),
        Departure::Stopped,
        min_isr_2(&live),
    );
    assert_members(&record, &[1, 2], &[]);
    leave(
        &mut record,
        BrokerId(2),
        Departure::Stopped,
        min_isr_2(&live),
    );
    assert_members(&record, &[1], &[2]);
    leave(
        &mut record,
        BrokerId(1),
        Departure::Stopped,
        min_isr_2(&live),
    );
    assert_members(&record, &[1], &[2]);
    assert_eq!(record.leader(), None);
}

#[test]
fn elections_prefer_the_isr_to_the_elr() {
    let mut record = partition(&[3], &[1, 2], None);
    elect_with(&mut record, min_isr_2(&set(&[1, 2, 3])), false);
    assert_eq!(record.leader(), Some(BrokerId(3)));
    assert_members(&record, &[3], &[1, 2]);
}

#[test]
fn an_elr_member_is_elected_if_the_last_isr_member_is_unavailable() {
    let mut record = partition(&[3], &[2], None);
    elect_with(&mut record, min_isr_2(&set(&[1, 2])), false);
    assert_eq!(record.leader(), Some(BrokerId(2)));
    // The previous last ISR member also has all committed records, so it enters the ELR.
    assert_members(&record, &[2], &[3]);
    assert!(!record.recovering());
}

#[test]
fn an_unclean_election_resets_isr_and_elr() {
    let mut record = partition(&[3], &[2], None);
    elect_with(&mut record, min_isr_2(&set(&[1])), false);
    assert_eq!(record.leader(), None);
    elect_with(&mut record, min_isr_2(&set(&[1])), true);
    assert_eq!(record.leader(), Some(BrokerId(1)));
    assert_members(&record, &[1], &[]);
    assert!(record.recovering());
}

#[test]
fn an_unclean_restart_moves_the_last_member_to_the_last_known_elr() {
    let all = set(&[1, 2, 3]);
    let mut record = partition(&[3], &[], None);
    leave(
        &mut record,
        BrokerId(3),
        Departure::Unclean,
        min_isr_2(&all),
    );
    assert_members(&record, &[], &[]);
    assert_eq!(record.last_known_elr(), brokers(&[3]));
    elect_with(&mut record, min_isr_2(&all), false);
    assert_eq!(record.leader(), None);
    // An unclean election prefers the last known ELR member.
    elect_with(&mut record, min_isr_2(&all), true);
    assert_eq!(record.leader(), Some(BrokerId(3)));
    assert!(record.last_known_elr().is_empty());
}

#[test]
fn only_a_leader_change_bumps_the_leader_epoch() {
    let stop = |record: &PartitionRecord, broker, live: &[i32]| {
        let broker_id = BrokerId(broker);
        let live = set(live);
        record.after(Event::Replica(
            broker_id,
            ReplicaEvent::Stopped,
            min_isr_2(&live),
        ))
    };
    let epochs =
        |record: &PartitionRecord| (record.leader_epoch().get(), record.partition_epoch().get());
    let shrunk = stop(&partition(&[1, 2, 3], &[], Some(1)), 3, &[1, 2]).unwrap();
    assert_eq!(epochs(&shrunk), (0, 1));
    assert_eq!(stop(&shrunk, 3, &[1, 2]), None);
    assert_eq!(epochs(&stop(&shrunk, 1, &[2]).unwrap()), (1, 2));
}

#[test]
fn rare_partition_states_survive_a_round_trip_through_the_stored_form() {
    let absent = |broker| AbsentLog {
        broker_id: BrokerId(broker),
        directory_ids: Vec::new(),
        recorded: None,
        registered: BrokerEpoch::saturating(1),
        is_recovered: false,
    };
    let reordered = StoredPartition {
        replicas: brokers(&[3, 1, 2]),
        ..stored(&[3, 1], &[], Some(1))
    };
    let complete_candidates = StoredPartition {
        last_known_elr: brokers(&[1, 2, 3]),
        ..stored(&[1], &[2], None)
    };
    let recovered = StoredPartition {
        recovered_isr: brokers(&[3, 1]),
        leader_was_stale: true,
        ..stored(&[], &[], None)
    };
    let deleted = StoredPartition {
        absent_logs: vec![absent(2), absent(1)],
        ..stored(&[3], &[], Some(1))
    };
    for stored in [reordered, complete_candidates, recovered, deleted] {
        let bytes = codec::encode(&stored);
        let record: PartitionRecord = codec::decode(&bytes).unwrap();
        assert_eq!(codec::encode(&record), bytes);
    }
}

#[test]
fn a_contradictory_state_is_rejected_and_not_repaired() {
    let stale_beside_leader = StoredPartition {
        leader_was_stale: true,
        ..stored(&[1], &[], Some(1))
    };
    for stored in [
        stored(&[1], &[1], None),
        stored(&[4], &[], None),
        stored(&[2, 1], &[], None),
        stale_beside_leader,
    ] {
        let decoded = codec::decode::<PartitionRecord>(&codec::encode(&stored));
        assert!(decoded.is_err(), "{stored:?}");
    }
}
