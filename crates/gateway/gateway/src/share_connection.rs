//! Ties share sessions to the connection that carries them (KIP-932).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio_util::sync::CancellationToken;

use ottla_coordinator_runtime::share::{ConnectionId, ShareHandle};

/// A connection that has sent a share request. Dropping it closes its sessions.
pub(crate) struct ShareConnection {
    pub(crate) id: ConnectionId,
    /// Ends waiting fetches, which would otherwise acquire records for a client that has left.
    pub(crate) closing: CancellationToken,
    shares: ShareHandle,
    /// Cancelled when the gateway stops.
    shutdown: CancellationToken,
}

impl ShareConnection {
    pub(crate) fn new(shares: ShareHandle, shutdown: CancellationToken) -> ShareConnection {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        ShareConnection {
            id: ConnectionId(NEXT_ID.fetch_add(1, Relaxed)),
            closing: CancellationToken::new(),
            shares,
            shutdown,
        }
    }
}

impl Drop for ShareConnection {
    fn drop(&mut self) {
        // When this broker shuts down, do not release the session's records: that would count as a
        // failed delivery, which the consumer is not to blame for. The record locks vanish with
        // this broker, and the next leader delivers the records again.
        if !self.shutdown.is_cancelled() {
            self.shares.disconnect(self.id);
        }
    }
}
