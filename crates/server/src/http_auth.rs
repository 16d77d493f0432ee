//! Authenticates and authorizes HTTP requests with the users and ACLs of the Kafka listeners.
//!
//! Every path is protected unless it is listed here, so a new endpoint is secure by default.

use std::{net::IpAddr, sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::{Request, State},
    http::{
        HeaderMap, StatusCode,
        header::{AUTHORIZATION, WWW_AUTHENTICATE},
    },
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_access::Operation;
use ottla_config::ServerConfig;
pub(crate) use ottla_console::HttpClient;
use ottla_console::{Credentials, Refusal};
use ottla_rpc::PeerAccess as _;
use ottla_security::{
    AuthError, ListenerSecurity, Login, Principal, audit_login, scram::random_text,
};
use ottla_types::ScramUsers;
use tokio::sync::Mutex;

use crate::{
    access::Access,
    security::{NodeSecurity, is_secured},
    sessions::Sessions,
};

const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// The time for which a verified `Authorization` header needs no new password hash.
const HEADER_LIFETIME: Duration = Duration::from_secs(60);
const UNAUTHORIZED: Refusal = (StatusCode::UNAUTHORIZED, "missing or invalid credentials");

/// The access rules of the HTTP port.
pub(crate) struct HttpAuth {
    pub(crate) listener: Arc<ListenerSecurity>,
    pub(crate) access: Arc<Access>,
    /// The console's logins.
    pub(crate) sessions: Sessions,
    verified_headers: Sessions,
    public_metrics: bool,
    /// Set if the node is secured but HTTP is not, so that HTTP cannot bypass the logins.
    only_public: bool,
    /// Allows one password hash at a time, so that a login flood uses at most one core.
    hashing: Arc<Mutex<()>>,
}

impl HttpAuth {
    pub(crate) fn new(
        config: &ServerConfig,
        security: &NodeSecurity,
        access: Arc<Access>,
    ) -> HttpAuth {
        let listeners = &config.listeners;

        let named = listeners
            .http_security
            .as_ref()
            .map(|(name, _)| security.listener(name));
        if is_secured(config)
            && listeners.http.is_some()
            && config
                .statics()
                .explicit("ottla.http.metrics.public")
                .is_none()
        {
            tracing::warn!(
                "/metrics shows topic and group names publicly; set ottla.http.metrics.public"
            );
        }
        HttpAuth {
            only_public: named.is_none() && is_secured(config),
            listener: named.unwrap_or_else(|| Arc::new(ListenerSecurity::plaintext("HTTP"))),
            public_metrics: config.network.http_metrics_public,
            hashing: Arc::default(),
            sessions: Sessions::new(SESSION_LIFETIME),
            verified_headers: Sessions::new(HEADER_LIFETIME),
            access,
        }
    }

    /// Identifies a request by its `Authorization` header on a SASL listener, and otherwise by its
    /// client certificate, if any.
    pub(crate) async fn authenticate(
        &self,
        client: &HttpClient,
        headers: &HeaderMap,
    ) -> Result<Principal, Refusal> {
        if self.only_public {
            return Err((
                StatusCode::FORBIDDEN,
                "set ottla.http.security.listener.name to enable this endpoint",
            ));
        }
        if self.listener.sasl().is_none() {
            return Ok(client.principal.clone());
        }
        let users = self.users()?;
        let header = headers
            .get(AUTHORIZATION)
            .and_then(|value| value.to_str().ok())
            .ok_or(UNAUTHORIZED)?;
        if let Some(principal) = self.verified_headers.get(header, &users) {
            return Ok(principal);
        }
        let login = self
            .log_in(parse_authorization(header), &users, client.address)
            .await?;
        self.verified_headers.open(header, &login, &users);
        Ok(login.principal)
    }

    /// Verifies a console login and returns its session token.
    pub(crate) async fn open_session(
        &self,
        credentials: Credentials,
        address: IpAddr,
    ) -> Result<String, Refusal> {
        let (users, token) = (self.users()?, random_text());
        let login = self.log_in(Some(credentials), &users, address).await?;
        self.sessions.open(&token, &login, &users);
        Ok(token)
    }

    pub(crate) fn users(&self) -> Result<Arc<ScramUsers>, Refusal> {
        let users = self.access.is_loaded().then(|| self.access.scram_users());
        users.flatten().ok_or((
            StatusCode::SERVICE_UNAVAILABLE,
            "the users are not loaded yet",
        ))
    }

    async fn log_in(
        &self,
        credentials: Option<Credentials>,
        users: &Arc<ScramUsers>,
        address: IpAddr,
    ) -> Result<Login, Refusal> {
        let sasl = self.listener.sasl().ok_or(UNAUTHORIZED)?;
        let (server, users) = (Arc::clone(sasl), Arc::clone(users));
        let turn = Arc::clone(&self.hashing).lock_owned().await;
        let verifying = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            match credentials {
                Some(Credentials::Password { user, password }) => {
                    server.verify_password(&user, &password, &users)
                }
                Some(Credentials::Token(token)) => server.verify_token(&token),
                None => Err(AuthError::new("malformed Authorization header")),
            }
        });
        let login = verifying.await.map_err(|_| UNAUTHORIZED)?;
        let principal = login.as_ref().map(|login| &login.principal);
        audit_login(self.listener.name(), address, "HTTP", principal);
        if login.is_err() {
            tokio::time::sleep(sasl.failure_delay()).await;
        }
        login.map_err(|_| UNAUTHORIZED)
    }
}

/// Requires DESCRIBE on the cluster for reading requests and ALTER for all others.
pub(crate) async fn check(
    State(auth): State<Arc<HttpAuth>>,
    Extension(client): Extension<HttpClient>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    if matches!(path, "/healthz" | "/readyz")
        || (matches!(path, "/metrics" | "/metrics/cluster") && auth.public_metrics)
    {
        return next.run(request).await;
    }
    if !request.method().is_safe() && !ottla_console::is_same_origin(request.headers()) {
        let reason = "cross-site requests are not allowed\n";
        return (StatusCode::FORBIDDEN, reason).into_response();
    }
    let (principal, address) = match auth.authenticate(&client, request.headers()).await {
        Ok(principal) => (principal, client.address),
        Err((status, reason)) => {
            let challenge = (status == StatusCode::UNAUTHORIZED)
                .then_some([(WWW_AUTHENTICATE, "Basic realm=\"ottla\"")]);
            return (status, challenge, format!("{reason}\n")).into_response();
        }
    };
    let operation = if request.method().is_safe() {
        Operation::Describe
    } else {
        Operation::Alter
    };
    if !auth.access.authorize(&principal, address, operation) {
        return (
            StatusCode::FORBIDDEN,
            format!("{principal} needs {operation} on the cluster\n"),
        )
            .into_response();
    }
    if operation == Operation::Alter {
        let path = format!("{:.256}", request.uri().path());
        tracing::info!(target: "audit", principal = principal.as_str(), %address, path, "administrative http request");
    }
    next.run(request).await
}

/// Parses an `Authorization` header with a password (RFC 7617) or a token (RFC 6750).
fn parse_authorization(header: &str) -> Option<Credentials> {
    let (scheme, value) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Token(value.trim().to_owned()));
    }
    let decoded = BASE64_STANDARD.decode(value.trim()).ok()?;
    let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
    scheme
        .eq_ignore_ascii_case("basic")
        .then(|| Credentials::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        })
}
