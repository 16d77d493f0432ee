//! The cluster's clock: the median of the nodes' wall clocks (guarantee `no-early-expiry`,
//! docs/internals/metadata.md#cluster-clock).
//!
//! Each heartbeat carries a broker's [`ClockReading`]. The active controller collects them in a
//! [`ClockPoll`] and replies with the [`Medians`], from which the broker's [`NodeClock`] derives
//! its time.
//!
//! # Invariants
//! * One wrong clock never makes data expire early on any node: expiry follows the lower median,
//!   and a lone node has no median while another broker holds a replica.
//! * Forward jumps of running nodes expire nothing, even if all of them jump (guarantee
//!   `no-early-expiry`).
//! * A waiting period that protects data never starts earlier than the time used for record
//!   timestamps. A restarted node trusts its wall clock even after a forward jump, which would
//!   otherwise end the period early.
//! * A delayed heartbeat or reply can only make the medians too early, never too late.

use std::collections::BTreeMap;

use ottla_types::{
    BrokerId, CLOCK_TOLERANCE_MS, ClockReading, ClusterTime, MonotonicMs, TimeBounds, WallClockMs,
};

use crate::Image;

/// The lower and the upper median of the nodes' clocks. They are equal for an odd number of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Medians {
    /// The lower median of the wall clocks, and of the steady clocks.
    pub low: ClockReading,
    /// The upper median of the wall clocks, and of the steady clocks.
    pub high: ClockReading,
    /// Whether the medians include the clock of every broker that holds a replica.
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
    /// The upper limit of the steady clock, which ignores forward jumps of the wall clock. It is
    /// the wall clock at startup, or a later time that other nodes confirmed, plus the monotonic
    /// time since.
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

    /// Returns this node's wall clock and steady clock, for the cluster's medians.
    #[inline]
    pub fn reading(&self, now: MonotonicMs, wall: WallClockMs) -> ClockReading {
        let steady = wall.min(self.ceiling.at(now));
        ClockReading { wall, steady }
    }

    /// Adopts the medians in a reply of the controller.
    pub fn on_medians(&mut self, now: MonotonicMs, wall: WallClockMs, medians: Medians) {
        let low = RunningReading::new(now, medians.low);
        let high = RunningReading::new(now, medians.high);
        // Accept a forward jump of this node's wall clock only up to the time that most nodes
        // already had. Exactly half of the nodes suffice only if every broker with a replica has
        // reported its clock.
        let confirmed = if medians.is_complete { high } else { low }.steady;
        self.ceiling = self.ceiling.max(confirmed.min(Running::new(now, wall)));
        // With an even number of nodes the two medians differ: keep the previous estimate if it
        // lies between them. The first estimate is the upper median, because a timestamp that is
        // too late deletes nothing.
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
        // Only recently received medians override the node's own clock. Otherwise the value that
        // expires data later is used.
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
    /// Creates the clock poll of the controller `node_id`. A broker's reading counts for as long as
    /// the timeout of `own`.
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

    /// Returns the medians of all clocks, or `None` if only one node has reported while another
    /// broker holds a replica.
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
