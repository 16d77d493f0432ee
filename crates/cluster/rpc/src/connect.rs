//! Opens every outgoing connection to another Ottla node: TCP, then TLS, then SASL, then HTTP/2.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf},
    time::{Instant, error::Elapsed, sleep, timeout},
};
use tonic::{
    codegen::{BoxFuture, Service},
    transport::{Channel, Endpoint, Error, Uri},
};

use ottla_metadata::sessions::Dial;
use ottla_security::{
    ClientSecurity, HTTP2_PREFACE, ListenerSecurity, SecurityProtocol, SettingError, Stream,
};

use crate::{connection::delegate_write, login, tcp::Paths, timeouts::Step};

/// The minimum timeout for a TCP connect, if the endpoint sets none.
const TCP_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const HANDSHAKE_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// The timeout of a whole connection attempt, which may include a DNS lookup and a request for an
/// OAuth token.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum time between two attempts to renew a SASL session.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// Minimum time between two warnings about failed logins.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// How a trial login ended, with the reason as a lowercase clause.
pub(crate) enum LoginOutcome {
    Accepted,
    Rejected(String),
    /// The node could not be reached, or was too slow.
    Unknown(String),
}

/// Connects to one listener of other nodes with its security protocol. The default is plaintext.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    security: ClientSecurity,
    own_listeners: Arc<[Arc<ListenerSecurity>]>,
    paths: Arc<Paths>,
    warned_at: Arc<Mutex<Option<Instant>>>,
}

impl Connector {
    /// Returns a plaintext connector for the node that has these listeners. The health check of its
    /// logins also reports invalid TLS stores of these listeners.
    pub fn of_node(own_listeners: Arc<[Arc<ListenerSecurity>]>) -> Connector {
        Connector {
            own_listeners,
            ..Connector::default()
        }
    }

    /// Returns a connector with this node's certificate and SASL credentials for one listener. It
    /// shares the resolver and the timeouts of `self`.
    #[must_use]
    pub fn with_security(&self, security: ClientSecurity) -> Connector {
        Connector {
            security,
            own_listeners: self.own_listeners.clone(),
            paths: self.paths.clone(),
            warned_at: Arc::default(),
        }
    }

    /// Connects to `address` (`host:port`). `tune` sets timeouts and window sizes; its connect
    /// timeout applies only to TCP, so it detects a dead host equally fast with every protocol.
    /// That timeout grows while attempts exceed it.
    ///
    /// # Errors
    /// The address is invalid, or the connection or the login failed.
    pub fn connect(
        &self,
        address: &str,
        tune: fn(Endpoint) -> Endpoint,
    ) -> BoxFuture<Channel, Error> {
        let prepared = self.prepare(address, tune);
        Box::pin(async move {
            let (endpoint, transport) = prepared?;
            endpoint.connect_with_connector(transport).await
        })
    }

    /// Like [`Connector::connect`], but connects on the first call.
    ///
    /// # Errors
    /// The address is invalid. A failure to connect or to log in is reported by the calls on the
    /// channel.
    pub fn connect_lazy(
        &self,
        address: &str,
        tune: fn(Endpoint) -> Endpoint,
    ) -> Result<Channel, Error> {
        let (endpoint, transport) = self.prepare(address, tune)?;
        Ok(endpoint.connect_with_connector_lazy(transport))
    }

    /// Awaits the first response to a call at `address`. The timeout is at least `min`, and grows
    /// while such calls exceed it.
    ///
    /// # Errors
    /// The timeout has passed.
    pub async fn response<T, E>(
        &self,
        address: &str,
        min: Duration,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, Elapsed> {
        self.paths
            .timeouts
            .run(address, Step::Response, min, call)
            .await
    }

    /// Resolves the host name in `address` unless it is cached, so that a later first connection
    /// does not depend on the name server.
    pub async fn resolve_ahead(&self, address: &str) {
        self.paths.resolve_ahead(address).await;
    }

    /// Tests whether a process listens at `address`, by opening and closing a TCP connection.
    pub async fn dial(&self, address: &str, limit: Duration) -> Dial {
        let dialing = timeout(limit, self.paths.dial(address));
        dialing.await.unwrap_or(Dial::Unknown)
    }

    /// Returns why changed TLS stores of this connector, or of its node's listeners, are not in
    /// use.
    pub(crate) fn rejected_stores(&self) -> Option<Arc<SettingError>> {
        let mut listeners = self.own_listeners.iter();
        let own = self.security.rejected_stores();
        own.or_else(|| listeners.find_map(|listener| listener.rejected_stores()))
    }

    /// Tries a login at `address` on a new connection, within `limit`. A plaintext connector has no
    /// login, and always reports success.
    pub(crate) async fn try_login(&self, address: &str, limit: Duration) -> LoginOutcome {
        if self.security.protocol() == SecurityProtocol::Plaintext {
            return LoginOutcome::Accepted;
        }
        let deadline = Instant::now() + limit;
        if let Some(sasl) = self.security.sasl()
            && timeout(limit, sasl.start()).await.is_err()
        {
            return LoginOutcome::Rejected("the token endpoint does not respond".to_owned());
        }
        let (endpoint, transport) = match self.prepare(address, |endpoint| endpoint) {
            Ok(prepared) => prepared,
            Err(error) => return LoginOutcome::Unknown(error.to_string()),
        };
        let attempts = async {
            match transport.try_login(endpoint.uri()).await {
                // Try again before reporting a rejection: a node that is stopping also closes the
                // connection, but then accepts no second connection.
                LoginOutcome::Rejected(_) => transport.try_login(endpoint.uri()).await,
                outcome => outcome,
            }
        };
        let outcome = tokio::time::timeout_at(deadline, attempts).await;
        outcome.unwrap_or_else(|_| LoginOutcome::Unknown(format!("no response within {limit:?}")))
    }

    fn prepare(
        &self,
        address: &str,
        tune: fn(Endpoint) -> Endpoint,
    ) -> Result<(Endpoint, Transport), Error> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let endpoint = tune(endpoint.keep_alive_while_idle(true));
        let transport = Transport {
            tcp_timeout_min: endpoint.get_connect_timeout().unwrap_or(TCP_TIMEOUT_MIN),
            connector: self.clone(),
        };
        Ok((endpoint.connect_timeout(ATTEMPT_TIMEOUT), transport))
    }

