//! Tests of the ISR, ELR and election rules on single partition records.

use super::*;

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn set(ids: &[i32]) -> Electable {
    Electable {
        brokers: ids.iter().copied().map(BrokerId).collect(),
        ..Electable::default()
    }
}

fn partition(isr: &[i32], elr: &[i32], leader: Option<i32>) -> PartitionRecord {
    PartitionRecord {
        replicas: brokers(&[1, 2, 3]),
        isr: brokers(isr),
        elr: brokers(elr),
        leader: leader.map(BrokerId),
        ..PartitionRecord::default()
    }
}

#[test]
fn a_replica_that_leaves_below_min_isr_enters_the_elr() {
    let live = set(&[1, 2, 3]).brokers;
    let mut record = partition(&[1, 2, 3], &[], Some(1));
    leave(&mut record, BrokerId(3), 2, &live);
    assert_eq!(
        (&record.isr, &record.elr),
        (&brokers(&[1, 2]), &brokers(&[]))
    );
    leave(&mut record, BrokerId(2), 2, &live);
    assert_eq!((&record.isr, &record.elr), (&brokers(&[1]), &brokers(&[2])));
    leave(&mut record, BrokerId(1), 2, &live);
    assert_eq!((&record.isr, &record.elr), (&brokers(&[1]), &brokers(&[2])));
    assert_eq!(record.leader, None);
}

#[test]
fn elections_prefer_the_isr_to_the_elr() {
    let mut record = partition(&[3], &[1, 2], None);
    elect(&mut record, &set(&[1, 2, 3]), 2, false);
    assert_eq!(record.leader, Some(BrokerId(3)));
    assert_eq!(
        (&record.isr, &record.elr),
        (&brokers(&[3]), &brokers(&[1, 2]))
    );
}

#[test]
fn an_eligible_replica_leads_where_the_last_in_sync_one_cannot() {
    let mut record = partition(&[3], &[2], None);
    elect(&mut record, &set(&[1, 2]), 2, false);
    assert_eq!(record.leader, Some(BrokerId(2)));
    // The previous last ISR member also has all committed records, so it enters the ELR.
    assert_eq!((&record.isr, &record.elr), (&brokers(&[2]), &brokers(&[3])));
    assert!(!record.recovering);
}

#[test]
fn an_unclean_election_resets_isr_and_elr() {
    let mut record = partition(&[3], &[2], None);
    elect(&mut record, &set(&[1]), 2, false);
    assert_eq!(record.leader, None);
    elect(&mut record, &set(&[1]), 2, true);
    assert_eq!(record.leader, Some(BrokerId(1)));
    assert_eq!((&record.isr, &record.elr), (&brokers(&[1]), &brokers(&[])));
    assert!(record.recovering);
}

#[test]
fn an_unclean_restart_moves_the_last_member_to_the_last_known_elr() {
    let mut record = partition(&[3], &[], None);
    leave_unclean(&mut record, BrokerId(3), 1, &BTreeSet::new());
    assert!(record.isr.is_empty() && record.elr.is_empty());
    assert_eq!(record.last_known_elr, brokers(&[3]));
    elect(&mut record, &set(&[1, 2, 3]), 2, false);
    assert_eq!(record.leader, None);
    // An unclean election prefers the last known ELR member.
    elect(&mut record, &set(&[1, 2, 3]), 2, true);
    assert_eq!(record.leader, Some(BrokerId(3)));
    assert!(record.last_known_elr.is_empty());
}

#[test]
fn only_a_new_leader_moves_the_leader_epoch() {
    let before = partition(&[1, 2, 3], &[], Some(1));
    assert_eq!(bump_epochs(&before, before.clone()), None);
    let live = set(&[1, 2]).brokers;
    let mut shrunk = before.clone();
    leave(&mut shrunk, BrokerId(3), 2, &live);
    let shrunk = bump_epochs(&before, shrunk).unwrap();
    assert_eq!(
        (shrunk.leader_epoch.get(), shrunk.partition_epoch.get()),
        (0, 1)
    );
    let mut led = shrunk.clone();
    leave(&mut led, BrokerId(1), 2, &live);
    elect(&mut led, &set(&[2]), 2, false);
    let led = bump_epochs(&shrunk, led).unwrap();
    assert_eq!((led.leader_epoch.get(), led.partition_epoch.get()), (1, 2));
}
