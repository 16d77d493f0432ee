//! Bounds the unfinished handshakes of a listener without letting them lock out other nodes.

use std::{collections::HashMap, net::IpAddr};

use tokio::sync::oneshot;

/// Maximum number of unfinished handshakes per listener.
pub(super) const PENDING_MAX: usize = 256;

/// The unfinished handshakes, oldest first. Dropping a sender evicts its handshake.
#[derive(Default)]
pub(super) struct Pending(Vec<(IpAddr, oneshot::Sender<()>)>);

impl Pending {
    /// Registers a handshake until the returned eviction signal is dropped. At the limit, evicts
    /// the oldest handshake of the address that has the most.
    pub(super) fn register(&mut self, address: IpAddr) -> oneshot::Receiver<()> {
        self.0.retain(|(_, handshake)| !handshake.is_closed());
        if self.0.len() >= PENDING_MAX {
            let mut counts = HashMap::<IpAddr, usize>::new();
            for (address, _) in &self.0 {
                *counts.entry(*address).or_default() += 1;
            }
            let most = counts.values().max();
            let oldest = self
                .0
                .iter()
                .position(|(address, _)| counts.get(address) == most);
            self.0.remove(oldest.unwrap_or_default());
        }
        let (handshake, evicted) = oneshot::channel();
        self.0.push((address, handshake));
        evicted
    }
}
