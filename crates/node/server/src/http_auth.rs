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
use ottla_access::{Operation, Resource, Subject};
use ottla_budget::Budget;
use ottla_config::ServerConfig;
pub(crate) use ottla_console::HttpClient;
use ottla_console::{Credentials, Refusal};
use ottla_ledger::{Tenant, Usage};
use ottla_rpc::PeerAccess as _;
use ottla_security::{
    AuthError, ListenerSecurity, Login, Principal, audit_login, scram::random_text,
};
use ottla_types::ScramUsers;

use crate::{
    access::Access,
    http_hosts::KnownHosts,
    security::{NodeSecurity, hides_names, is_secured},
    sessions::{HttpLogin, Sessions},
};

const SESSION_LIFETIME: Duration = Duration::from_hours(12);
/// The time for which a verified `Authorization` header needs no new password hash.
const HEADER_LIFETIME: Duration = Duration::from_secs(60);

pub(crate) struct HttpAuth {
    pub(crate) listener: Arc<ListenerSecurity>,
    pub(crate) access: Arc<Access>,
    /// The console's logins.
    pub(crate) sessions: Sessions,
    verified_headers: Sessions,
    /// `ottla.http.metrics.public`.
    public_metrics: Option<bool>,
    hides_names: bool,
    hosts: KnownHosts,
    /// Why anonymous clients get only the public endpoints, if they could bypass Kafka's logins.
    anonymous_refusal: Option<Refusal>,
    /// Allows one password hash at a time, so that a login flood uses at most one core (guarantee
    /// `bounded-resources`).
    hashing: Budget,
}

/// Marks a request for `/metrics` whose response must not name topics, groups, users or clients.
#[derive(Clone, Copy)]
pub(crate) struct WithoutNames;

impl HttpAuth {
    pub(crate) fn new(
        config: &ServerConfig,
        security: &NodeSecurity,
        access: Arc<Access>,
    ) -> HttpAuth {
        let listeners = &config.listeners;
        let name = listeners.http_security.as_ref().map(|(name, _)| name);
        let serves_kafka = listeners
            .clients
            .iter()
            .any(|listener| Some(&listener.name) == name);
        let anonymous_refusal = match name {
            None => Some(Refusal::NoListenerSecurity),
            Some(_) if serves_kafka || config.console.anonymous_full_access => None,
            Some(_) => Some(Refusal::Anonymous),
        };
        let named = name.map(|name| security.listener(name));
        HttpAuth {
            anonymous_refusal: anonymous_refusal.filter(|_| is_secured(config)),
            listener: named.unwrap_or_else(|| Arc::new(ListenerSecurity::plaintext("HTTP"))),
            public_metrics: config.network.http_metrics_public,
            hides_names: hides_names(config),
            hosts: KnownHosts::new(config),
            hashing: Budget::new("http_logins", 1),
            sessions: Sessions::new("console_sessions", SESSION_LIFETIME),
            verified_headers: Sessions::new("http_verified_headers", HEADER_LIFETIME),
            access,
        }
    }

    pub(crate) fn usage(&self) -> Vec<Usage> {
        vec![
            self.hashing.usage(),
            self.sessions.usage(),
            self.verified_headers.usage(),
        ]
    }

    /// Checks the `Host` header of a request without a login, against DNS rebinding. Other requests
    /// need no check: a browser sends no credentials to another site's name, and with TLS it
    /// verifies the name itself.
    fn check_host(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        if self.listener.protocol().uses_tls() || self.hosts.admit(headers) {
            return Ok(());
        }
        Err(Refusal::UnknownHost)
    }

    /// Identifies a request by its `Authorization` header on a SASL listener, and otherwise by its
    /// client certificate, if any.
    pub(crate) async fn authenticate(
        &self,
        client: &HttpClient,
        headers: &HeaderMap,
    ) -> Result<Principal, Refusal> {
        if self.listener.sasl().is_none() {
            self.check_host(headers)?;
            return match self.anonymous_refusal {
                Some(reason) if client.principal == Principal::anonymous() => Err(reason),
                Some(_) | None => Ok(client.principal.clone()),
            };
        }
        let users = self.users()?;
        let header = headers
            .get(AUTHORIZATION)
            .and_then(|value| value.to_str().ok())
            .ok_or(Refusal::InvalidCredentials)?;
        if let Some(login) = self.verified_headers.get(header, &users) {
            return Ok(self.rely_on(client, login));
        }
        let login = self
            .log_in(parse_authorization(header), &users, client.address)
            .await?;
        Ok(self.rely_on(client, self.verified_headers.open(header, &login, &users)))
    }

