//! Bounds the unfinished handshakes of a listener without letting them lock out other nodes
//! (guarantee `bounded-resources`).

use std::{cmp::Reverse, net::IpAddr};

use ottla_ledger::{Ledger, Tenant, Usage};
use tokio::sync::oneshot;

pub(super) const PENDING_MAX: usize = 256;

/// The unfinished handshakes, oldest first. Dropping a sender evicts its handshake.
#[derive(Debug, Default)]
pub(super) struct Pending {
    handshakes: Vec<(Tenant, oneshot::Sender<()>)>,
    evictions: u64,
}

impl Pending {
    /// Registers a handshake until the returned eviction signal is dropped. At the limit, evicts
    /// the oldest handshake of the address that has the most.
    pub(super) fn register(&mut self, address: IpAddr) -> oneshot::Receiver<()> {
        self.handshakes
            .retain(|(_, handshake)| !handshake.is_closed());
        if self.handshakes.len() >= PENDING_MAX {
            let ledger = self.ledger();
            let handshakes = self.handshakes.iter().enumerate();
            let oldest = handshakes.min_by_key(|(_, (tenant, _))| Reverse(ledger.held(tenant)));
            let index = oldest.map_or(0, |(index, _)| index);
            self.handshakes.remove(index);
            self.evictions += 1;
        }
        let (handshake, evicted) = oneshot::channel();
        self.handshakes.push((Tenant::address(address), handshake));
        evicted
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            refusals: self.evictions,
            ..self.ledger().usage()
        }
    }

    fn ledger(&self) -> Ledger {
        let open = self
            .handshakes
            .iter()
            .filter(|(_, handshake)| !handshake.is_closed());
        Ledger::counting("peer_logins", PENDING_MAX, open.map(|(tenant, _)| tenant))
    }
}
