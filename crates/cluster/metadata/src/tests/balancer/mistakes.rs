//! The balancer during outages, overlapping requests and a tenant's interference.

use super::*;

/// Returns a partition that grows from one replica to three, with the added replica that has caught
/// up and the added replica that has not.
fn half_grown(brokers: i32) -> (Site, PartitionId, [i32; 2]) {
    let mut site = Site::new(brokers, 1);
    let id = part(1, 0);
    site.set_factor(1);
    site.settle(MINUTE);
    site.set_factor(3);
    site.round();
    let record = site.world.record(id);
    let added = [0, 1].map(|at| record.adding_replicas()[at].get());
    let isr = [record.isr().to_vec()[0].get(), added[0]];
    site.world.set_isr(id, &isr).unwrap();
    (site, id, added)
}

#[test]
fn a_replanned_move_keeps_the_replica_that_has_already_caught_up() {
    let (mut site, id, [filled, _]) = half_grown(4);
    site.flag(filled, Decommissioning, true);
    site.round();
    assert!(site.world.record(id).isr().contains(&BrokerId(filled)));
    site.settle(MINUTE);
    assert_eq!(
        (site.held(filled), site.world.record(id).isr().len()),
        (0, 3)
    );
}

#[test]
fn a_move_that_cannot_be_cancelled_gets_another_target_or_is_blocked() {
    for (brokers, blocked) in [(4, 0), (3, 1)] {
        let (mut site, id, [_, pending]) = half_grown(brokers);
        site.world.report_space(pending, true);
        site.round();
        let totals = site.round().0.totals;
        assert_eq!((totals.blocked, totals.moving), (blocked, 1 - blocked));
        let is_target = site
            .world
            .record(id)
            .replicas()
            .contains(&BrokerId(pending));
        assert_eq!(is_target, blocked == 1);
    }
}

#[test]
fn repair_does_not_wait_for_load_balancing() {
    let mut site = Site::new(3, 24);
    site.configure("moves.max", "2");
    site.world.start(4);
    site.round();
    site.now += 5 * MINUTE;
    site.round();
    assert_eq!(site.moving(), 2);
    let is_source = |id: &i32| {
        let mut records = site.records().into_iter();
        records.any(|(_, record)| record.removing_replicas().contains(&BrokerId(*id)))
    };
    let other = (1..=3).find(|id| !is_source(id)).unwrap();
    site.flag(other, Decommissioning, true);
    site.round();
    assert!(site.moving() > 2);
}

#[test]
fn a_drain_waits_for_a_target_that_restarts_but_not_for_one_that_stays_down() {
    let start = |site: &mut Site, id: i32| {
        let registration = Registration {
            rack: Some(((id - 1) / 2).to_string()),
            ..site.world.registration(id)
        };
        site.world.register(registration);
        site.world.unfence(id);
    };
    for returns in [true, false] {
        let mut site = Site::new(6, 1);
        (1..=6).for_each(|id| start(&mut site, id));
        let id = site.world.create_on(2, &[1, 3, 5]);
        site.settle(10 * MINUTE);
        // Only broker 6 is in the rack of broker 5. A replica copied to any other broker would have
        // to move again.
        site.world.fence(6);
        site.flag(5, Decommissioning, true);
        let status = site.settle(Duration::from_secs(29));
        assert_eq!(site.world.record(id).replicas(), ids(&[1, 3, 5]));
        assert!(status.totals.planned > 0 && status.totals.blocked == 0);
        if returns {
            start(&mut site, 6);
        }
        site.settle(Duration::from_secs(1));
        let replicas = site.world.record(id).replicas().to_vec();
        assert_eq!(replicas.contains(&BrokerId(6)), returns);
        assert_eq!(site.held(5), 0);
    }
}

#[test]
fn an_outage_of_most_brokers_declares_none_lost_and_restarts_the_delay() {
    let mut site = Site::new(5, 10);
    let elsewhere = site.world.create_on(2, &[1]);
    (3..=5).for_each(|id| site.world.fence(id));
    let status = site.settle(60 * MINUTE);
    assert!(status.waiting.unwrap().contains("most brokers are down"));
    site.world.start(3);
    site.settle(14 * MINUTE);
    assert!(!site.has(4, Lost) && !site.has(5, Lost));
    site.settle(MINUTE);
    assert!(site.has(4, Lost) && site.has(5, Lost));
    assert!(site.world.reassign(elsewhere, Some(&[1, 4])).is_err());
}

#[test]
fn empty_partitions_that_a_tenant_assigns_cause_no_moves() {
    let mut site = Site::new(4, 8);
    site.settle(10 * MINUTE);
    for number in 2..30 {
        site.world.create_on(number, &[1]);
    }
    assert!(!site.round().1);
}

#[test]
fn a_broker_is_not_unregistered_if_its_replicas_have_nowhere_to_go() {
    let mut site = Site::new(3, 1);
    site.world.fence(3);
    let broker_id = BrokerId(3);
    let outcome = site.world.apply(Command::UnregisterBroker { broker_id });
    assert!(refusal(outcome).contains("2 brokers would remain"));
}

#[test]
fn a_start_without_its_disk_neither_ends_a_decommission_nor_lets_the_disk_return() {
    let mut site = Site::new(4, 4);
    let recorded = Some(site.world.epoch(4));
    site.flag(4, Decommissioning, true);
    site.world.fence(4);
    let unmounted = Registration {
        directory_ids: vec![Uuid::max()],
        ..site.world.registration(4)
    };
    site.world.register(unmounted);
    assert_eq!(site.settle(MINUTE).brokers.len(), 3);

    let mut mounted = site.world.registration(4);
    mounted.directory_epoch.recorded = recorded;
    let reason = refusal(site.world.apply(Command::RegisterBroker(mounted.clone())));
    assert!(reason.contains("broker 4 was decommissioned"), "{reason}");
    // The directory of a broker that has joined with the id since then is accepted.
    site.world.start(4);
    mounted.directory_epoch.recorded = Some(site.world.epoch(4));
    mounted.replaces = Some(site.world.epoch(4));
    site.world.register(mounted);
}

