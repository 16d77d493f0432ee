//! Tests of the cluster's clock (guarantee `no-early-expiry`). Times are in days from the true
//! time.

use ottla_types::{BrokerId, MonotonicMs, WallClockMs};

use super::world::World;
use crate::clock::{ClockPoll, NodeClock};

const DAY_MS: i64 = 86_400_000;
const EPOCH_MS: i64 = 20_000 * DAY_MS;
const TIMEOUT_MS: u64 = 2_000;
/// The earliest time of a node that has never received medians.
const UNKNOWN: i64 = -20_000;

/// Brokers that all hold a replica. Broker 1 is the active controller.
struct Cluster {
    world: World,
    now: MonotonicMs,
    poll: ClockPoll,
    /// The clock error and the state of each running broker.
    nodes: Vec<Option<(i64, NodeClock)>>,
}

impl Cluster {
    fn start(errors: &[Option<i64>]) -> Cluster {
        let brokers: Vec<i32> = (1..).take(errors.len()).collect();
        let mut world = World::with_brokers(brokers[brokers.len() - 1]);
        world.create_on(1, &brokers);
        let now = MonotonicMs(0);
        let node = |error| (error, NodeClock::new(now, wall(now, error), TIMEOUT_MS));
        let nodes: Vec<_> = errors.iter().map(|error| error.map(node)).collect();
        let poll = ClockPoll::new(BrokerId(1), nodes[0].unwrap().1);
        let mut cluster = Cluster {
            world,
            now,
            poll,
            nodes,
        };
        cluster.run();
        cluster
    }

    /// Exchanges heartbeats until all earlier clock readings have expired.
    fn run(&mut self) {
        for _ in 0..10 {
            self.now = self.now.plus_ms(500);
            let now = self.now;
            let controller = wall(now, self.nodes[0].unwrap().0);
            for (id, node) in (1..).zip(&mut self.nodes) {
                let Some((error, clock)) = node else { continue };
                let own = wall(now, *error);
                self.poll.vote(now, BrokerId(id), clock.reading(now, own));
                if let Some(medians) = self.poll.medians(now, controller, self.world.state.image())
                {
                    clock.on_medians(now, own, medians);
                }
            }
        }
    }

    fn jump(&mut self, node: usize, error: i64) {
        self.nodes[node].as_mut().unwrap().0 = error;
        self.run();
    }

    fn restart(&mut self, node: usize, error: i64) {
        let clock = NodeClock::new(self.now, wall(self.now, error), TIMEOUT_MS);
        self.nodes[node] = Some((error, clock));
        self.run();
    }

    /// Returns the errors of the time for expiry and of the time for timestamps on each broker.
    fn errors(&self) -> Vec<(i64, i64)> {
        let days = |time: WallClockMs| (time.0 - EPOCH_MS).div_euclid(DAY_MS);
        let of = |(error, clock): &(i64, NodeClock)| {
            let time = clock.time(self.now, wall(self.now, *error));
            assert!(time.bounds.earliest <= time.bounds.latest);
            (days(time.bounds.earliest), days(time.timestamp))
        };
        self.nodes.iter().flatten().map(of).collect()
    }
}

fn wall(now: MonotonicMs, error: i64) -> WallClockMs {
    WallClockMs(EPOCH_MS + error * DAY_MS + now.0.cast_signed())
}

#[test]
fn one_wrong_clock_of_three_is_outvoted_even_on_the_controller() {
    for (node, error) in [(0, 30), (0, -30), (2, 30), (2, -30)] {
        let mut errors = [Some(0); 3];
        errors[node] = Some(error);
        let cluster = Cluster::start(&errors);
        assert_eq!(cluster.errors(), [(0, 0); 3]);
        let now = cluster.now;
        let (_, clock) = cluster.nodes[node].unwrap();
        assert_eq!(clock.time(now, wall(now, error)).skew_ms, error * DAY_MS);
    }
}

#[test]
fn with_two_clocks_expiry_follows_the_earlier_and_no_timestamp_is_early() {
    let mut cluster = Cluster::start(&[Some(0), Some(0)]);
    cluster.restart(1, 30);
    assert_eq!(cluster.errors(), [(0, 0), (0, 30)]);
    cluster.restart(1, -30);
    assert_eq!(cluster.errors(), [(-30, 0); 2]);
    // A correction takes effect without a restart.
    cluster.jump(1, 0);
    assert_eq!(cluster.errors(), [(0, 0); 2]);
}

#[test]
fn a_node_that_starts_alone_expires_nothing() {
    let mut cluster = Cluster::start(&[Some(30), None]);
    assert_eq!(cluster.errors(), [(UNKNOWN, 30)]);
    cluster.restart(1, 0);
    assert!(cluster.errors().iter().all(|(expiry, _)| *expiry == 0));
    // The agreed time stays in effect after the node that supplied it has stopped.
    cluster.nodes[1] = None;
    cluster.run();
    assert_eq!(cluster.errors()[0].0, 0);
}

#[test]
fn forward_jumps_expire_nothing_even_if_every_node_jumps() {
    for count in 1..=3 {
        let mut cluster = Cluster::start(&vec![Some(0); count]);
        assert_eq!(cluster.errors(), vec![(0, 0); count]);
        (0..count).for_each(|node| cluster.jump(node, 30));
        assert_eq!(cluster.errors(), vec![(0, 30); count]);
    }
}

#[test]
fn a_waiting_period_that_starts_after_a_suspend_is_not_shortened_by_a_restart() {
    let mut cluster = Cluster::start(&[Some(-2)]);
    cluster.jump(0, 0);
    let (_, clock) = cluster.nodes[0].unwrap();
    let true_time = wall(cluster.now, 0);
    assert_eq!(clock.time(cluster.now, true_time).bounds.latest, true_time);
}

#[test]
fn a_wrong_clock_does_not_confirm_a_forward_jump_while_a_third_node_is_down() {
    let mut cluster = Cluster::start(&[Some(30), Some(0), None]);
    cluster.jump(1, 30);
    assert!(cluster.errors().iter().all(|(expiry, _)| *expiry == 0));
}
