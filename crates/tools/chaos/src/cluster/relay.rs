//! A TCP relay that carries all traffic between node processes, so that a run can block or delay
//! it. Each node advertises the relay's ports to its peers instead of its own.
//!
//! # Invariants
//! * A connection between two nodes is subject to the network faults of both nodes, whichever
//!   opened it: it leaves one node through a [`Gate`] and enters the other node through a [`Gate`].
//! * The ports of a dead node refuse connections, which fast failover depends on
//!   (docs/internals/replication.md#fast-failover). If the node is partitioned or has lost power,
//!   its ports do not respond at all.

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
    fault::Block,
    link::{Link, Route},
    socket_owner::socket_owner,
};

/// How often to look up the process of a connection. A read of the kernel's socket table can skip a
/// row while other rows change.
const OWNER_LOOKUPS: usize = 3;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A listener of a node, and the port of the relay that leads to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Forward {
    pub(super) advertised: SocketAddr,
    pub(super) bound: SocketAddr,
}

/// Where connections leave or enter a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gate {
    Outbound,
    Replication,
    Controller,
}

const GATES: [Gate; 3] = [Gate::Outbound, Gate::Replication, Gate::Controller];

/// Forwards the connections between nodes. Its methods name a node by its index in the list that
/// was passed to `new`.
pub(super) struct Relay {
    hosts: Vec<Host>,
    connections: TaskTracker,
    /// Serializes the lookups of a connection's process. Without this lock, peers under load
    /// reconnect faster than the parallel lookups finish.
    search: tokio::sync::Mutex<()>,
}

struct Host {
    forwards: [(Gate, Forward); 2],
    /// The state of the network for the connections through each gate, as [`Status::link_at`]
    /// computes it.
    links: [watch::Sender<Link>; GATES.len()],
    status: Mutex<Status>,
    listeners: tokio::sync::Mutex<JoinSet<()>>,
}

#[derive(Default)]
struct Status {
    pid: Option<u32>,
    link: Link,
    block: Option<Block>,
    is_powered_off: bool,
    /// Cancelling this token closes all connections from and to the node.
    reset: CancellationToken,
}

impl Host {
    fn link(&self, gate: Gate) -> &watch::Sender<Link> {
        &self.links[gate as usize]
    }

    fn publish(&self, status: &Status) {
        for gate in GATES {
            self.link(gate).send_replace(status.link_at(gate));
        }
    }
}

impl Status {
    fn link_at(&self, gate: Gate) -> Link {
        if self.is_powered_off || self.blocks(gate) {
            Link::Partitioned
        } else {
            self.link
        }
    }

    fn blocks(&self, gate: Gate) -> bool {
        self.block.is_some_and(|block| match block {
            Block::Inbound => gate != Gate::Outbound,
            Block::Outbound => gate == Gate::Outbound,
            Block::Replication => gate == Gate::Replication,
        })
    }
}

impl Relay {
    pub(super) fn new(forwards: Vec<[(Gate, Forward); 2]>) -> Arc<Relay> {
        let host = |forwards| Host {
            forwards,
            links: Default::default(),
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

    pub(super) async fn set_block(self: &Arc<Self>, node: usize, block: Option<Block>) -> Result {
        self.hosts[node].status.lock().block = block;
        self.apply(node).await
    }

    /// Returns whether a connection passes through a blocked gate of the node.
    pub(super) fn is_blocking(&self, node: usize) -> bool {
        let host = &self.hosts[node];
        let status = host.status.lock();
        GATES
            .into_iter()
            .any(|gate| status.blocks(gate) && !host.link(gate).is_closed())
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

    /// Stops all traffic of a node until its next start. That start resets the node's connections,
    /// as a reboot does.
    pub(super) fn power_off(&self, node: usize) {
        let mut status = self.hosts[node].status.lock();
        status.is_powered_off = true;
        self.hosts[node].publish(&status);
    }

    pub(super) async fn close(&self) {
        for host in &self.hosts {
            host.listeners.lock().await.shutdown().await;
            host.status.lock().reset.cancel();
        }
        self.connections.close();
        self.connections.wait().await;
    }

    /// Publishes a node's status to its connections, and opens or closes its relay ports
    /// accordingly.
    async fn apply(self: &Arc<Self>, node: usize) -> Result {
        let host = &self.hosts[node];
        let mut listeners = host.listeners.lock().await;
        let is_open = {
            let status = host.status.lock();
            host.publish(&status);
            let is_partitioned =
                |(gate, _): &(Gate, Forward)| status.link_at(*gate) == Link::Partitioned;
            status.pid.is_some() || host.forwards.iter().all(is_partitioned)
        };
        if !is_open {
            listeners.shutdown().await;
        } else if listeners.is_empty() {
            for (gate, Forward { advertised, bound }) in host.forwards {
                let listener = TcpListener::bind(advertised).await;
                let listener = listener.context(format_args!("listen on {advertised}"))?;
                listeners.spawn(Arc::clone(self).accept(listener, node, gate, bound));
            }
        }
        Ok(())
    }

    async fn accept(
        self: Arc<Self>,
        listener: TcpListener,
        node: usize,
        gate: Gate,
        bound: SocketAddr,
    ) {
        loop {
            let Ok((inbound, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let reset = self.hosts[node].status.lock().reset.clone();
            let connection = Arc::clone(&self).serve(inbound, node, gate, bound);
            self.connections
                .spawn(reset.run_until_cancelled_owned(connection));
        }
    }

    async fn serve(
        self: Arc<Self>,
        inbound: TcpStream,
        target: usize,
        gate: Gate,
        bound: SocketAddr,
    ) {
        // A liveness probe connects and sends nothing. Skip the expensive lookup of its process.
        if !matches!(inbound.peek(&mut [0]).await, Ok(1)) {
            return;
        }
        // Only nodes know the relay's ports. If no node owns the connection, the node that opened
        // it has just died.
        let Some(source) = self.source_of(&inbound).await else {
            return;
        };
        let ends = if source == target {
            &[][..]
        } else {
            &[(source, Gate::Outbound), (target, gate)]
        };
        let links = ends
            .iter()
            .map(|(end, gate)| self.hosts[*end].link(*gate).subscribe());
        let reset = self.hosts[source].status.lock().reset.clone();
        let forwarding = forward(inbound, bound, Route(links.collect()));
        reset.run_until_cancelled(forwarding).await;
    }

    async fn source_of(&self, inbound: &TcpStream) -> Option<usize> {
        let peer = inbound.peer_addr().ok()?;
        let local = inbound.local_addr().ok()?;
        let _turn = self.search.lock().await;
        let pids: Vec<_> = self
            .hosts
            .iter()
            .map(|host| host.status.lock().pid)
            .collect();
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
    let _ = inbound.set_nodelay(true);
    let _ = outbound.set_nodelay(true);
    let (mut requests, mut to_source) = inbound.split();
    let (mut responses, mut to_target) = outbound.split();
    // Let each direction end independently, so that a failed write of a request does not drop
    // responses that are still in flight.
    let _ = tokio::join!(
        route.clone().pass(&mut requests, &mut to_target),
        route.pass(&mut responses, &mut to_source),
    );
}
