//! The user and the location of one request, for handlers and templates.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
    response::{IntoResponse as _, Redirect, Response},
};
use ottla_access::{Operation, Resource, Subject};
use ottla_client::{Admin, BrokerId, Health, Identity};
use ottla_ledger::Tenant;
use ottla_metadata::Image;
use ottla_registry::Snapshot;
use ottla_security::Principal;
use ottla_stats::ClusterStats;

use crate::{conditions::Conditions, error::PageError, node::HttpClient, state::Console};

/// An extractor for every handler, and the field `cx` of every page template.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) console: Console,
    /// The relative URL of the console's root, such as `./../`. All links start with it, so they
    /// work under a proxy's path prefix.
    pub(crate) root: String,
    /// The request path, with its leading slash.
    pub(crate) path: String,
    pub(crate) user: Option<String>,
    /// Whether the user logged in with the form, and can therefore log out.
    pub(crate) has_session: bool,
    /// Whether the request has no authenticated user yet, as on the login page.
    pub(crate) signed_out: bool,
    /// Whether the user may see records and make changes at all. The ACLs still apply.
    pub(crate) full_access: bool,
    pub(crate) address: IpAddr,
    principal: Principal,
    conditions: Conditions,
    image: Arc<Image>,
    /// Why the metadata in `image` may be out of date. Unset while it is believed to be current.
    staleness: OnceLock<String>,
    /// The brokers that `image` lists as live, and that did not respond during this request.
    unreachable: OnceLock<Vec<i32>>,
    /// The brokers that described a failed log directory during this request.
    pub(crate) failed_disks: OnceLock<Vec<BrokerId>>,
    /// The brokers for which `image` has a replica on a full or demoted disk.
    pub(crate) full_disks: OnceLock<BTreeSet<BrokerId>>,
    /// The health that the brokers have reported about themselves during this request.
    pub(crate) self_reports: OnceLock<Health>,
}

impl Context {
    /// Creates the context of a request whose user is not authenticated yet.
    pub(crate) fn new(console: Console, path: &str, client: &HttpClient) -> Context {
        Context {
            root: format!("./{}", "../".repeat(path.matches('/').skip(1).count())),
            path: path.to_owned(),
            user: None,
            has_session: false,
            signed_out: true,
            full_access: false,
            principal: Principal::anonymous(),
            image: Arc::default(),
            staleness: OnceLock::new(),
            unreachable: OnceLock::new(),
            failed_disks: OnceLock::new(),
            full_disks: OnceLock::new(),
            self_reports: OnceLock::new(),
            console,
            address: client.address,
            conditions: client.conditions.clone(),
        }
    }

    pub(crate) fn admit(&mut self, principal: Principal, image: Arc<Image>) {
        self.user = (principal != Principal::anonymous()).then(|| principal.name().to_owned());
        self.principal = principal;
        self.image = image;
        self.signed_out = false;
        self.check_staleness();
    }

    fn check_staleness(&self) {
        if let Some(reason) = self.console.node.staleness() {
            self.set_stale(reason);
        }
    }

    /// Marks the metadata as stale. The page then shows a warning banner, and shows the state of
    /// all replicas as unknown.
    pub(crate) fn set_stale(&self, reason: String) {
        self.staleness.get_or_init(|| reason);
    }

    pub(crate) fn staleness(&self) -> Option<&str> {
        self.staleness.get().map(String::as_str)
    }

    /// Records which brokers did not respond, so that their replicas are shown as unknown before
    /// the controller has noticed.
    pub(crate) fn set_unreachable(&self, brokers: &[i32]) {
        self.unreachable.get_or_init(|| brokers.to_vec());
        self.check_staleness();
    }

    pub(crate) fn is_unreachable(&self, broker: BrokerId) -> bool {
        self.unreachable
            .get()
            .is_some_and(|ids| ids.contains(&broker.get()))
    }

    /// Returns whether the metadata may be wrong about a broker's replicas.
    pub(crate) fn doubts(&self, broker: BrokerId) -> bool {
        self.staleness().is_some() || self.is_unreachable(broker)
    }

    /// Returns the metadata as of the start of the request. It is not filtered by the user's ACLs,
    /// so check [`Context::allows`] before showing any of it.
    pub(crate) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image)
    }

    /// Returns a client that acts as the user.
    pub(crate) fn admin(&self) -> Admin {
        self.console.admin(self.tenant(), self.identity())
    }

    /// Returns the cluster's statistics. They are not filtered by the user's ACLs, so check
    /// [`Context::allows`] before showing them.
    pub(crate) fn stats(&self) -> Result<Box<dyn ClusterStats>, PageError> {
        let stats = self.console.node.stats();
        stats.ok_or_else(|| PageError::unavailable("This broker is still starting."))
    }

    /// Returns the current state of the schema registry. It is not filtered by the user's ACLs, so
    /// check [`Context::allows`] before showing any of it.
    pub(crate) async fn schemas(&self) -> Result<Snapshot, PageError> {
        let registry = self.console.node.registry();
        let registry =
            registry.ok_or_else(|| PageError::unavailable("The schema registry is starting."))?;
        registry.snapshot().await.map_err(PageError::unavailable)
    }

    pub(crate) fn tenant(&self) -> Tenant {
        Tenant::of(self.principal.as_str(), self.address)
    }

    /// Runs CPU-bound work on a blocking thread, after waiting for the user's fair share of the
    /// worker threads. Once started, the work continues even if the connection closes.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, PageError> + Send + 'static,
    ) -> Result<T, PageError> {
        let lease = self.console.workers.acquire(&self.tenant(), 1).await;
        let working = self.console.tasks.tracker().spawn_blocking(move || {
            let _lease = lease;
            work()
        });
        working.await.map_err(PageError::unavailable)?
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity::User {
            name: self.principal.name().to_owned(),
            address: self.address,
        }
    }

    pub(crate) fn subject(&self) -> Subject<'_> {
        Subject {
            principal: self.principal.as_str(),
            address: self.address,
        }
    }

    /// Checks the user's ACLs, for data that does not come through [`Context::admin`].
    pub(crate) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.console
            .node
            .permits(self.subject(), operation, resource)
    }

    /// Like [`Context::allows`], but a denial is audited and becomes the error page.
    pub(crate) fn require(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), PageError> {
        if self
            .console
            .node
            .authorize(&self.conditions, self.subject(), operation, resource)
        {
            return Ok(());
        }
        Err(PageError::forbidden(format!(
            "{} needs {operation} on {resource}.",
            self.principal
        )))
    }

    pub(crate) fn require_full_access(&self) -> Result<(), PageError> {
        if self.full_access {
            return Ok(());
        }
        Err(PageError::forbidden(
            "Without a login, messages and changes are available only on a loopback listener, \
             under the name localhost or a loopback address, and without a proxy. Set \
             ottla.http.security.listener.name to enable logins, or \
             ottla.console.anonymous.full.access=true to allow everyone who can reach this port.",
        ))
    }

    /// Redirects to a URL-encoded path below the console's root.
    pub(crate) fn redirect(&self, path: &str) -> Response {
        Redirect::to(&format!("{}{path}", self.root)).into_response()
    }
}

impl FromRequestParts<Console> for Context {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, _: &Console) -> Result<Context, StatusCode> {
        parts
            .extensions
            .get()
            .cloned()
            .ok_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}
