//! Accepts connections for one broker, and refuses them while the broker does.
//!
//! Clients treat a refused connection differently from a connection that is accepted and then
//! closed. To look like the broker, the proxy must therefore stop listening as soon as the broker
//! dies.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use ottla_client::BrokerId;
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{Notify, watch},
    time::{Instant, sleep},
};

use super::connection::{self, Shared};
use crate::link::Route;

const PROBE_PAUSE: Duration = Duration::from_millis(25);
const BACKLOG: u32 = 1024;

/// A port that stays reserved while nothing listens on it.
pub(super) struct Port {
    address: SocketAddr,
    listener: Option<TcpListener>,
    _reservation: TcpSocket,
}

impl Port {
    pub(super) fn reserve(host: Ipv4Addr) -> io::Result<Port> {
        let reservation = bind((host, 0).into())?;
        let address = reservation.local_addr()?;
        Ok(Port {
            address,
            listener: Some(bind(address)?.listen(BACKLOG)?),
            _reservation: reservation,
        })
    }

    pub(super) fn number(&self) -> u16 {
        self.address.port()
    }

    async fn accept(&mut self) -> io::Result<TcpStream> {
        let listener = match &mut self.listener {
            Some(listener) => listener,
            closed => closed.insert(bind(self.address)?.listen(BACKLOG)?),
        };
        Ok(listener.accept().await?.0)
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

pub(super) struct Listener {
    shared: Arc<Shared>,
    node: BrokerId,
    address: String,
    route: Route,
    /// Wakes `probe` when the node has refused a connection that was opened for a client.
    refused: Notify,
}

impl Listener {
    pub(super) fn new(
        shared: Arc<Shared>,
        node: BrokerId,
        address: String,
        route: Route,
    ) -> Arc<Listener> {
        Arc::new(Listener {
            shared,
            node,
            address,
            route,
            refused: Notify::new(),
        })
    }

    pub(super) async fn run(self: Arc<Self>, port: Port) {
        let (sender, is_up) = watch::channel(true);
        tokio::join!(self.probe(sender), self.accept(port, is_up));
    }

    /// Tracks whether the node is up, by keeping an idle connection to it. The connection closes
    /// when the node dies.
    async fn probe(&self, is_up: watch::Sender<bool>) {
        loop {
            let connected = TcpStream::connect(&self.address).await;
            is_up.send_replace(connected.is_ok());
            let began = Instant::now();
            if let Ok(mut idle) = connected {
                tokio::select! {
                    _ = idle.read_u8() => {}
                    () = self.refused.notified() => {}
                }
            }
            tokio::time::sleep_until(began + PROBE_PAUSE).await;
        }
    }

    async fn accept(self: &Arc<Self>, mut port: Port, mut is_up: watch::Receiver<bool>) {
        loop {
            if !*is_up.borrow_and_update() {
                port.listener = None;
                let _ = is_up.changed().await;
                continue;
            }
            tokio::select! {
                _ = is_up.changed() => {}
                accepted = port.accept() => match accepted {
                    Ok(client) => {
                        let stop = self.shared.stop.clone();
                        let serving = self.clone().serve(client);
                        self.shared.connections.spawn(stop.run_until_cancelled_owned(serving));
                    }
                    // Back off after an accept error, such as too many open files.
                    Err(_) => sleep(PROBE_PAUSE).await,
                }
            }
        }
    }

    async fn serve(self: Arc<Self>, client: TcpStream) {
        match TcpStream::connect(&self.address).await {
            Ok(node) => connection::serve(&self.shared, self.node, client, node, &self.route).await,
            Err(_) => {
                self.refused.notify_one();
                self.route.clone().arrival(Instant::now()).await;
            }
        }
    }
}
