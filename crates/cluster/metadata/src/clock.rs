//! The cluster's clock: the median of the nodes' wall clocks (guarantee `no-early-expiry`, ADR 31).
//!
//! Each heartbeat carries a broker's [`ClockReading`]. The active controller collects them in a
//! [`ClockPoll`] and replies with the [`Medians`], from which the broker's [`NodeClock`] derives its
//! time.
//!
//! # Invariants
//! * One wrong clock never makes data expire early on any node: expiry follows the lower median, and
//!   a lone node has no median while another broker holds a replica.
//! * Forward jumps of running nodes expire nothing, even if all of them jump (guarantee
//!   `no-early-expiry`).
//! * A period that protects data never starts before the time for timestamps. A restart takes a
//!   forward jump for true, and would otherwise end the period early.
//! * A late message can only make the medians too early.

use std::collections::BTreeMap;

use ottla_types::{
    BrokerId, CLOCK_TOLERANCE_MS, ClockReading, ClusterTime, MonotonicMs, TimeBounds, WallClockMs,
};

use crate::Image;

/// The lower and the upper median of the nodes' clocks. They are equal for an odd number of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Medians {
    /// The lower median of each clock.
    pub low: ClockReading,
    /// The upper median of each clock.
    pub high: ClockReading,
    /// Whether every broker that holds a replica has voted.
    pub is_complete: bool,
}

/// A time that advances with the monotonic clock, stored as its value at monotonic time zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Running(i64);

impl Running {
    fn new(now: MonotonicMs, time: WallClockMs) -> Running {
        Running(time.0.saturating_sub_unsigned(now.0))
    }

    #[inline]
    fn at(self, now: MonotonicMs) -> WallClockMs {
        WallClockMs(self.0.saturating_add_unsigned(now.0))
    }
}

/// A [`ClockReading`] that advances with the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct RunningReading {
    wall: Running,
    steady: Running,
}

impl RunningReading {
    fn new(now: MonotonicMs, reading: ClockReading) -> RunningReading {
        RunningReading {
            wall: Running::new(now, reading.wall),
            steady: Running::new(now, reading.steady),
        }
    }
}

/// The latest medians that a node has received.
#[derive(Clone, Copy, Debug)]
struct Received {
    at: MonotonicMs,
    low: RunningReading,
    high: RunningReading,
    /// The best guess between the two medians of the wall clocks.
    estimate: Running,
}

/// One node's view of the time. Between replies of the controller it follows the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct NodeClock {
    /// The limit of the steady clock: the wall clock at startup, or a later one that was confirmed.
    ceiling: Running,
    received: Option<Received>,
    timeout_ms: u64,
}

impl NodeClock {
    /// Creates the clock of a starting node. Medians count as current for `timeout_ms`.
    pub fn new(now: MonotonicMs, wall: WallClockMs, timeout_ms: u64) -> NodeClock {
        NodeClock {
            ceiling: Running::new(now, wall),
            received: None,
            timeout_ms,
        }
    }

    /// Returns the node's vote.
    #[inline]
    pub fn reading(&self, now: MonotonicMs, wall: WallClockMs) -> ClockReading {
        let steady = wall.min(self.ceiling.at(now));
        ClockReading { wall, steady }
    }

    /// Adopts the medians in a reply of the controller.
    pub fn on_medians(&mut self, now: MonotonicMs, wall: WallClockMs, medians: Medians) {
        let low = RunningReading::new(now, medians.low);
        let high = RunningReading::new(now, medians.high);
        // A forward jump is a correction as far as most nodes already had that time. Half of them
        // suffice only if no broker is absent that could contradict them.
        let confirmed = if medians.is_complete { high } else { low }.steady;
        self.ceiling = self.ceiling.max(confirmed.min(Running::new(now, wall)));
        // The previous estimate breaks a tie. Without one the later time wins, because a timestamp
        // that is too late deletes nothing.
        let previous = self.received.map_or(high.wall, |known| known.estimate);
        self.received = Some(Received {
            at: now,
            low,
            high,
            estimate: previous.max(low.wall).min(high.wall),
        });
    }

