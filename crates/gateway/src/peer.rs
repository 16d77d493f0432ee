//! The identity of a connected client.

use std::net::IpAddr;

use ottla_security::Principal;

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// Name of the listener that the client connected to. Responses advertise addresses on this
    /// listener.
    pub(crate) listener: String,
    /// The client's IP address.
    pub(crate) address: IpAddr,
    /// The identity from the client certificate or the SASL login; otherwise anonymous.
    pub(crate) principal: Principal,
}
