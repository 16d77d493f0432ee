//! Topics that are created before the cluster has three brokers.

use super::*;
use crate::CreatePartitions;

/// Starts one broker at `level`, and creates topic `t1` with two partitions.
fn alone(level: Level, replication_factor: Option<i16>) -> Site {
    let mut world = World::with_brokers(1);
    world.apply(Command::UpdateFeatures {
        levels: [(Level::FEATURE.to_owned(), level.0)].into(),
        validate_only: false,
    });
    let topic = CreateTopic {
        partitions: Some(2),
        replication_factor,
        ..new_topic(1)
    };
    assert_eq!(world.create(vec![topic]), [Ok(())]);
    Site::of(world)
}

/// Starts two more brokers, and returns the size of each ISR once the balancer is done.
fn grow(mut site: Site) -> Vec<usize> {
    site.world.start(2);
    site.world.start(3);
    site.round();
    site.settle(MINUTE);
    let records = site.records();
    assert!(records.iter().all(|(_, record)| !record.awaits_brokers()));
    Vec::from_iter(records.iter().map(|(_, record)| record.isr().len()))
}

#[test]
fn a_topic_without_a_factor_gets_three_replicas_with_the_third_broker() {
    let mut site = alone(Level::V5, None);
    site.configure("enable", "false");
    site.world.apply(Command::CreatePartitions {
        topics: vec![CreatePartitions {
            name: "t1".to_owned(),
            count: 3,
            assignments: Vec::new(),
            seed: 0,
        }],
        validate_only: false,
    });
    assert_eq!(grow(site), [3; 3]);
}

#[test]
fn a_factor_that_somebody_chose_stays() {
    assert_eq!(grow(alone(Level::V5, Some(1))), [1; 2]);
    let mut site = alone(Level::V5, None);
    assert_eq!(site.set_factor(1), Outcome::Done);
    assert_eq!(grow(site), [1; 2]);
}

#[test]
fn nothing_changes_before_level_5() {
    assert_eq!(grow(alone(Level::V4, None)), [1; 2]);
}
