//! Remembers which silent leaders a connection has yet to be prompted to leave (ADR 41).

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use ottla_broker::{BrokerHandle, SilentLeader};
use ottla_metadata::Image;

/// Shared by the requests of one connection, because a prompt can become due while they wait.
#[derive(Clone)]
pub(crate) struct Prompts(Arc<Mutex<watch::Receiver<Arc<Vec<SilentLeader>>>>>);

impl Prompts {
    pub(crate) fn new(broker: &BrokerHandle) -> Prompts {
        Prompts(Arc::new(Mutex::new(broker.silent_leaders())))
    }

    /// Returns the silent leaders once after each new one, when `image` shows its fencing.
    pub(crate) fn take(
        &self,
        broker: &BrokerHandle,
        image: &Image,
    ) -> Option<Arc<Vec<SilentLeader>>> {
        let mut receiver = self.0.lock();
        // Stale metadata could name a leader that is back.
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