    /// Returns the time, given the node's own clocks.
    #[inline]
    pub fn time(&self, now: MonotonicMs, wall: WallClockMs) -> ClusterTime {
        let steady = self.reading(now, wall).steady;
        let Some(received) = self.received else {
            return ClusterTime {
                timestamp: wall,
                bounds: TimeBounds {
                    earliest: WallClockMs(0),
                    latest: wall,
                },
                skew_ms: 0,
            };
        };
        let is_current = now.ms_since(received.at) <= self.timeout_ms;
        // Only current medians overrule the node's own clock. Otherwise the safer of the two wins.
        let overrules = |median: WallClockMs, own: WallClockMs| {
            is_current && median.0.abs_diff(own.0) > CLOCK_TOLERANCE_MS
        };
        let low = received.low.steady.at(now);
        let high = received.high.steady.at(now);
        let estimate = received.estimate.at(now);
        let is_behind = estimate.0.saturating_sub(wall.0) > CLOCK_TOLERANCE_MS.cast_signed();
        let skews = [received.low, received.high]
            .map(|median| wall.0.saturating_sub(median.wall.at(now).0));
        let timestamp = if is_behind || overrules(estimate, wall) {
            estimate
        } else {
            wall
        };
        ClusterTime {
            timestamp,
            bounds: TimeBounds {
                earliest: if overrules(low, steady) {
                    low
                } else {
                    low.min(steady)
                },
                latest: high.max(timestamp),
            },
            skew_ms: std::cmp::max_by_key(skews[0], skews[1], |skew| skew.unsigned_abs()),
        }
    }
}

/// The clocks of the live brokers and of the active controller, with one vote for each node.
#[derive(Debug)]
pub struct ClockPoll {
    node_id: BrokerId,
    own: NodeClock,
    votes: BTreeMap<BrokerId, (MonotonicMs, RunningReading)>,
}

impl ClockPoll {
    /// Creates the poll of the controller `node_id`. A vote counts for the timeout of its clock.
    pub fn new(node_id: BrokerId, own: NodeClock) -> ClockPoll {
        ClockPoll {
            node_id,
            own,
            votes: BTreeMap::new(),
        }
    }

    /// Records the reading in a heartbeat of a registered broker.
    pub fn vote(&mut self, now: MonotonicMs, broker_id: BrokerId, reading: ClockReading) {
        let vote = (now, RunningReading::new(now, reading));
        self.votes.insert(broker_id, vote);
    }

    /// Returns the medians, or `None` if only one node votes and another broker holds a replica.
    pub fn medians(
        &mut self,
        now: MonotonicMs,
        wall: WallClockMs,
        image: &Image,
    ) -> Option<Medians> {
        let timeout_ms = self.own.timeout_ms;
        self.votes
            .retain(|_, (at, _)| now.ms_since(*at) <= timeout_ms);
        let mut votes: Vec<RunningReading> = self.votes.values().map(|(_, vote)| *vote).collect();
        if !self.votes.contains_key(&self.node_id) {
            votes.push(RunningReading::new(now, self.own.reading(now, wall)));
        }
        let has_replica = |id: &BrokerId| image.partitions_of(*id).next().is_some();
        let is_absent = |id: &&BrokerId| **id != self.node_id && !self.votes.contains_key(id);
        let is_complete = !image.brokers.keys().filter(is_absent).any(has_replica);
        if votes.len() == 1 && !is_complete {
            return None;
        }
        let count = votes.len();
        let mut nth = |n: usize| ClockReading {
            wall: votes
                .select_nth_unstable_by_key(n, |vote| vote.wall)
                .1
                .wall
                .at(now),
            steady: votes
                .select_nth_unstable_by_key(n, |vote| vote.steady)
                .1
                .steady
                .at(now),
        };
        let medians = Medians {
            low: nth((count - 1) / 2),
            high: nth(count / 2),
            is_complete,
        };
        self.own.on_medians(now, wall, medians);
        Some(medians)
    }
}