#[test]
fn a_broker_that_no_other_reaches_gets_no_replica() {
    let mut site = Site::new(3, 8);
    site.world.start(4);
    site.flag(3, Decommissioning, true);
    site.reaches = |_, to| to != 4;
    let (status, has_proposed) = site.round();
    assert!(!has_proposed && status.totals.blocked == 0, "{status:?}");

    let status = site.settle(60 * MINUTE);
    assert_eq!((site.held(4), status.totals.blocked), (0, 8));
    assert_eq!(status.brokers[3].conditions, [BrokerCondition::Unreachable]);
    assert!(status.waiting.unwrap().contains("cannot reach broker 4"));

    site.reaches = |from, _| from != 1;
    site.settle(Duration::ZERO);
    assert_eq!(site.held(4), 8);
}

#[test]
fn a_reassignment_to_a_stopped_broker_is_shown_as_blocking_a_drain() {
    let mut site = Site::new(5, 1);
    let id = site.world.create_on(2, &[1, 2]);
    site.flag(5, Maintenance, true);
    site.world.fence(5);
    site.world.reassign(id, Some(&[2, 5])).unwrap();
    site.flag(1, Decommissioning, true);
    let mut rows = site.settle(MINUTE).partitions;
    rows.retain(|row| row.id == id);
    assert_eq!(rows[0].state, MoveState::Blocked);
    assert!(rows[0].reason.contains("waits for broker 5"), "{rows:?}");
}

#[test]
fn a_move_of_two_replicas_waits_if_the_third_has_failed_meanwhile() {
    let mut site = Site::new(3, 1);
    let id = part(1, 0);
    (4..=6).for_each(|id| site.world.start(id));
    for id in [2, 3] {
        site.flag(id, Decommissioning, true);
    }
    site.round();
    let first = site.world.record(id).adding_replicas()[0].get();
    site.world.set_isr(id, &[1, 2, 3, first]).unwrap();
    site.world.fence(1);
    assert_eq!(site.settle(MINUTE).totals.blocked, 1);
    site.settle(15 * MINUTE);
    assert!((4..=6).all(|broker_id| site.world.record(id).isr().contains(&BrokerId(broker_id))));
    assert_eq!(site.moving(), 0);
}

/// Returns a partition on brokers 1 to 3 that moves from the `leaving` ones to brokers 4 and up,
/// with the added replicas, of which the first has caught up.
fn half_drained(leaving: &[i32], brokers: i32) -> (Site, PartitionId, Vec<i32>) {
    let mut site = Site::new(3, 1);
    let id = part(1, 0);
    (4..=brokers).for_each(|id| site.world.start(id));
    for id in leaving {
        site.flag(*id, Decommissioning, true);
    }
    site.round();
    let added = site.world.record(id).adding_replicas().to_vec();
    let added = Vec::from_iter(added.iter().map(|broker_id| broker_id.get()));
    site.world.set_isr(id, &[1, 2, 3, added[0]]).unwrap();
    (site, id, added)
}

#[test]
fn a_move_that_got_a_new_target_and_is_cancelled_does_not_raise_the_factor() {
    let (mut site, id, added) = half_drained(&[2, 3], 6);
    site.flag(added[0], Decommissioning, true);
    site.round();
    site.flag(added[1], Maintenance, true);
    site.round();
    assert_eq!(site.world.record(id).replicas().len(), 4);
    site.flag(added[1], Maintenance, false);
    assert_eq!(site.settle(MINUTE).partitions, []);
    assert_eq!(site.world.record(id).replicas().len(), 3);
}

#[test]
fn a_move_that_finds_too_few_brokers_does_not_lower_the_factor() {
    for down in [&[3][..], &[2, 3]] {
        let (mut site, id, added) = half_drained(&[1, 2, 3], 7);
        down.iter().for_each(|id| site.world.fence(*id));
        for full in &added[1..] {
            site.world.report_space(*full, true);
        }
        assert_eq!(site.settle(MINUTE).totals.blocked, 1);
        let record = site.world.record(id);
        assert_eq!(record.isr().len(), 4 - down.len());
        assert_eq!(record.target_replicas().len(), 3);
        site.world.report_space(added[1], false);
        site.world.report_space(added[2], false);
        assert_eq!(site.settle(MINUTE).partitions, []);
        assert_eq!(site.world.record(id).isr().len(), 3);
    }
}

#[test]
fn a_lower_factor_that_an_operator_cancels_is_not_applied_after_a_new_target() {
    let mut site = Site::new(3, 1);
    let id = part(1, 0);
    (4..=6).for_each(|id| site.world.start(id));
    site.world.reassign(id, Some(&[4, 5])).unwrap();
    site.world.set_isr(id, &[1, 2, 3, 4]).unwrap();
    site.flag(4, Decommissioning, true);
    site.round();
    assert!(site.world.record(id).balancing());
    site.world.reassign(id, None).unwrap();
    site.settle(MINUTE);
    let isr = site.world.record(id).isr().to_vec();
    assert!(
        (1..=3).all(|broker_id| isr.contains(&BrokerId(broker_id))),
        "{isr:?}"
    );
}
