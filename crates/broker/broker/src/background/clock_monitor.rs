//! Logs and counts jumps of the wall clock, and its disagreement with the other nodes' clocks
//! (guarantee `no-early-expiry`).

use tracing::{info, warn};

use ottla_types::{CLOCK_TOLERANCE_MS, ClusterTime, MonotonicMs};

use crate::handle::{BrokerHandle, Shared};

/// The smallest jump of the wall clock that is counted: 10 minutes.
const JUMP_MS: u64 = 600_000;
/// How long the wall clock must disagree with the cluster before a warning is logged. The delay
/// avoids warnings while a cluster starts.
const REPORT_AFTER_MS: u64 = 5_000;

impl BrokerHandle {
    /// Returns the time for timestamps and for deleting data (guarantee `no-early-expiry`).
    pub fn time(&self) -> ClusterTime {
        self.shared.controller_client.time()
    }
}

#[derive(Default)]
pub(crate) struct ClockMonitor {
    /// The wall clock minus the monotonic clock.
    offset_ms: Option<i64>,
    disagrees_since: Option<MonotonicMs>,
    is_reported: bool,
}

impl ClockMonitor {
    /// Checks the wall clock, and logs each jump and each start or end of a disagreement. Call it
    /// periodically.
    pub(crate) fn check(&mut self, shared: &Shared) {
        let now = shared.clock.now();
        let wall = shared.clock.wall();
        let offset_ms = wall.0.saturating_sub_unsigned(now.0);
        let before = self.offset_ms.replace(offset_ms).unwrap_or(offset_ms);
        if offset_ms.abs_diff(before) > JUMP_MS {
            shared.metrics.clock_jumps.inc();
            let by_ms = offset_ms.saturating_sub(before);
            warn!(by_ms, "the wall clock jumped");
        }
        let time = shared.controller_client.time();
        let skew_ms = time.skew_ms;
        let lag_ms = time.expiry_lag_ms();
        if skew_ms.unsigned_abs().max(lag_ms) <= CLOCK_TOLERANCE_MS {
            self.disagrees_since = None;
            if std::mem::take(&mut self.is_reported) {
                info!("the wall clock agrees with the cluster");
            }
            return;
        }
        let since = *self.disagrees_since.get_or_insert(now);
        let is_due = now.ms_since(since) >= REPORT_AFTER_MS && shared.controller_client.is_fed();
        if !is_due || std::mem::replace(&mut self.is_reported, true) {
            return;
        }
        if skew_ms.unsigned_abs() > CLOCK_TOLERANCE_MS {
            warn!(skew_ms, "the wall clock disagrees with the cluster");
        } else {
            warn!(lag_ms, "no other node confirms the time: data expires late");
        }
    }
}
