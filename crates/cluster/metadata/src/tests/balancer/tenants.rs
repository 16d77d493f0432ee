//! Tests that one tenant's topics cannot delay the repair and load balancing of other tenants'
//! topics.

use super::*;
use crate::tests::undelete::{delete, undelete};

/// Creates topic `t<number>` for a tenant, with `count` partitions on the same brokers.
fn create_owned(site: &mut Site, number: u128, count: i32, replicas: &[i32]) {
    let topic = CreateTopic {
        partitions: None,
        replication_factor: None,
        assignments: (0..count).map(|at| (at, ids(replicas))).collect(),
        owner: "User:mallory".to_owned(),
        ..new_topic(number)
    };
    assert_eq!(site.world.create(vec![topic]), [Ok(())]);
}

#[test]
fn moves_without_a_leader_delay_neither_repair_nor_the_load_balancing_of_leaders() {
    let mut site = Site::new(4, 12);
    site.configure("moves.max", "1");
    site.world.create_on(2, &[4]);
    site.flag(4, Decommissioning, true);
    site.round();
    site.world.fence(4);
    site.settle(10 * MINUTE);
    assert_eq!((site.held(4), site.moving()), (1, 1));
    for at in 0..12 {
        site.world.reassign(part(1, at), Some(&[1, 2, 3])).unwrap();
    }
    let adopt = BalanceCommand::Adopt(vec![topic_id(1)]);
    site.world.apply(Command::Balance(adopt));
    assert_eq!(site.settle(MINUTE).brokers[0].leaders, 4);
}

#[test]
fn a_tenant_with_more_urgent_repairs_leaves_move_slots_for_other_tenants() {
    let mut site = Site::new(3, 10);
    site.world.start(4);
    create_owned(&mut site, 2, 100, &[3]);
    site.flag(3, Decommissioning, true);
    site.round();
    site.round();
    let copied_to_4 = |number| {
        let mut records = site.records();
        records.retain(|(id, record)| {
            id.topic_id == topic_id(number) && record.adding_replicas() == ids(&[4])
        });
        records.len()
    };
    assert_eq!((copied_to_4(1), copied_to_4(2)), (5, 15));
}

/// Moves the two partitions of `t1` back to broker 1 until they reach the balancer's daily move
/// limit.
fn exhausted(brokers: i32, replicas: &[i32]) -> (Site, Status) {
    let mut site = Site::new(brokers, 2);
    site.set_factor(replicas.len().try_into().unwrap());
    let mut status = site.settle(10 * MINUTE);
    for _ in 0..12 {
        pile_up(&mut site, replicas);
        status = site.settle(MINUTE);
    }
    (site, status)
}

fn pile_up(site: &mut Site, replicas: &[i32]) {
    for id in [part(1, 0), part(1, 1)] {
        site.world.reassign(id, Some(replicas)).unwrap();
    }
    site.catch_up();
    let adopt = BalanceCommand::Adopt(vec![topic_id(1)]);
    site.world.apply(Command::Balance(adopt));
}

#[test]
fn leader_changes_do_not_count_towards_a_partitions_limit_on_replica_moves() {
    let (mut site, status) = exhausted(3, &[1, 2, 3]);
    assert!(status.waiting.unwrap().contains("moves for the day"));
    assert_eq!(status.totals.planned, 1);
    pile_up(&mut site, &[1]);
    site.settle(MINUTE);
    assert_eq!(site.held(1), 1);
}

#[test]
fn a_new_broker_or_an_operator_resets_the_daily_limit_on_moves() {
    for is_added in [false, true] {
        let (mut site, _) = exhausted(3, &[1]);
        assert_eq!(site.held(1), 2);
        if is_added {
            site.world.start(4)
        } else {
            site.balancer.start_now(site.world.state.image(), site.now)
        }
        site.settle(5 * MINUTE);
        assert_eq!(site.held(1), 1);
    }
}

#[test]
fn a_new_partition_does_not_depend_on_a_broker_in_maintenance() {
    let mut site = Site::new(3, 1);
    site.flag(3, Maintenance, true);
    let spread = CreateTopic {
        partitions: Some(6),
        ..new_topic(2)
    };
    let named = CreateTopic {
        partitions: None,
        replication_factor: None,
        assignments: [(0, ids(&[3]))].into(),
        ..new_topic(3)
    };
    let results = site.world.create(vec![spread, named]);
    assert!(results[0].is_ok() && results[1].is_err(), "{results:?}");
    assert_eq!(site.held(3), 1);
    (1..=2).for_each(|id| site.world.fence(id));
    assert_eq!(site.world.create(vec![new_topic(4)]), [Ok(())]);
}

#[test]
fn a_lost_broker_gets_new_replicas_only_if_the_others_are_too_few() {
    let mut site = Site::new(4, 1);
    for id in 1..=4 {
        let registration = Registration {
            rack: Some(id.max(2).to_string()),
            ..site.world.registration(id)
        };
        site.world.register(registration);
        site.world.unfence(id);
    }
    site.world.fence(4);
    site.settle(15 * MINUTE);
    for (factor, held) in [(3, 0), (4, 1)] {
        let topic = CreateTopic {
            replication_factor: Some(factor),
            ..new_topic(factor.unsigned_abs().into())
        };
        assert_eq!(site.world.create(vec![topic]), [Ok(())]);
        assert_eq!(site.held(4), held);
    }
}

#[test]
fn a_forced_decommission_drops_only_the_replicas_that_have_nowhere_to_go() {
    let mut site = Site::new(4, 4);
    let wide = part(2, 0);
    let lagging = part(2, 1);
    create_owned(&mut site, 2, 2, &[4, 1, 2, 3]);
    site.world.set_isr(lagging, &[4]).unwrap();
    assert!(refusal(site.flag(4, Decommissioning, true)).contains("--force"));
    let force = |site: &mut Site, id| {
        let command = BalanceCommand::ForceDecommission(BrokerId(id));
        site.world.apply(Command::Balance(command))
    };
    assert!(refusal(force(&mut site, 9)).contains('9'));
    assert_eq!(force(&mut site, 4), Outcome::Done);
    assert_eq!(force(&mut site, 4), Outcome::Done);
    assert_eq!(site.round().0.totals.blocked, 1);
    assert_eq!(site.world.record(wide).replicas(), ids(&[1, 2, 3]));
    assert_eq!(site.world.record(lagging).isr(), ids(&[4]));
    for (id, factor) in [(4, 3), (3, 2), (2, 1)] {
        assert_eq!(force(&mut site, id), Outcome::Done);
        site.settle(MINUTE);
        assert!(
            site.records()
                .iter()
                .all(|(_, record)| record.isr().len() == factor)
        );
        assert_eq!(site.held(id), 0);
    }
    assert!(refusal(force(&mut site, 1)).contains("the cluster needs one"));
}

#[test]
fn an_undelete_does_not_block_a_decommission() {
    let mut site = Site::new(4, 1);
    let id = site.world.create_on(2, &[1, 2, 3, 4]);
    let deletion = delete(&mut site.world, 2);
    assert_eq!(site.flag(4, Decommissioning, true), Outcome::Done);
    site.settle(MINUTE);
    let outcome = undelete(&mut site.world, deletion, &[1, 2, 3, 4]);
    assert_eq!(outcome, Outcome::Done);
    site.settle(MINUTE);
    assert_eq!(site.world.record(id).replicas(), ids(&[1, 2, 3]));
}
