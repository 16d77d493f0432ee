//! The SASL state of a client connection: login (KIP-43, KIP-152) and re-authentication (KIP-368).
//!
//! # Invariants
//! * Before the login, only ApiVersions reaches a request handler (guarantee `access-control`).
//!   `context/rights.rs` stops the requests of a session that has ended.
//! * Re-authentication changes neither the mechanism nor the principal (guarantee
//!   `access-control`).
//! * A connection gets one attempt: a failure is reported after a delay and closes it.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use tokio::{sync::oneshot, time::Instant};

use ottla_security::{
    AuthError, ListenerSecurity, Login, Mechanism, SaslServer, ServerExchange, Step, audit_login,
};
use ottla_wire::{
    Api, ErrorCode, decode_request,
    messages::{
        SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
        SaslHandshakeResponse,
    },
};

use crate::{
    connection::{Call, PendingResponse, Response},
    context::{RequestContext, Session, Shared},
    outbox::File,
    peer::Peer,
    revocations::Revocation,
};

/// Maximum number of ApiVersions requests before login, which bounds the unsent responses.
const API_VERSIONS_MAX: u8 = 8;

/// Guards the request handlers of one connection to a SASL listener.
pub(crate) struct LoginGate {
    context: LoginContext,
    timeout: Duration,
    /// The time by which the login in progress must finish.
    deadline: Option<Instant>,
    state: State,
}

#[derive(Clone)]
struct LoginContext {
    shared: Arc<Shared>,
    server: Arc<SaslServer>,
    peer: Arc<Peer>,
    /// The mechanism of the first successful login.
    mechanism: Option<Mechanism>,
}

/// A successful login, and what tells whether its credential is deleted.
type Verified = (Login, Option<Arc<Revocation>>);

enum State {
    AwaitingHandshake {
        api_versions: u8,
    },
    /// After SaslHandshake v0, messages are `raw` frames without a Kafka header.
    Exchanging {
        exchange: ServerExchange,
        raw: bool,
    },
    /// A message is being verified. The connection reads no request meanwhile.
    Verifying {
        result: oneshot::Receiver<(ServerExchange, Option<Verified>)>,
        raw: bool,
    },
    Authenticated(Session),
    Failed,
}

