//! Serves the node's own clients over socket pairs (crates/gateway/gateway/src/forwarding.rs).
//!
//! A single node often cannot connect to its own advertised address, trust its own certificate, or
//! pass its own ACLs.

use std::{
    net::Ipv4Addr,
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::Arc,
};

use tokio::{net::TcpStream, sync::mpsc};

use ottla_security::{ListenerSecurity, Principal, Stream};
use ottla_tasks::Task;

use super::{Gateway, acceptor::connection};
use crate::{handlers::Handlers, peer::Peer};

impl Gateway {
    /// Serves non-blocking sockets from this process once the broker is live. They need no login,
    /// have the node's authority, and get the broker addresses of the inter-broker listener.
    pub fn serve_local(&self, mut sockets: mpsc::Receiver<UnixStream>) {
        let shared = Arc::clone(&self.shared);
        let shutdown = self.tasks.token().clone();
        let listener = shared.config.server.listeners.inter_broker.clone();
        let address = Ipv4Addr::LOCALHOST.into();
        let principal = Principal::user("ottla-node");
        let peer = Peer {
            is_node: true,
            ..Peer::new(listener.unwrap_or_default(), address, principal)
        };
        let security = ListenerSecurity::plaintext(&peer.listener);
        let serving = async move {
            shared.role.parts().broker.wait_live().await;
            while let Some(socket) = sockets.recv().await {
                // Treating the Unix socket as a `TcpStream` is safe, because a connection uses only
                // system calls that work on every stream socket.
                match TcpStream::from_std(OwnedFd::from(socket).into()).map(Stream::Plain) {
                    Ok(stream) => {
                        let handlers =
                            Handlers::new(Arc::clone(&shared), peer.clone(), &security, None);
                        let served = connection(&shared, stream, handlers, &shutdown);
                        shared.tasks.spawn(served.run());
                    }
                    Err(error) => tracing::warn!(%error, "accept local connection"),
                }
            }
        };
        self.tasks
            .spawn(Task::vital_until_done("local_listener", serving));
    }
}
