//! The starting point of every outgoing connection to another Ottla node.

use tonic::transport::{Endpoint, Error};

/// Returns the gRPC endpoint of the node at `address` (`host:port`). The transport is chosen only
/// here; callers add their own timeouts and window sizes.
///
/// # Errors
/// `address` is not a valid URI authority.
pub fn endpoint(address: &str) -> Result<Endpoint, Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    Ok(endpoint.tcp_nodelay(true).keep_alive_while_idle(true))
}
