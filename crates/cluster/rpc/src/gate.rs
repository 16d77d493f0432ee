//! Authenticates and authorizes connections from other nodes before gRPC sees them (guarantee
//! `access-control`).
//!
//! Whoever reaches a gRPC service controls the cluster, so TLS, SASL and the check for
//! CLUSTER_ACTION come first. An interceptor on each service could be forgotten, and would expose
//! the HTTP/2 and protobuf parsers before the login. A shared cluster secret is in no configuration
//! that was written for Kafka.
//!
//! An open connection is authorized again once a second. A node renews its session on a second
//! connection, because reconnecting looks like a crash to the controller. A principal is not tied
//! to a node id, since Kafka deployments commonly share one among all nodes.
//!
//! # Invariants
//! * A gRPC server reads only from a [`Connection`], so no service needs a check of its own.
//! * All handshakes of a listener run in one task, so a login flood occupies one thread (guarantee
//!   `bounded-resources`).
//! * Unfinished handshakes do not count against the limit on established connections.

mod pending;
#[cfg(test)]
mod tests;

use std::{future::ready, io, net::IpAddr, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use parking_lot::Mutex;
use tokio::{
    net::TcpListener,
    sync::mpsc,
    time::{sleep, timeout},
};
use tonic::transport::server::TcpIncoming;

use ottla_budget::Budget;
use ottla_ledger::{Tenant, Usage};
use ottla_security::{
    AuthError, ListenerSecurity, Login, Principal, SaslServer, Step, Stream, audit_login,
};

use crate::{
    connection::{Connection, Grant, PeerAccess},
    login::{self, Kind, rejected},
    sessions::Sessions,
};
use pending::{PENDING_MAX, Pending};

/// The backoff after a failed `accept`.
const PAUSE: Duration = Duration::from_millis(50);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time within which a new connection must log in and send the HTTP/2 preface (guarantee
/// `bounded-resources`). Afterwards, keep-alive pings detect dead peers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before closing a rejected connection, which slows down the peer's retries.
const REJECTION_DELAY: Duration = Duration::from_millis(100);

/// The admission rules of one listener. The default admits every peer, in plaintext.
#[derive(Clone, Debug)]
pub struct Gate {
    security: Arc<ListenerSecurity>,
    access: Option<Arc<dyn PeerAccess>>,
    slots: Budget,
    pending: Arc<Mutex<Pending>>,
    sessions: Arc<Sessions>,
    kafka: Option<mpsc::Sender<(Stream, Principal)>>,
}

impl Default for Gate {
    fn default() -> Gate {
        Gate::new(
            Arc::new(ListenerSecurity::plaintext("PLAINTEXT")),
            None,
            usize::MAX,
        )
    }
}

impl Gate {
    /// Creates a gate. Without `access`, every authenticated peer is authorized and only the users
    /// in the configuration can log in.
    pub fn new(
        security: Arc<ListenerSecurity>,
        access: Option<Arc<dyn PeerAccess>>,
        connections_max: usize,
    ) -> Gate {
        Gate {
            security,
            access,
            slots: Budget::new("peer_connections", connections_max),
            pending: Arc::default(),
            sessions: Arc::default(),
            kafka: None,
        }
    }

    /// Sends the connections that do not start with HTTP/2 to the channel `kafka`, after the TLS
    /// handshake and before any login. Such a connection is closed if the channel is full.
    #[must_use]
    pub fn share_with(self, kafka: mpsc::Sender<(Stream, Principal)>) -> Gate {
        Gate {
            kafka: Some(kafka),
            ..self
        }
    }

    /// Returns a function that reads the gate's budgets, and does not keep its `access` alive.
    pub fn usage(&self) -> impl Fn() -> Vec<Usage> + use<> {
        let slots = self.slots.clone();
        let pending = Arc::clone(&self.pending);
        move || vec![slots.usage(), pending.lock().usage()]
    }

    /// Returns the admitted connections of a dedicated listener.
    pub fn accept(self, listener: TcpListener) -> BoxStream<'static, Connection> {
        let security = Arc::clone(&self.security);
        let sockets = with_backoff(TcpIncoming::from(listener).with_nodelay(Some(true)));
        self.admit_all(sockets.map(move |socket| {
            let security = Arc::clone(&security);
            (
                socket.peer_addr(),
                async move { security.accept(socket).await },
            )
        }))
    }

    /// Returns the admitted connections among `streams`, which have completed the listener's TLS
    /// handshake, if any, and come with the principal of their certificate.
    pub fn accept_shared(
        self,
        streams: BoxStream<'static, (Stream, Principal)>,
    ) -> BoxStream<'static, Connection> {
        self.admit_all(streams.map(|accepted| (accepted.0.tcp().peer_addr(), ready(Ok(accepted)))))
    }

    fn admit_all<F>(
        self,
        attempts: impl futures::Stream<Item = (io::Result<std::net::SocketAddr>, F)> + Send + 'static,
    ) -> BoxStream<'static, Connection>
    where
        F: Future<Output = io::Result<(Stream, Principal)>> + Send + 'static,
    {
        let handshakes = attempts.map(move |(address, tls)| {
            let address = address.ok().map(|address| address.ip().to_canonical());
            let registered =
                address.map(|address| (address, self.pending.lock().register(address)));
            let gate = self.clone();
            async move {
                let (address, evicted) = registered?;
                let limit = HANDSHAKE_TIMEOUT.min(gate.security.login_timeout());
                tokio::select! {
                    admitted = gate.admit(tls, address) => admitted,
                    _ = timeout(limit, evicted) => None,
                }
            }
        });
        handshakes
            .buffer_unordered(PENDING_MAX + 1)
            .filter_map(ready)
            .boxed()
    }

    async fn admit(
        &self,
        tls: impl Future<Output = io::Result<(Stream, Principal)>>,
        address: IpAddr,
    ) -> Option<Connection> {
        let listener = self.security.name();
        let (mut stream, principal) = tls
            .await
            .inspect_err(|error| self.log_failure(address, error))
            .ok()?;
        if let Some(kafka) = &self.kafka
            && !stream.starts_with_http2().await.ok()??
        {
            let _ = kafka.try_send((stream, principal));
            return None;
        }
        let grant = match self.handshake(&mut stream, principal, address).await {
            Ok(grant) => grant,
            Err(error) => {
                self.log_failure(address, &error);
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied
                ) {
                    self.reject(&mut stream, &error).await;
                }
                return None;
            }
        };
        // Limit connections per address and not per principal, because nodes commonly share a
        // principal.
        let Ok(slot) = self.slots.try_acquire(&Tenant::address(address), 1) else {
            tracing::warn!(listener, %address, "rejected a node that has used its share of ottla.peer.connections.max");
            sleep(REJECTION_DELAY).await;
            return None;
        };
        Some(Connection::new(stream, grant, slot))
    }

    /// Runs everything between the TLS handshake and the first HTTP/2 frame.
    async fn handshake(
        &self,
        stream: &mut Stream,
        principal: Principal,
        address: IpAddr,
    ) -> io::Result<Grant> {
        let Some(sasl) = self.security.sasl() else {
            login::receive_preface(stream).await?;
            if self.security.protocol().uses_tls() {
                audit_login(self.security.name(), address, "SSL", Ok(&principal));
            }
            self.authorize(&principal, address)?;
            let login = Login {
                principal,
                lifetime: None,
                scram: None,
            };
            return Ok(self.grant(login, address));
        };
        let (response, login) = self.authenticate(stream, sasl, address).await?;
        self.authorize(&login.principal, address)?;
        let lifetime = login
            .lifetime
            .map(|lifetime| lifetime.as_millis().to_string())
            .unwrap_or_default();
        let grant = self.grant(login, address);
        login::send(stream, Kind::Message, &response).await?;
        login::send(stream, Kind::Lifetime, lifetime.as_bytes()).await?;
        login::receive_preface(stream).await?;
        Ok(grant)
    }

    fn grant(&self, login: Login, address: IpAddr) -> Grant {
        Grant {
            session: self.sessions.open(login.clone(), address),
            security: Arc::clone(&self.security),
            access: self.access.clone(),
            login,
        }
    }

    /// Runs a SASL exchange. Returns the login and the final response, which is not sent yet.
    async fn authenticate(
        &self,
        stream: &mut Stream,
        sasl: &Arc<SaslServer>,
        address: IpAddr,
    ) -> io::Result<(Vec<u8>, Login)> {
        let (name, mut message) = login::receive_login(stream).await?;
        let mechanism = String::from_utf8_lossy(&name).parse().ok();
        let mut exchange = mechanism
            .and_then(|mechanism| sasl.start(mechanism))
            .ok_or_else(|| rejected("the mechanism is not in sasl.enabled.mechanisms"))?;
        let listener = self.security.name();
        let mechanism = exchange.mechanism();
        let was_loaded = self.access.as_ref().is_none_or(|access| access.is_loaded());
        // Wait for the stored users, or an initial password would work after it was changed.
        let users = loop {
            match self.access.as_ref().map(|access| access.scram_users()) {
                Some(None) => sleep(STARTUP_POLL_INTERVAL).await,
                users => break users.flatten().unwrap_or_default(),
            }
        };
        loop {
            exchange.prepare(&message).await;
            match exchange.step(&message, &users) {
                Ok(Step::Challenge(challenge)) => {
                    login::send(stream, Kind::Message, &challenge).await?
                }
                Ok(Step::Done(_, login)) if !was_loaded && sasl.is_unconfirmed(&login) => {
                    return Err(rejected(format!(
                        "until this node has the metadata, it admits only its own SCRAM user, not {}",
                        login.principal
                    )));
                }
                Ok(Step::Done(response, login)) => {
                    audit_login(listener, address, mechanism.name(), Ok(&login.principal));
                    return Ok((response, login));
                }
                Err(error) => {
                    audit_login(listener, address, mechanism.name(), Err(&error));
                    return Err(denied(mechanism.failure_message()));
                }
            }
            message = login::receive(stream, Kind::Message).await?;
        }
    }

    fn authorize(&self, principal: &Principal, address: IpAddr) -> io::Result<()> {
        match &self.access {
            Some(access) if !access.allows(principal, address) => Err(denied(format!(
                "{principal} needs CLUSTER_ACTION: add it to super.users"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// Delays the rejected peer and, with SASL, sends it the reason.
    async fn reject(&self, stream: &mut Stream, error: &io::Error) {
        let Some(sasl) = self.security.sasl() else {
            return sleep(REJECTION_DELAY).await;
        };
        sleep(sasl.failure_delay()).await;
        let _ = login::send(stream, Kind::Rejection, error.to_string().as_bytes()).await;
    }

    /// Logs a failed handshake. Liveness probes disconnect without sending, which is no failure.
    fn log_failure(&self, address: IpAddr, error: &io::Error) {
        let listener = self.security.name();
        let protocol = self.security.protocol();
        if error.kind() == io::ErrorKind::InvalidData
            && (protocol.uses_tls() || protocol.uses_sasl())
        {
            audit_login(
                listener,
                address,
                protocol.name(),
                Err(&AuthError::new(error.to_string())),
            );
        } else {
            tracing::debug!(listener, %address, ?error, "peer handshake ended");
        }
    }
}

/// Returns the error for a rejection that is already in the audit log.
fn denied(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

/// Backs off after each failed `accept`, so that running out of file descriptors causes no busy
/// loop. Also yields between connections.
fn with_backoff<C>(
    incoming: impl futures::Stream<Item = io::Result<C>>,
) -> impl futures::Stream<Item = C> {
    incoming.filter_map(|accepted| async {
        if accepted.is_err() {
            sleep(PAUSE).await;
        }
        tokio::task::yield_now().await;
        accepted.ok()
    })
}
