//! The services that the console needs from the node that it runs on.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use axum::http::{HeaderMap, StatusCode};
use futures::future::BoxFuture;
use ottla_access::{Operation, Resource, Subject};
use ottla_ledger::Tenant;
use ottla_metadata::Image;
use ottla_registry::Registry;
use ottla_security::Principal;
use ottla_stats::ClusterStats;

use crate::conditions::Conditions;

/// The client of an HTTP connection. The server adds it to each request as an extension.
#[derive(Clone, Debug)]
pub struct HttpClient {
    pub address: IpAddr,
    /// The principal of the client's TLS certificate, or the anonymous principal without a
    /// certificate.
    pub principal: Principal,
    /// The first user who logged in on the connection. From then on, the connection counts against
    /// that user's limits.
    pub login: Arc<OnceLock<Tenant>>,
    /// The rights that the current request relies on.
    pub conditions: Conditions,
}

impl HttpClient {
    /// Makes the connection count against an authenticated user's limits. Does nothing for the
    /// anonymous principal.
    pub fn record_login(&self, principal: &Principal) {
        if *principal != Principal::anonymous() {
            self.login.get_or_init(|| Tenant::named(principal.as_str()));
        }
    }
}

/// The secret of a login.
pub enum Credentials {
    /// A SCRAM or PLAIN user.
    Password {
        user: String,
        /// The password in clear text.
        password: String,
    },
    Token(String),
}

/// Why an HTTP request is refused before any ACL is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("missing or invalid credentials")]
    InvalidCredentials,
    /// The node is secured, but its HTTP listener has no security settings.
    #[error("set ottla.http.security.listener.name to enable this endpoint")]
    NoListenerSecurity,
    #[error("a secured node needs a client certificate or a login")]
    Anonymous,
    #[error("cross-site requests are not allowed")]
    CrossSite,
    /// The `Host` header has an unknown name. It may belong to a hostile web site that resolves to
    /// this node (DNS rebinding).
    #[error("to use this host name, add it to ottla.console.allowed.hosts")]
    UnknownHost,
    #[error("the users are not loaded yet")]
    UsersNotLoaded,
    #[error("the broker is starting")]
    Starting,
}

impl Refusal {
    /// Returns the status of the response. 401 means that a login would help.
    pub fn status(self) -> StatusCode {
        match self {
            Refusal::InvalidCredentials => StatusCode::UNAUTHORIZED,
            Refusal::NoListenerSecurity | Refusal::Anonymous | Refusal::CrossSite => {
                StatusCode::FORBIDDEN
            }
            Refusal::UnknownHost => StatusCode::MISDIRECTED_REQUEST,
            Refusal::UsersNotLoaded | Refusal::Starting => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// Why a node has no metadata for the console to show.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoMetadata {
    #[error("This node is not ready: {reason}.")]
    NotReady { reason: String },
    #[error("This controller is healthy. Open the console on a broker's HTTP port.")]
    NotABroker,
}

/// What the local broker knows about its object storage bucket.
pub struct BucketState {
    /// The problems that keep the broker from using the bucket.
    pub problems: Vec<String>,
    /// Whether the cluster comes from a read-only restore, and so reads the bucket without owning
    /// it.
    pub is_read_only_restore: bool,
    pub has_backup: bool,
    /// The age of the newest complete restore point, if the broker knows of one.
    pub backup_age_ms: Option<u64>,
}

/// The metadata, users and ACLs of the local node.
pub trait Node: Send + Sync + 'static {
    /// Returns the broker's current metadata, or the reason why it has none.
    fn image(&self) -> Result<Arc<Image>, NoMetadata>;

    /// Returns why the broker's metadata may be out of date, if it may be.
    fn staleness(&self) -> Option<String>;

    /// Returns the cluster's statistics, or `None` until the broker has started.
    fn stats(&self) -> Option<Box<dyn ClusterStats>>;

    /// Returns the schema registry, once the broker has started.
    fn registry(&self) -> Option<Registry>;

    /// Returns the state of the object storage bucket, or `None` if no bucket is configured.
    fn bucket(&self) -> Option<BucketState>;

    /// Identifies a request by its client certificate or `Authorization` header.
    fn authenticate<'a>(
        &'a self,
        client: &'a HttpClient,
        headers: &'a HeaderMap,
    ) -> BoxFuture<'a, Result<Principal, Refusal>>;

    /// Verifies and audits a login, and returns the token of a new session.
    fn log_in(
        &self,
        credentials: Credentials,
        address: IpAddr,
    ) -> BoxFuture<'_, Result<String, Refusal>>;

    /// Returns the user of a valid session.
    fn session(&self, client: &HttpClient, token: &str) -> Option<Principal>;

    fn log_out(&self, token: &str);

    /// Returns whether the ACLs allow an operation, without logging a denial.
    fn permits(&self, subject: Subject<'_>, operation: Operation, resource: Resource<'_>) -> bool;

    /// Like [`Node::permits`], but records a denial in the audit log, and a grant in `conditions`.
    fn authorize(
        &self,
        conditions: &Conditions,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool;
}
