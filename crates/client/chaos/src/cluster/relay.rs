//! The network between node processes: each node advertises ports of this process to its peers.
//!
//! # Invariants
//! * A connection between two nodes crosses the links of both, whichever of them opened it.
//! * The ports of a dead node refuse connections, which fast failover depends on (ADR 4). They stay
//!   silent instead if it is cut off or has no power.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    task::{JoinSet, spawn_blocking},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    error::{Context, Result},
    link::{Link, Route},
    socket_owner::socket_owner,
};

/// A read of the kernel's socket table can skip a row while other rows change.
const OWNER_LOOKUPS: usize = 3;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A listener of a node, and the port of the relay that leads to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Forward {
    pub(super) advertised: SocketAddr,
    pub(super) bound: SocketAddr,
}

/// Nodes are addressed by their index in the list that `new` got.
pub(super) struct Relay {
    hosts: Vec<Host>,
    connections: TaskTracker,
    /// Held during a search for a connection's process. Under load, peers reconnect faster than
    /// parallel searches end.
    search: tokio::sync::Mutex<()>,
}

struct Host {
    forwards: [Forward; 2],
    /// The link that connections see: `Status::link`, or a cut while the power is off.
    link: watch::Sender<Link>,
    status: Mutex<Status>,
    listeners: tokio::sync::Mutex<JoinSet<()>>,
}

#[derive(Default)]
struct Status {
    pid: Option<u32>,
    link: Link,
    is_powered_off: bool,
    /// Ends the connections from and to this host.
    reset: CancellationToken,
}

impl Relay {
    pub(super) fn new(forwards: Vec<[Forward; 2]>) -> Arc<Relay> {
        let host = |forwards| Host {
            forwards,
            link: watch::Sender::default(),
            status: Mutex::default(),
            listeners: tokio::sync::Mutex::default(),
        };
        Arc::new(Relay {
            hosts: forwards.into_iter().map(host).collect(),
            connections: TaskTracker::new(),
            search: tokio::sync::Mutex::default(),
        })
    }

    pub(super) async fn set_link(self: &Arc<Self>, node: usize, link: Link) -> Result {
        self.hosts[node].status.lock().link = link;
        self.apply(node).await
    }

    /// Notes that a node's process has started or ended. A start ends a power loss.
    pub(super) async fn set_process(self: &Arc<Self>, node: usize, pid: Option<u32>) -> Result {
        {
            let mut status = self.hosts[node].status.lock();
            status.pid = pid;
            if pid.is_some() && std::mem::take(&mut status.is_powered_off) {
                std::mem::take(&mut status.reset).cancel();
            }
        }
        self.apply(node).await
    }

    /// Silences a node until its next start, which resets its connections as a reboot does.
    pub(super) fn power_off(&self, node: usize) {
        let mut status = self.hosts[node].status.lock();
        status.is_powered_off = true;
        self.hosts[node].link.send_replace(Link::Cut);
    }

    pub(super) async fn close(&self) {
        for host in &self.hosts {
            host.listeners.lock().await.shutdown().await;
            host.status.lock().reset.cancel();
        }
        self.connections.close();
        self.connections.wait().await;
    }

    /// Makes a node's link and ports agree with its status.
    async fn apply(self: &Arc<Self>, node: usize) -> Result {
        let host = &self.hosts[node];
        let mut listeners = host.listeners.lock().await;
        let is_open = {
            let status = host.status.lock();
            let link = if status.is_powered_off {
                Link::Cut
            } else {
                status.link
            };
            host.link.send_replace(link);
            status.pid.is_some() || link == Link::Cut
        };
        if !is_open {
            listeners.shutdown().await;
        } else if listeners.is_empty() {
            for Forward { advertised, bound } in host.forwards {
                let listener = TcpListener::bind(advertised).await;
                let listener = listener.context(format_args!("listen on {advertised}"))?;
                listeners.spawn(Arc::clone(self).accept(listener, node, bound));
            }
        }
        Ok(())
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, node: usize, bound: SocketAddr) {
        loop {
            let Ok((inbound, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let reset = self.hosts[node].status.lock().reset.clone();
            let connection = Arc::clone(&self).serve(inbound, node, bound);
            self.connections
                .spawn(reset.run_until_cancelled_owned(connection));
        }
    }

    async fn serve(self: Arc<Self>, inbound: TcpStream, target: usize, bound: SocketAddr) {
        // A liveness probe sends nothing, and is not worth a search for its owner.
        if !matches!(inbound.peek(&mut [0]).await, Ok(1)) {
            return;
        }
        // Only nodes know these ports, so the owner of a connection that has none has just died.
        let Some(source) = self.source_of(&inbound).await else {
            return;
        };
        let ends = if source == target {
            &[][..]
        } else {
            &[source, target]
        };
        let links = ends.iter().map(|end| self.hosts[*end].link.subscribe());
        let reset = self.hosts[source].status.lock().reset.clone();
        let forwarding = forward(inbound, bound, Route(links.collect()));
        reset.run_until_cancelled(forwarding).await;
    }

    async fn source_of(&self, inbound: &TcpStream) -> Option<usize> {
        let (peer, local) = (inbound.peer_addr().ok()?, inbound.local_addr().ok()?);
        let _turn = self.search.lock().await;
        let pids: Vec<_> = (self.hosts.iter().map(|host| host.status.lock().pid)).collect();
        let search = move || {
            let lookup = |_| socket_owner(peer, local, pids.iter().flatten().copied());
            let owner = (0..OWNER_LOOKUPS).find_map(lookup)?;
            pids.iter().position(|pid| *pid == Some(owner))
        };
        spawn_blocking(search).await.ok()?
    }
}

async fn forward(mut inbound: TcpStream, bound: SocketAddr, mut route: Route) {
    route.arrival(Instant::now()).await;
    let Ok(mut outbound) = TcpStream::connect(bound).await else {
        return;
    };
    let _ = (inbound.set_nodelay(true), outbound.set_nodelay(true));
    let ((mut requests, mut to_source), (mut responses, mut to_target)) =
        (inbound.split(), outbound.split());
    // Each direction ends by itself, so that a failed write drops nothing that is on its way back.
    let _ = tokio::join!(
        route.clone().pass(&mut requests, &mut to_target),
        route.pass(&mut responses, &mut to_source),
    );
}
