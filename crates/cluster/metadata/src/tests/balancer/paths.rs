//! The balancer with demoted brokers, links that do not work, and copies that do not grow.

use ottla_types::DemotionCause;

use super::*;
use crate::{Demotion, ReplicaCondition};

const SECOND: Duration = Duration::from_secs(1);

fn demote(site: &mut Site, id: i32, directory: Option<Uuid>) {
    let outcome = site.world.apply(Command::SetDemotions {
        broker_id: BrokerId(id),
        broker_epoch: site.world.epoch(id),
        demotions: vec![Demotion {
            directory,
            cause: DemotionCause::SlowDisk,
            evidence: String::new(),
            healthy_period_ms: 5_000,
        }],
    });
    assert_eq!(outcome, Outcome::Done);
}

/// Returns a cluster in which broker 2 is to give up a partition that broker 1 leads, and only
/// broker 4 may take it.
fn draining() -> (Site, PartitionId) {
    let mut site = Site::new(5, 1);
    site.world.reassign(part(1, 0), Some(&[1, 3, 5])).unwrap();
    site.settle(MINUTE);
    let id = site.world.create_on(2, &[1, 2]);
    site.flag(3, Cordoned, true);
    site.flag(5, Cordoned, true);
    site.flag(2, Decommissioning, true);
    (site, id)
}

fn blocked_reason(status: &Status, id: PartitionId) -> &str {
    let row = status.partitions.iter().find(|row| row.id == id).unwrap();
    assert_eq!(row.state, MoveState::Blocked, "{row:?}");
    &row.reason
}

type Fault = fn(&mut Site);

/// The faults that obstruct a move, each with the reason that the balancer's status shows.
const FAULTS: [(Fault, &str); 2] = [
    (
        |site| site.reaches = |from, to| (from, to) != (4, 1),
        "broker 4 gets no response from the leader, broker 1",
    ),
    (
        |site| demote(site, 4, None),
        "the move waits for broker 4, which is demoted",
    ),
];

#[test]
fn a_broker_that_is_demoted_or_cannot_follow_the_leader_is_no_target() {
    for (fault, _) in FAULTS {
        let (mut site, id) = draining();
        fault(&mut site);
        let (status, has_proposed) = site.round();
        assert!(!has_proposed && blocked_reason(&status, id).starts_with("no broker can"));
    }
}

#[test]
fn an_obstructed_move_is_blocked_and_then_gets_another_target() {
    for (fault, reason) in FAULTS {
        let (mut site, id) = draining();
        site.round();
        site.flag(5, Cordoned, false);
        fault(&mut site);
        let status = site.settle(14 * SECOND);
        assert_eq!(blocked_reason(&status, id), reason);
        assert_eq!(status.totals.moving, 0);
        site.settle(SECOND);
        assert_eq!(site.world.record(id).replicas(), ids(&[1, 5]));
    }
}

#[test]
fn a_move_whose_copy_stops_growing_is_shown_as_blocked_until_it_grows() {
    let mut site = Site::new(4, 1);
    let id = part(1, 0);
    site.world.reassign(id, Some(&[1, 2, 4])).unwrap();
    site.settle(MINUTE);
    site.world.reassign(id, Some(&[1, 2, 3])).unwrap();
    for bytes in [1, 2] {
        site.bytes = bytes;
        assert_eq!(site.round().0.totals.moving, 1);
        site.now += 59 * SECOND;
        assert_eq!(site.round().0.totals.moving, 1);
        site.now += 2 * SECOND;
        assert!(blocked_reason(&site.round().0, id).starts_with("broker 3 has copied nothing"));
    }
}

#[test]
fn a_demoted_broker_keeps_its_replicas_and_load_balancing_waits() {
    for directory in [None, Some(Uuid::max())] {
        let mut site = Site::new(3, 12);
        site.world.start(4);
        demote(&mut site, 3, directory);
        site.world.report_space(3, directory.is_some());
        for (id, _) in site.records() {
            site.world.set_isr(id, &[1, 2]).unwrap();
            if directory.is_some() {
                disk_faults::report(&mut site, 3, id, ReplicaCondition::Full);
            }
        }
        let status = site.settle(60 * MINUTE);
        assert_eq!((site.held(3), site.held(4)), (12, 0));
        assert!(status.waiting.unwrap().contains("is demoted"));
        assert!(
            !status.brokers[2]
                .conditions
                .contains(&BrokerCondition::Full)
        );
    }
}

#[test]
fn a_demoted_replica_joins_the_isr_only_if_a_reassignment_needs_it_to_complete() {
    let needs = |site: &Site, id, demoted| {
        let demoted = BrokerId(demoted);
        site.world
            .record(id)
            .reassignment_needs(demoted, |other| other == demoted)
    };
    let mut site = Site::new(4, 1);
    let three = site.world.create_on(2, &[1, 2, 3]);
    let two = site.world.create_on(3, &[1, 2]);
    assert!(!needs(&site, two, 2));
    site.world.reassign(two, Some(&[3, 2])).unwrap();
    assert!(needs(&site, two, 2) && !needs(&site, two, 1));
    site.world.reassign(three, Some(&[4, 2, 3])).unwrap();
    assert!(needs(&site, three, 4) && !needs(&site, three, 3));
}
