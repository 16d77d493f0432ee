//! Accepts the connections of one listener, within the limits, and runs them.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use ottla_config::{ConnectionLimits, ListenerLimits};
use ottla_ledger::Tenant;
use ottla_security::{
    AuthError, ListenerSecurity, Principal, SecurityProtocol, Stream, audit_login,
};

use super::socket::{set_buffer_sizes, set_tcp_options};
use crate::{
    connection::{Closed, Connection, ConnectionSettings},
    context::Shared,
    handlers::Handlers,
    limits::{ConnectionRate, ConnectionSlot},
    offload::Offload,
    peer::Peer,
    shared_port::{self, OverLimit, Protocol},
    telemetry::Client,
    translate::config_layers::DynamicLayers,
};

/// Back-off after a failed `accept`, for example when file descriptors are exhausted.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
const LISTEN_BACKOFF: Duration = Duration::from_secs(1);

pub(super) struct Acceptor {
    listener: String,
    security: Arc<ListenerSecurity>,
    replication: Option<mpsc::Sender<(Stream, Principal)>>,
    over_limit: OverLimit,
    shared: Arc<Shared>,
    own_rate: ConnectionRate,
    /// Limits the connection creation rate of all listeners together.
    rate: Arc<ConnectionRate>,
    pub(super) shutdown: CancellationToken,
}

impl Acceptor {
    pub(super) fn new(
        shared: &Arc<Shared>,
        shutdown: &CancellationToken,
        listener: String,
        security: Arc<ListenerSecurity>,
        replication: Option<mpsc::Sender<(Stream, Principal)>>,
        rate: Arc<ConnectionRate>,
    ) -> Arc<Acceptor> {
        Arc::new(Acceptor {
            listener,
            security,
            replication,
            over_limit: OverLimit::default(),
            shared: Arc::clone(shared),
            own_rate: ConnectionRate::default(),
            rate,
            shutdown: shutdown.clone(),
        })
    }