    /// Makes the client's current request end with `login`, and returns its user.
    pub(crate) fn rely_on(&self, client: &HttpClient, login: Arc<HttpLogin>) -> Principal {
        let principal = login.principal.clone();
        client.record_login(&principal);
        let access = Arc::clone(&self.access);
        let holds = move || {
            access
                .scram_users()
                .is_some_and(|users| login.holds(&users))
        };
        client.conditions.add(holds);
        principal
    }

    /// Returns whether this scrape has no credentials, and gets only the series that name no topic,
    /// group, user or client.
    async fn omits_names(&self, client: &HttpClient, headers: &HeaderMap) -> bool {
        if self.public_metrics.is_some()
            || !self.hides_names
            || headers.contains_key(AUTHORIZATION)
            || client.principal != Principal::anonymous()
        {
            return false;
        }
        let subject = Subject {
            principal: client.principal.as_str(),
            address: client.address,
        };
        self.authenticate(client, headers).await.is_err()
            || !self
                .access
                .permits(subject, Operation::Describe, Resource::CLUSTER)
    }

    /// Verifies a console login and returns its session token.
    pub(crate) async fn open_session(
        &self,
        credentials: Credentials,
        address: IpAddr,
    ) -> Result<String, Refusal> {
        let users = self.users()?;
        let token = random_text();
        let login = self.log_in(Some(credentials), &users, address).await?;
        self.sessions.open(&token, &login, &users);
        Ok(token)
    }

    pub(crate) fn users(&self) -> Result<Arc<ScramUsers>, Refusal> {
        let users = self.access.is_loaded().then(|| self.access.scram_users());
        users.flatten().ok_or(Refusal::UsersNotLoaded)
    }

    async fn log_in(
        &self,
        credentials: Option<Credentials>,
        users: &Arc<ScramUsers>,
        address: IpAddr,
    ) -> Result<Login, Refusal> {
        let sasl = self.listener.sasl().ok_or(Refusal::InvalidCredentials)?;
        let server = Arc::clone(sasl);
        let users = Arc::clone(users);
        let turn = self.hashing.acquire(&Tenant::address(address), 1).await;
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
        let login = verifying.await.map_err(|_| Refusal::InvalidCredentials)?;
        let principal = login.as_ref().map(|login| &login.principal);
        audit_login(self.listener.name(), address, "HTTP", principal);
        if login.is_err() {
            tokio::time::sleep(sasl.failure_delay()).await;
        }
        login.map_err(|_| Refusal::InvalidCredentials)
    }
}

/// Requires DESCRIBE on the cluster, unless the endpoint is public.
pub(crate) async fn check(
    State(auth): State<Arc<HttpAuth>>,
    Extension(client): Extension<HttpClient>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let headers = request.headers();
    // The two health checks skip the host check: load balancers send any host name, and the
    // responses reveal no names.
    let is_probe = matches!(path, "/healthz" | "/readyz");
    let is_public =
        matches!(path, "/metrics" | "/metrics/cluster") && auth.public_metrics == Some(true);
    let is_known_host = auth.check_host(headers).is_ok();
    if is_probe || (is_public && is_known_host) {
        return next.run(request).await;
    }
    if path == "/metrics" && is_known_host && auth.omits_names(&client, headers).await {
        request.extensions_mut().insert(WithoutNames);
        return next.run(request).await;
    }
    let (principal, address) = match auth.authenticate(&client, request.headers()).await {
        Ok(principal) => (principal, client.address),
        Err(reason) => {
            let status = reason.status();
            let challenge = (status == StatusCode::UNAUTHORIZED)
                .then_some([(WWW_AUTHENTICATE, "Basic realm=\"ottla\"")]);
            return (status, challenge, format!("{reason}\n")).into_response();
        }
    };
    let operation = Operation::Describe;
    let subject = Subject {
        principal: principal.as_str(),
        address,
    };
    if !auth
        .access
        .authorize_request(&client.conditions, subject, operation, Resource::CLUSTER)
    {
        return (
            StatusCode::FORBIDDEN,
            format!("{principal} needs {operation} on the cluster\n"),
        )
            .into_response();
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
