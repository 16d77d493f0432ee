//! The balancer under random faults and requests.

use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn the_balancer_repairs_the_cluster_after_any_faults_and_requests(
        steps in prop::collection::vec((0..10_u8, 1..=6_i32), 0..40),
    ) {
        let mut site = Site::new(6, 6);
        let mut factor = 3;
        for (kind, id) in steps {
            let broker = site.world.state.image().broker(BrokerId(id)).cloned();
            match (kind, broker) {
                (0, Some(_)) => site.world.fence(id),
                (1, Some(_)) => site.world.start(id),
                (2, Some(broker)) => drop(site.flag(id, Decommissioning, !broker.has(Decommissioning))),
                (3, Some(broker)) => drop(site.flag(id, Maintenance, !broker.has(Maintenance))),
                (4, _) => {
                    let wanted = u16::try_from(id).unwrap();
                    factor = if site.set_factor(wanted) == Outcome::Done { wanted } else { factor };
                }
                (5, _) => site.balancer = Balancer::default(),
                (6, _) => site.now += 20 * MINUTE,
                (7, _) => site.catch_up(),
                _ => {}
            }
            site.round();
            for (_, record) in site.records() {
                prop_assert_eq!(record.final_replication_factor(), factor.into(), "{:?}", record);
            }
        }
        for id in Vec::from_iter(site.world.state.image().brokers.keys().map(|id| id.get())) {
            site.world.start(id);
            site.flag(id, Maintenance, false);
        }
        let status = site.settle(20 * MINUTE);
        prop_assert_eq!(status.partitions, []);
        for (_, record) in site.records() {
            prop_assert_eq!((record.replicas().len(), record.isr().len()), (factor.into(), factor.into()));
            prop_assert!(record.replicas().iter().all(|id| !site.has(id.get(), Decommissioning)));
        }
    }
}
