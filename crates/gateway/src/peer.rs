//! The identity of a connected client.

use std::net::IpAddr;

/// The client at the other end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    /// Name of the listener that the client connected to. Responses advertise addresses on this
    /// listener.
    pub(crate) listener: String,
    /// The client's IP address.
    pub(crate) address: IpAddr,
}