    pub(super) async fn run(self: Arc<Self>, socket: std::net::TcpListener) {
        let opened = async {
            let broker = &self.shared.role.parts().broker;
            broker.wait_live().await;
            self.shared.admin.prepare(broker, &self.shared.config).await;
            self.open(socket).await
        };
        let Some(listener) = self.shutdown.run_until_cancelled(opened).await else {
            return;
        };
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, address)) => {
                    self.admit(stream, address);
                    // Yield so that a flood of new connections does not starve established ones.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    tracing::warn!(listener = self.listener, %error, "accept connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Starts listening on a bound socket, retrying until it succeeds.
    async fn open(&self, socket: std::net::TcpListener) -> TcpListener {
        let backlog = self.shared.config.server.network.socket_listen_backlog_size;
        loop {
            // Call `listen` before registering with tokio, which treats a non-listening socket as
            // closed. Accepted connections inherit SO_REUSEADDR, so they do not block the port
            // after a restart.
            let opened = SockRef::from(&socket)
                .set_reuse_address(true)
                .and_then(|()| SockRef::from(&socket).listen(backlog))
                .and_then(|()| socket.try_clone())
                .and_then(TcpListener::from_std);
            match opened {
                Ok(listener) => {
                    self.shared.metrics.listener_opened();
                    tracing::info!(listener = self.listener, "kafka listener started");
                    return listener;
                }
                // Another process may have bound the same port and started listening first.
                Err(error) => {
                    tracing::error!(listener = self.listener, %error, "open the listener");
                    tokio::time::sleep(LISTEN_BACKOFF).await;
                }
            }
        }
    }

    /// Returns the current connection limits, including dynamic config overrides.
    fn limits(&self) -> (ConnectionLimits, ListenerLimits) {
        let image = self.shared.metadata.load_full();
        let server = &self.shared.config.server;
        let layers = DynamicLayers::new(&image, server.node_id);
        (
            server.connection_limits(layers.broker, layers.cluster),
            server.listener_limits(&self.listener, layers.broker, layers.cluster),
        )
    }

    /// Spawns the task for an accepted connection. Never waits, because a follower's connection may
    /// be next in the accept backlog.
    fn admit(self: &Arc<Self>, stream: TcpStream, address: SocketAddr) {
        if let Err(error) = set_tcp_options(&stream) {
            tracing::debug!(%address, %error, "set TCP options");
            return;
        }
        let (limits, own) = self.limits();
        let rates = [
            limits.max_connection_creation_rate,
            own.max_connection_creation_rate,
        ];
        let needs_login = self.needs_login();
        let this = Arc::clone(self);
        let tasks = &self.shared.tasks;
        let span = tracing::debug_span!("connection", listener = self.listener, %address);
        let connections = &self.shared.connections;
        let listener = self.listener.as_str();
        if let Some(slot) =
            connections.try_register(address.ip(), listener, own, &limits, needs_login)
        {
            let served = async move {
                let routed = this.route(stream, address, rates);
                this.serve(routed, address, slot).await;
            };
            tasks.spawn(served.instrument(span));
        } else if self.replication.is_some() {
            tasks.spawn(this.serve_over_limit(stream, address).instrument(span));
        } else {
            self.count_over_limit(address);
        }
    }

    /// Serves a connection that a controller's listener has accepted and, with TLS, already
    /// decrypted.
    pub(super) fn adopt(self: &Arc<Self>, stream: Stream, principal: Principal) {
        let Ok(address) = stream.tcp().peer_addr() else {
            return;
        };
        let own = self.limits().1;
        let limits = &self.shared.config.server.network.connection_limits;
        let connections = &self.shared.connections;
        let needs_login = self.needs_login();
        let Some(slot) =
            connections.try_register(address.ip(), &self.listener, own, limits, needs_login)
        else {
            return self.count_over_limit(address);
        };
        if self.security.protocol() == SecurityProtocol::Ssl {
            self.report_tls_login(address, Ok(&principal));
        }
        let this = Arc::clone(self);
        let routed = std::future::ready(Ok(Some((stream, principal))));
        self.shared
            .tasks
            .spawn(async move { this.serve(routed, address, slot).await });
    }

    /// Returns whether this listener authenticates clients. If so, a connection is charged to its
    /// principal instead of its address.
    fn needs_login(&self) -> bool {
        self.security.protocol() != SecurityProtocol::Plaintext
    }

    fn count_over_limit(&self, address: SocketAddr) {
        self.shared
            .metrics
            .connections_refused
            .fetch_add(1, Relaxed);
        tracing::debug!(listener = self.listener, %address, "connection limit reached");
    }

    /// Closes a connection that exceeds the limits, unless it is a replication connection.
    async fn serve_over_limit(self: Arc<Self>, stream: TcpStream, address: SocketAddr) {
        let detected = self.over_limit.run(self.handshake(stream, address)).await;
        match (&self.replication, detected) {
            (Some(replication), Some(Ok((accepted, Protocol::Grpc)))) => {
                // The send fails only after broker shutdown.
                let _ = replication.send(accepted).await;
            }
            _ => self.count_over_limit(address),
        }
    }

    async fn serve(
        &self,
        routed: impl Future<Output = Result<Option<(Stream, Principal)>, Closed>>,
        address: SocketAddr,
        mut slot: ConnectionSlot,
    ) {
        let metrics = &self.shared.metrics;
        metrics.connection_opened(&self.listener);
        let evicted = slot.evicted.clone();
        let served = async {
            let (stream, principal) = match self.shutdown.run_until_cancelled(routed).await? {
                Ok(client) => client?,
                Err(closed) => return Some(closed),
            };
            let peer = self.peer(address, principal);
            if self.security.sasl().is_none() && !slot.log_in(&peer.tenant) {
                return Some(Closed::Evicted);
            }
            let handlers =
                Handlers::new(Arc::clone(&self.shared), peer, &self.security, Some(slot));
            Some(
                connection(&self.shared, stream, handlers, &self.shutdown)
                    .run()
                    .await,
            )
        };
        let closed = evicted.run_until_cancelled(Box::pin(served)).await;
        let closed = closed.unwrap_or(Some(Closed::Evicted));
        metrics.connection_closed(&self.listener);
        let Some(closed) = closed else { return };
        if let Closed::Frame(error) = &closed {
            self.shared.rejections.log(
                &self.peer(address, Principal::anonymous()),
                None,
                None,
                error,
            );
        }
        match &closed {
            Closed::Idle | Closed::Stalled | Closed::Reclaimed | Closed::LoginTimeout => {
                metrics.idle_closed.fetch_add(1, Relaxed);
            }
            Closed::Rejected | Closed::Frame(_) => {
                metrics.requests_refused.fetch_add(1, Relaxed);
            }
            Closed::Evicted => self.count_over_limit(address),
            Closed::ByPeer | Closed::Stopping | Closed::ByHandler | Closed::Socket(_) => {}
        }
        tracing::debug!(reason = %closed, "connection closed");
    }

    /// Returns the socket of a Kafka client once the connection rate allows it; `None` if the
    /// socket went to replication, or too many connections are already delayed.
    async fn route(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        rates: [usize; 2],
    ) -> Result<Option<(Stream, Principal)>, Closed> {
        // The rate limit precedes the costly TLS handshake, unless the peer may be a follower.
        if self.replication.is_none() && !self.wait_for_rate(address, rates).await {
            return Ok(None);
        }
        let ((stream, principal), protocol) = self.handshake(stream, address).await?;
        if let Some(replication) = &self.replication {
            if protocol == Protocol::Grpc {
                // The send fails only after broker shutdown.
                let _ = replication.send((stream, principal)).await;
                return Ok(None);
            }
            if !self.wait_for_rate(address, rates).await {
                return Ok(None);
            }
        }
        if self.security.protocol() == SecurityProtocol::Ssl {
            self.report_tls_login(address, Ok(&principal));
        }
        set_buffer_sizes(stream.tcp(), &self.shared.config.server.network)?;
        Ok(Some((stream, principal)))
    }

    /// Delays a new connection as its IP's quota and the creation rate limits require. `rates`
    /// holds the broker's and the listener's limit. Returns `false` if the connection must be
    /// closed.
    async fn wait_for_rate(&self, address: SocketAddr, rates: [usize; 2]) -> bool {
        let quotas = self.shared.metadata.load().quotas.clone();
        if !self
            .shared
            .quotas
            .admit_connection(&quotas, address.ip())
            .await
        {
            self.count_over_limit(address);
            return false;
        }
        let network = &self.shared.config.server.network;
        let delayed_max = network.socket_listen_backlog_size.unsigned_abs();
        let admit = |rate: &ConnectionRate, limit| rate.admit(Instant::now(), limit, delayed_max);
        // Check the listener's limit first, so that a connection which it refuses does not count
        // against the broker's limit.
        let delay = admit(&self.own_rate, rates[1]);
        let Some(delay) = delay.and_then(|own| Some(own.max(admit(&self.rate, rates[0])?))) else {
            self.count_over_limit(address);
            return false;
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        true
    }

    /// Performs the TLS handshake, if any, and detects the protocol on the inter-broker listener.
    async fn handshake(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> Result<((Stream, Principal), Protocol), Closed> {
        let (mut stream, principal) = self.secure(socket, address).await.inspect_err(|error| {
            // A health check that only opens and closes the port is not a failed login.
            if error.kind() == std::io::ErrorKind::InvalidData {
                self.report_tls_login(address, Err(&AuthError::new(error.to_string())));
            }
        })?;
        if self.replication.is_none() {
            return Ok(((stream, principal), Protocol::Kafka));
        }
        let idle_ms = self.shared.config.server.network.connections_max_idle_ms;
        let timeout = match self.security.sasl() {
            Some(_) => self.security.login_timeout(),
            None => idle_ms.map_or(Duration::MAX, Duration::from_millis),
        };
        let detected = tokio::time::timeout(timeout, shared_port::detect(&mut stream)).await;
        Ok(((stream, principal), detected.map_err(|_| Closed::Idle)??))
    }

    /// Performs the TLS handshake, if any, on a blocking thread. A handshake takes a millisecond of
    /// CPU time, and a thousand clients can reconnect at once.
    async fn secure(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> std::io::Result<(Stream, Principal)> {
        let security = Arc::clone(&self.security);
        let accept = async move { security.accept(socket).await };
        if !matches!(
            self.security.protocol(),
            SecurityProtocol::Ssl | SecurityProtocol::SaslSsl
        ) {
            return accept.await;
        }
        let offload = Offload {
            slots: self.shared.budgets.handshakes.clone(),
            tenant: Tenant::address(address.ip()),
            tasks: self.shared.tasks.clone(),
        };
        let accepted = offload.run(Box::pin(accept)).await;
        accepted.unwrap_or_else(|| Err(std::io::Error::other("the TLS handshake panicked")))
    }

    fn report_tls_login(&self, address: SocketAddr, result: Result<&Principal, &AuthError>) {
        self.shared.metrics.logins.record(result.is_ok(), false);
        audit_login(&self.listener, address.ip().to_canonical(), "TLS", result);
    }

    fn peer(&self, address: SocketAddr, principal: Principal) -> Peer {
        Peer {
            client: Arc::new(Client::new(address.port())),
            ..Peer::new(
                self.listener.clone(),
                address.ip().to_canonical(),
                principal,
            )
        }
    }
}

pub(super) fn connection(
    shared: &Arc<Shared>,
    stream: Stream,
    handlers: Handlers,
    shutdown: &CancellationToken,
) -> Connection<Handlers> {
    Connection::new(
        stream,
        handlers,
        settings(shared),
        Arc::clone(&shared.metrics),
        Arc::clone(&shared.budgets.memory),
        shutdown.clone(),
    )
}

fn settings(shared: &Shared) -> ConnectionSettings {
    let config = &shared.config;
    let network = &config.server.network;
    ConnectionSettings {
        frame_bytes_max: network.socket_request_max_bytes,
        requests_max: network.connection_requests_max.max(1),
        bytes_max: config.connection_bytes_max,
        unsent_bytes_max: config.unsent_bytes_max,
        idle_limit: network.connections_max_idle_ms.map(Duration::from_millis),
        stall_limit: config.stall_limit,
        wait_limit: crate::context::WAIT_MAX + config.stall_limit,
        drain_limit: config.drain_limit,
        time_slice: config.time_slice,
        turns: shared.budgets.network_turns.clone(),
        rereads: shared.budgets.rereads.clone(),
        receive_buffers: network
            .socket_receive_buffer_bytes
            .is_none()
            .then(|| shared.budgets.receive_buffers.clone()),
    }
}