impl LoginGate {
    /// Returns the gate for a new connection, or `None` if the listener does not use SASL.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        peer: &Arc<Peer>,
        security: &ListenerSecurity,
    ) -> Option<LoginGate> {
        Some(LoginGate {
            context: LoginContext {
                server: Arc::clone(security.sasl()?),
                shared: Arc::clone(shared),
                peer: Arc::clone(peer),
                mechanism: None,
            },
            timeout: security.login_timeout(),
            deadline: Some(Instant::now() + security.login_timeout()),
            state: State::AwaitingHandshake { api_versions: 0 },
        })
    }

    /// Returns the frame size limit, unless the client is authenticated.
    pub(crate) fn frame_bytes_max(&self) -> Option<usize> {
        (!matches!(self.state, State::Authenticated(_)))
            .then(|| self.context.server.message_bytes_max())
    }

    /// Returns the session, if the client is logged in.
    pub(crate) fn session(&self) -> Option<&Session> {
        match &self.state {
            State::Authenticated(session) => Some(session),
            _ => None,
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Takes the result of a finished verification. Returns the peer if it completed a login.
    pub(crate) fn on_admitted(&mut self) -> Option<Arc<Peer>> {
        let State::Verifying { result, raw } = &mut self.state else {
            return None;
        };
        match result.try_recv() {
            Ok((exchange, Some((login, revocation)))) => {
                self.state = State::Authenticated(Session {
                    expires: login.lifetime.map(|lifetime| Instant::now() + lifetime),
                    revocation,
                });
                self.deadline = None;
                self.context.mechanism = Some(exchange.mechanism());
                let peer = &self.context.peer;
                let peer = Peer {
                    is_node: peer.is_node,
                    forwarded_by: peer.forwarded_by.clone(),
                    client: Arc::clone(&peer.client),
                    ..Peer::new(peer.listener.clone(), peer.address, login.principal)
                };
                self.context.peer = Arc::new(peer);
                return Some(Arc::clone(&self.context.peer));
            }
            Ok((exchange, None)) => {
                self.state = State::Exchanging {
                    exchange,
                    raw: *raw,
                }
            }
            Err(_) => self.state = State::Failed,
        }
        None
    }

    /// Handles a frame if it is a raw SASL message.
    pub(crate) fn intercept_frame(&mut self, frame: &mut BytesMut) -> Option<Call<File>> {
        matches!(self.state, State::Exchanging { raw: true, .. })
            .then(|| self.verify(frame.split().freeze(), None))
    }

    /// Counts an ApiVersions request before login, and returns whether it may be served.
    pub(crate) fn admit_api_versions(&mut self) -> bool {
        match &mut self.state {
            State::AwaitingHandshake { api_versions } if *api_versions < API_VERSIONS_MAX => {
                *api_versions += 1;
                true
            }
            state => matches!(state, State::Authenticated(_)),
        }
    }

    /// Handles or rejects a request. Returns `None` if it may proceed to its handler.
    pub(crate) fn intercept(
        &mut self,
        cx: &RequestContext,
        body: &mut BytesMut,
    ) -> Option<Call<File>> {
        let api = cx.header.api;
        let version = cx.version();
        let handled = match (&self.state, api) {
            (
                State::AwaitingHandshake { .. }
                | State::Authenticated(Session {
                    expires: Some(_), ..
                }),
                Api::SaslHandshake,
            ) => decode_request(version, body.split().freeze())
                .map(|request| self.handshake(cx, &request)),
            (State::Authenticated(_), _) => return None,
            (State::Exchanging { .. }, Api::SaslAuthenticate) => {
                decode_request(version, body.split().freeze()).map(
                    |request: SaslAuthenticateRequest| {
                        self.verify(request.auth_bytes, Some(cx.clone()))
                    },
                )
            }
            (State::Failed, _) => Ok(Call::Rejected),
            _ => {
                if api == Api::ApiVersions && self.admit_api_versions() {
                    return None;
                }
                Ok(self.reject(format!(
                    "unexpected {} request before login; check security.protocol",
                    api.name()
                )))
            }
        };
        Some(handled.unwrap_or_else(|_| self.reject(format!("malformed {} request", api.name()))))
    }

    fn reject(&self, reason: String) -> Call<File> {
        self.context.report("", Err(&AuthError::new(reason)));
        Call::Rejected
    }

    fn handshake(&mut self, cx: &RequestContext, request: &SaslHandshakeRequest) -> Call<File> {
        let LoginContext {
            server,
            mechanism: previous,
            ..
        } = &self.context;
        let offered = || {
            server
                .mechanisms()
                .filter(|mechanism| previous.is_none_or(|previous| previous == *mechanism))
        };
        let response = SaslHandshakeResponse::default()
            .with_mechanisms(offered().map(|mechanism| mechanism.name().into()).collect());
        let mechanism = offered().find(|mechanism| mechanism.name() == request.mechanism.as_str());
        let response = if let Some(exchange) =
            mechanism.and_then(|mechanism| server.start(mechanism))
        {
            self.state = State::Exchanging {
                exchange,
                raw: cx.version() == 0,
            };
            cx.respond(response)
        } else {
            self.state = State::Failed;
            self.context.report(
                &request.mechanism,
                Err(&AuthError::new(
                    "the mechanism is not offered on this connection",
                )),
            );
            last(cx.respond(response.with_error_code(ErrorCode::UnsupportedSaslMechanism.code())))
        };
        Call::Admitted(Box::pin(std::future::ready(response)))
    }

    /// Verifies one SASL message. `request` is `None` for a raw frame.
    fn verify(&mut self, message: Bytes, request: Option<RequestContext>) -> Call<File> {
        let (sender, result) = oneshot::channel();
        let verifying = State::Verifying {
            result,
            raw: request.is_none(),
        };
        let State::Exchanging { mut exchange, .. } = std::mem::replace(&mut self.state, verifying)
        else {
            return Call::Rejected;
        };
        // Re-authentication is timed from here, because its handshake can queue behind a long poll.
        self.deadline.get_or_insert(Instant::now() + self.timeout);
        let context = self.context.clone();
        let verified = async move {
            let Some((bytes, login)) = context.step(&mut exchange, &message).await else {
                tokio::time::sleep(context.server.failure_delay()).await;
                return failure(request.as_ref(), exchange.mechanism());
            };
            let lifetime = login.as_ref().and_then(|(login, _)| login.lifetime);
            // The send fails only if the connection has closed.
            let _ = sender.send((exchange, login));
            success(request.as_ref(), bytes, lifetime)
        };
        Call::Admitting(Box::pin(async move {
            Some(Box::pin(std::future::ready(verified.await)) as PendingResponse<File>)
        }))
    }
}

impl LoginContext {
    /// Processes one SASL message. Returns the bytes for the client and, if the exchange is
    /// complete, the login. Returns `None` if the login failed.
    async fn step(
        &self,
        exchange: &mut ServerExchange,
        message: &[u8],
    ) -> Option<(Vec<u8>, Option<Verified>)> {
        exchange.prepare(message).await;
        let image = self.shared.metadata.load_full();
        let result = match exchange.step(message, image.scram()) {
            Ok(Step::Challenge(bytes)) => return Some((bytes, None)),
            Ok(Step::Done(_, login))
                if self.mechanism.is_some() && login.principal != self.peer.principal =>
            {
                Err(AuthError::new(format!(
                    "{} cannot re-authenticate as {}",
                    self.peer.principal, login.principal
                )))
            }
            Ok(Step::Done(bytes, login)) => Ok((bytes, login)),
            Err(error) => Err(error),
        };
        self.report(
            exchange.mechanism().name(),
            result.as_ref().map(|(_, login)| login),
        );
        let (bytes, login) = result.ok()?;
        let revocation = self.shared.revocations.watch(&login, image.scram());
        Some((bytes, Some((login, revocation))))
    }

    fn report(&self, mechanism: &str, result: Result<&Login, &AuthError>) {
        self.shared
            .metrics
            .logins
            .record(result.is_ok(), self.mechanism.is_some());
        audit_login(
            &self.peer.listener,
            self.peer.address,
            mechanism,
            result.map(|login| &login.principal),
        );
    }
}

fn success(
    request: Option<&RequestContext>,
    bytes: Vec<u8>,
    lifetime: Option<Duration>,
) -> Response<File> {
    let Some(cx) = request else {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes();
        return Response::Bytes([&length[..], &bytes].concat().into());
    };
    let lifetime_ms = lifetime
        .filter(|_| cx.version() >= 1)
        .unwrap_or_default()
        .as_millis();
    let response = SaslAuthenticateResponse::default()
        .with_error_message(None)
        .with_auth_bytes(bytes.into())
        .with_session_lifetime_ms(i64::try_from(lifetime_ms).unwrap_or(i64::MAX));
    cx.respond(response)
}

fn failure(request: Option<&RequestContext>, mechanism: Mechanism) -> Response<File> {
    let response = SaslAuthenticateResponse::default()
        .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
        .with_error_message(Some(mechanism.failure_message().into()));
    request.map_or(Response::Close, |cx| last(cx.respond(response)))
}

/// Marks a response so that the connection is closed after the response is sent.
fn last(response: Response<File>) -> Response<File> {
    match response {
        Response::Bytes(bytes) => Response::Last(bytes),
        _ => Response::Close,
    }
}
