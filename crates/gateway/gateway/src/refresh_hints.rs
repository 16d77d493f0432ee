//! Tracks whether a connection is due a metadata refresh hint
//! (docs/internals/replication.md#refresh-hints).
//!
//! A hint is due after each fencing of a *silent leader*: a partition leader that stopped
//! responding without closing its connections. `silent_leaders.rs` adds the hint to a response.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use ottla_broker::{BrokerHandle, SilentLeader};
use ottla_metadata::Image;

/// Tracks the silent leaders that one connection has not been sent a refresh hint about. Shared by
/// the connection's requests, because a hint can become due while a request waits.
#[derive(Clone)]
pub(crate) struct RefreshHints(Arc<Mutex<watch::Receiver<Arc<Vec<SilentLeader>>>>>);

impl RefreshHints {
    pub(crate) fn new(broker: &BrokerHandle) -> RefreshHints {
        RefreshHints(Arc::new(Mutex::new(broker.silent_leaders())))
    }

    /// Returns the silent leaders if a refresh hint is due. That is the case once after each new
    /// silent leader, as soon as `image` shows that leader as fenced.
    pub(crate) fn take(
        &self,
        broker: &BrokerHandle,
        image: &Image,
    ) -> Option<Arc<Vec<SilentLeader>>> {
        let mut receiver = self.0.lock();
        // Send no hint from stale metadata: the silent leader may have come back.
        if !receiver.has_changed().unwrap_or(false) || broker.staleness().is_some() {
            return None;
        }
        let leaders = Arc::clone(&receiver.borrow_and_update());
        if leaders
            .iter()
            .any(|leader| image.index <= leader.live_until)
        {
            receiver.mark_changed();
            return None;
        }
        Some(leaders)
    }
}
