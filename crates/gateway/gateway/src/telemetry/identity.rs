//! The identity of the client on a connection, for client listings and metrics.

use std::net::SocketAddr;

use ottla_ledger::Tenant;

/// Who a connection belongs to, as client listings and client metrics show it.
#[derive(Clone, Debug)]
pub struct Identity {
    pub principal: String,
    pub tenant: Tenant,
    pub address: SocketAddr,
    pub client_id: String,
}
