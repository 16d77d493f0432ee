//! The balancer with full and failed disks on brokers that keep running.

use super::*;
use crate::ReplicaCondition;

pub(super) fn report(site: &mut Site, broker: i32, id: PartitionId, condition: ReplicaCondition) {
    let seen = vec![(id.partition, site.world.record(id).partition_epoch())];
    site.world.apply(Command::ReportReplicas {
        broker_id: BrokerId(broker),
        broker_epoch: site.world.epoch(broker),
        condition,
        replicas: [(id.topic_id, seen)].into(),
    });
}

#[test]
fn a_replica_on_a_full_or_failed_disk_is_rebuilt_elsewhere_after_the_repair_delay() {
    let failed = ReplicaCondition::Failed(Uuid::max());
    for condition in [None, Some(ReplicaCondition::Full), Some(failed)] {
        let mut site = Site::new(4, 1);
        let id = site.world.create_on(2, &[1, 2, 3]);
        site.world.set_isr(id, &[1, 2]).unwrap();
        match condition {
            Some(condition) => report(&mut site, 3, id, condition),
            None => site.world.report_space(3, true),
        }
        site.settle(14 * MINUTE);
        let image = site.world.state.image();
        let round = site
            .balancer
            .round(image, &site.world.live, site.now, false);
        assert_eq!(round.recheck_at, Some(15 * MINUTE));
        site.configure("enable", "false");
        let planned = site.settle(MINUTE).partitions;
        assert!(
            planned[0].reason.contains("disk on broker 3"),
            "{planned:?}"
        );
        assert_eq!(site.world.record(id).replicas(), ids(&[1, 2, 3]));
        site.configure("enable", "true");
        site.settle(Duration::ZERO);
        let record = site.world.record(id);
        assert_eq!(
            [record.replicas().to_vec(), record.isr().to_vec()],
            [[1, 2, 4]; 2].map(|brokers| ids(&brokers))
        );
    }
}

#[test]
fn the_repair_delay_restarts_after_maintenance_but_not_between_two_disk_faults() {
    for (is_maintained, moving) in [(false, 1), (true, 0)] {
        let mut site = Site::new(4, 1);
        let id = site.world.create_on(2, &[1, 2, 3]);
        site.world.set_isr(id, &[1, 2]).unwrap();
        report(&mut site, 3, id, ReplicaCondition::Full);
        site.round();
        report(&mut site, 3, id, ReplicaCondition::Writable);
        site.flag(3, Maintenance, is_maintained);
        site.now += 15 * MINUTE;
        site.round();
        assert_eq!(site.moving(), 0);
        site.flag(3, Maintenance, false);
        report(&mut site, 3, id, ReplicaCondition::Full);
        site.round();
        assert_eq!(site.moving(), moving);
    }
}

#[test]
fn a_broker_whose_disk_filled_during_a_move_is_retried_with_a_growing_backoff() {
    let mut site = Site::new(3, 1);
    let id = part(1, 0);
    site.world.start(4);
    site.flag(3, Decommissioning, true);
    let mut attempts = Vec::new();
    for minute in 0..20 {
        site.round();
        if site.moving() > 0 {
            attempts.push(minute);
            report(&mut site, 4, id, ReplicaCondition::Full);
            site.round();
            assert_eq!(site.round().0.totals.blocked, 1);
        }
        site.now += MINUTE;
    }
    assert_eq!(attempts, [0, 1, 3, 7, 15]);
}
