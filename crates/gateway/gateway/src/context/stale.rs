//! Applies the rule of [`crate::abandoned`] to a request.

use std::sync::atomic::Ordering::Relaxed;

use tokio::time::Instant;

use super::RequestContext;
use crate::abandoned::Sender;

impl RequestContext {
    /// Returns whether the request is stale. If so, the handler must not execute it, and its response
    /// is not sent. Call this after the handler's last wait, directly before the request takes effect.
    pub(crate) fn is_stale(&self, sender: Sender<'_>) -> bool {
        let Some(order) = &self.peer.client.order else {
            return false;
        };
        let senders = &self.shared.senders;
        if senders.admit(&self.peer.tenant, sender, order.number, Instant::now()) {
            return false;
        }
        if !order.is_abandoned.swap(true, Relaxed) {
            tracing::info!(
                api = self.header.api.name(),
                client_id = self.client_id(),
                address = %self.peer.address,
                "dropping a request that was delayed on an abandoned connection"
            );
        }
        true
    }

    /// Returns whether the connection has carried a stale request, and must be closed.
    pub(crate) fn is_abandoned(&self) -> bool {
        let order = self.peer.client.order.as_ref();
        order.is_some_and(|order| order.is_abandoned.load(Relaxed))
    }
}
