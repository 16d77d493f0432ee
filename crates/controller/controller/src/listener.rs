//! The controller's listeners. Each serves both Raft and brokers, so that a cluster can move from
//! one listener to another with rolling restarts.

use std::{io, net::TcpListener};

use futures::stream::{BoxStream, SelectAll};

use ottla_rpc::{Connection, Gate};

/// A listener named in `controller.listener.names`.
#[derive(Debug)]
pub struct ControllerListener {
    pub socket: TcpListener,
    /// The authentication and authorization of connecting nodes.
    pub gate: Gate,
}

/// The admitted connections of all listeners.
pub(crate) type Incoming = SelectAll<BoxStream<'static, Connection>>;

/// Registers the listeners with the current runtime.
pub(crate) fn accept_all(listeners: Vec<ControllerListener>) -> io::Result<Incoming> {
    let accept = |ControllerListener { socket, gate }| {
        socket.set_nonblocking(true)?;
        Ok(gate.accept(tokio::net::TcpListener::from_std(socket)?))
    };
    listeners.into_iter().map(accept).collect()
}
