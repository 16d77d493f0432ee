//! Collects the brokers' clocks on the active controller, for the cluster's clock (guarantee
//! `no-early-expiry`).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_metadata::{
    Image,
    clock::{ClockPoll, Medians, NodeClock},
};
use ottla_types::{BrokerId, ClockReading, MonotonicMs, WallClockMs};

/// A [`ClockPoll`] with this node's clocks.
pub(crate) struct Clocks {
    started: Instant,
    poll: Mutex<ClockPoll>,
}

impl Clocks {
    pub(crate) fn new(node_id: BrokerId, session_timeout: Duration) -> Clocks {
        let own = NodeClock::new(MonotonicMs(0), wall(), millis(session_timeout));
        Clocks {
            started: Instant::now(),
            poll: Mutex::new(ClockPoll::new(node_id, own)),
        }
    }

    pub(crate) fn vote(&self, broker_id: BrokerId, reading: ClockReading) {
        self.poll.lock().vote(self.now(), broker_id, reading);
    }

    pub(crate) fn medians(&self, image: &Image) -> Option<Medians> {
        self.poll.lock().medians(self.now(), wall(), image)
    }

    fn now(&self) -> MonotonicMs {
        MonotonicMs(millis(self.started.elapsed()))
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "this is the controller's wall clock"
)]
fn wall() -> WallClockMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    WallClockMs(i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
