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
}

impl ShareConnection {
    pub(crate) fn new(shares: ShareHandle) -> ShareConnection {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        ShareConnection {
            id: ConnectionId(NEXT_ID.fetch_add(1, Relaxed)),
            closing: CancellationToken::new(),
            shares,
        }
    }
}

impl Drop for ShareConnection {
    fn drop(&mut self) {
        self.shares.disconnect(self.id);
    }
}
