//! The broker's view of the cluster's clock, which heartbeats keep current (guarantee
//! `no-early-expiry`).

use std::sync::Arc;

use ottla_metadata::clock::Medians;
use ottla_types::{ClockReading, ClusterTime};

use super::ControllerClient;

impl ControllerClient {
    /// Returns the time for timestamps and for deleting data. It takes no lock.
    #[inline]
    pub fn time(&self) -> ClusterTime {
        let clock = self.inner.clock.load();
        let (now, wall) = self.inner.host.clocks();
        clock.time(now, wall)
    }

    pub fn clock_reading(&self) -> ClockReading {
        let (now, wall) = self.inner.host.clocks();
        self.inner.clock.load().reading(now, wall)
    }

    /// Updates the clock with the cluster's median clock readings from a heartbeat response. Calls
    /// must not overlap.
    pub fn on_clock_medians(&self, medians: Medians) {
        let (now, wall) = self.inner.host.clocks();
        let mut clock = **self.inner.clock.load();
        clock.on_medians(now, wall, medians);
        self.inner.clock.store(Arc::new(clock));
    }
}
