//! Builds the configuration of a node's clients to its own cluster
//! (crates/gateway/gateway/src/forwarding.rs).

use std::os::unix::net::UnixStream;

use ottla_client::{ClientConfig, Identity, LocalBroker};
use ottla_config::{ServerConfig, address};
use tokio::sync::mpsc;

use crate::{listen::BoundListeners, security::NodeSecurity};

/// Maximum number of local connections that wait for the gateway.
const BACKLOG: usize = 64;

/// Returns a configuration with the node's authority, and the queue of its connections to this
/// node's gateway. Returns `None` on a node without a broker.
pub(crate) fn client_config(
    server: &ServerConfig,
    bound: &BoundListeners,
    security: &NodeSecurity,
) -> Option<(ClientConfig, mpsc::Receiver<UnixStream>)> {
    let (host, port) = bound.inter_broker_address(server)?;
    let address = address(host, *port);
    let (sockets, accepted) = mpsc::channel(BACKLOG);
    let mut config = ClientConfig::new([&address]);
    config.security = security.inter_broker.clone();
    config.acting_as = Some(Identity::Node);
    config.local_broker = Some(LocalBroker { address, sockets });
    Some((config, accepted))
}