    /// Logs a rejected certificate or login. Callers retry quickly and log only at debug level.
    fn warn(&self, uri: &Uri, error: &io::Error) {
        let mut warned_at = self.warned_at.lock();
        if error.kind() == io::ErrorKind::InvalidData
            && warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL)
        {
            *warned_at = Some(Instant::now());
            let address = uri.authority().map(|authority| authority.as_str());
            let protocol = self.security.protocol().name();
            let reason = error.to_string();
            tracing::warn!(address, protocol, reason, "cannot log in to another node");
        }
    }
}

/// The service that a tonic channel calls whenever it connects or reconnects.
#[derive(Clone)]
struct Transport {
    tcp_timeout_min: Duration,
    connector: Connector,
}

impl Transport {
    /// Keeps renewing a SASL session, by logging in on short-lived connections. Returns once the
    /// peer grants a session that does not expire.
    async fn renew(self, uri: Uri, mut lifetime: Option<Duration>) {
        while let Some(remaining) = lifetime {
            sleep(RENEWAL_INTERVAL_MIN.max(remaining / 3)).await;
            lifetime = match self.open(&uri).await {
                Ok((_, renewed)) => renewed,
                Err(error) => {
                    self.connector.warn(&uri, &error);
                    Some(remaining / 2)
                }
            };
        }
    }

    /// Opens a connection up to the server's first frame. With TLS 1.3, that is when a client
    /// learns that its certificate was rejected.
    async fn try_login(&self, uri: &Uri) -> LoginOutcome {
        let is_rejection = |error: &io::Error| error.kind() == io::ErrorKind::InvalidData;
        let mut stream = match self.open(uri).await {
            Ok((stream, _)) => stream,
            Err(error) if is_rejection(&error) => return LoginOutcome::Rejected(error.to_string()),
            Err(error) => return LoginOutcome::Unknown(error.to_string()),
        };
        let greeting = async {
            stream.write_all(HTTP2_PREFACE).await?;
            stream.flush().await?;
            stream.read_u8().await
        };
        match greeting.await {
            Ok(_) => LoginOutcome::Accepted,
            Err(error) if is_rejection(&error) => LoginOutcome::Rejected(error.to_string()),
            Err(_) => LoginOutcome::Rejected(
                "it closes the connection after the handshake (see its log)".to_owned(),
            ),
        }
    }

    /// Returns a new connection and the lifetime of its SASL session.
    async fn open(&self, uri: &Uri) -> io::Result<(Stream, Option<Duration>)> {
        let security = &self.connector.security;
        let sasl = match security.sasl() {
            Some(sasl) => Some((
                sasl.mechanism(),
                sasl.start().await.map_err(login::rejected)?,
            )),
            None => None,
        };
        let address = uri.authority().map_or("", |authority| authority.as_str());
        let paths = &self.connector.paths;
        let socket = paths.connect(address, self.tcp_timeout_min).await?;
        let handshake = async {
            let mut stream = security
                .connect(uri.host().unwrap_or_default(), socket)
                .await?;
            let mut lifetime = None;
            if let Some((mechanism, (exchange, message))) = sasl {
                lifetime = login::log_in(&mut stream, mechanism, exchange, message).await?;
            }
            Ok((stream, lifetime))
        };
        paths
            .timeouts
            .run(address, Step::Handshake, HANDSHAKE_TIMEOUT_MIN, handshake)
            .await?
    }
}

impl Service<Uri> for Transport {
    type Response = TokioIo<Outgoing>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let transport = self.clone();
        Box::pin(async move {
            let opened = transport.open(&uri).await;
            let (stream, lifetime) =
                opened.inspect_err(|error| transport.connector.warn(&uri, error))?;
            Ok(TokioIo::new(Outgoing {
                stream,
                renewal: Some(Box::pin(transport.renew(uri, lifetime))),
            }))
        })
    }
}

/// A connection that renews its SASL session for as long as it is being read.
struct Outgoing {
    stream: Stream,
    renewal: Option<futures::future::BoxFuture<'static, ()>>,
}

impl AsyncRead for Outgoing {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.renewal
            .take_if(|renewal| renewal.as_mut().poll(cx).is_ready());
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

delegate_write!(Outgoing);
