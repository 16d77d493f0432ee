//! Authenticates and authorizes HTTP requests with the users and ACLs of the Kafka listeners.
//!
//! Every path is protected unless it is listed here, so a new endpoint is secure by default.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Extension,
    extract::{Request, State},
    http::{
        StatusCode,
        header::{AUTHORIZATION, WWW_AUTHENTICATE},
    },
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_access::Operation;
use ottla_config::ServerConfig;
use ottla_rpc::PeerAccess as _;
use ottla_security::{AuthError, ListenerSecurity, Login, Principal, SaslServer, audit_login};
use ottla_types::ScramUsers;
use tokio::sync::Mutex;

use crate::{
    access::Access,
    security::{NodeSecurity, is_secured},
};

/// The client of an HTTP connection, with the principal of its certificate.
#[derive(Clone)]
pub(crate) struct HttpClient {
    pub(crate) address: IpAddr,
    pub(crate) principal: Principal,
}

/// The access rules of the HTTP port.
pub(crate) struct HttpAuth {
    pub(crate) listener: Arc<ListenerSecurity>,
    access: Arc<Access>,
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
            access,
        }
    }

    async fn log_in(
        &self,
        sasl: &Arc<SaslServer>,
        header: Option<String>,
        address: IpAddr,
    ) -> Option<Principal> {
        let (header, server, users) = (header?, Arc::clone(sasl), self.access.scram_users()?);
        let turn = Arc::clone(&self.hashing).lock_owned().await;
        let verifying = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            verify(&server, &header, &users)
        });
        let principal = verifying.await.ok()?.map(|login| login.principal);
        audit_login(self.listener.name(), address, "HTTP", principal.as_ref());
        if principal.is_err() {
            tokio::time::sleep(sasl.failure_delay()).await;
        }
        principal.ok()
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
    if matches!(path, "/healthz" | "/readyz") || (path == "/metrics" && auth.public_metrics) {
        return next.run(request).await;
    }
    if auth.only_public {
        return (
            StatusCode::FORBIDDEN,
            "set ottla.http.security.listener.name to enable this endpoint\n",
        )
            .into_response();
    }
    let HttpClient {
        address,
        mut principal,
    } = client;
    if let Some(sasl) = auth.listener.sasl() {
        if !auth.access.is_loaded() {
            return (
                StatusCode::SERVICE_UNAVAILABLE,
                "the users are not loaded yet\n",
            )
                .into_response();
        }
        let header = request
            .headers()
            .get(AUTHORIZATION)
            .and_then(|value| Some(value.to_str().ok()?.to_owned()));
        let Some(user) = auth.log_in(sasl, header, address).await else {
            let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"ottla\"")];
            return (
                StatusCode::UNAUTHORIZED,
                challenge,
                "missing or invalid credentials\n",
            )
                .into_response();
        };
        principal = user;
    }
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

/// Verifies an `Authorization` header with a password (RFC 7617) or a token (RFC 6750).
fn verify(sasl: &SaslServer, header: &str, users: &ScramUsers) -> Result<Login, AuthError> {
    let (scheme, credentials) = header.split_once(' ').unwrap_or_default();
    if scheme.eq_ignore_ascii_case("bearer") {
        return sasl.verify_token(credentials.trim());
    }
    let decoded = BASE64_STANDARD
        .decode(credentials.trim())
        .unwrap_or_default();
    match str::from_utf8(&decoded)
        .ok()
        .and_then(|text| text.split_once(':'))
    {
        Some((user, password)) if scheme.eq_ignore_ascii_case("basic") => {
            sasl.verify_password(user, password, users)
        }
        Some(_) | None => Err(AuthError::new("malformed Authorization header")),
    }
}
