//! Tests that offsets age across restarts, but never expire because of an outage or a wrong clock
//! alone (guarantee `no-early-expiry`).

use super::{consumers::beat, world::*};
use crate::{GenerationId, Units};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

impl World {
    /// Restarts after `outage_ms`, runs for `uptime_ms`, and returns whether the offset still
    /// exists.
    fn survives(&mut self, outage_ms: u64, uptime_ms: u64) -> bool {
        self.now.wall.0 += outage_ms.cast_signed();
        self.fail_over();
        self.advance(uptime_ms);
        self.coordinator.expire(self.now, &self.topics);
        self.settle();
        self.offset("t").is_some()
    }
}

/// Returns a group without members, a classic group and a consumer group, each with an offset.
fn groups() -> [World; 3] {
    let [mut simple, mut classic, mut consumer] = [World::new(), World::new(), World::new()];
    simple.commit(&commit_request(None, "t", 1));
    let joined = classic.stable(&["a"]);
    classic.commit(&commit_request(Some(&joined[0]), "t", 1));
    let assigned = consumer.exchange(&beat("a", 0, &Units::new(), &["t"]));
    let mut request = commit_request(None, "t", 1);
    request.member_id = Some("a".to_owned());
    request.generation = Some(GenerationId(assigned.unwrap().epoch));
    consumer.commit(&request);
    [simple, classic, consumer]
}

#[test]
fn offsets_expire_although_the_coordinator_restarts_daily() {
    for mut world in groups() {
        let days = (0..20).take_while(|_| world.survives(0, DAY_MS)).count();
        assert_eq!(days, 7);
        assert_eq!(world.coordinator.committed().groups().count(), 0);
    }
}

#[test]
fn consumers_can_return_after_an_outage_longer_than_the_retention() {
    let [mut simple, classic, consumer] = groups();
    assert!(simple.survives(30 * DAY_MS, HOUR_MS / 4));
    assert!(!simple.survives(0, HOUR_MS));
    for mut world in [classic, consumer] {
        assert!(world.survives(30 * DAY_MS, DAY_MS) && world.survives(0, DAY_MS));
    }
}

#[test]
fn offsets_do_not_expire_by_a_clock_that_no_other_node_has_confirmed() {
    let [mut ahead, ..] = groups();
    ahead.now.uncertainty_ms = 30 * DAY_MS;
    assert!(ahead.survives(30 * DAY_MS, DAY_MS));

    let mut behind = World::new();
    behind.now.uncertainty_ms = u64::MAX;
    behind.commit(&commit_request(None, "t", 1));
    behind.now.uncertainty_ms = 0;
    assert!(behind.survives(30 * DAY_MS, DAY_MS));
}
