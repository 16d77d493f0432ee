//! Checks principals on the gRPC and HTTP ports against one role's copy of the cluster metadata.
//!
//! Until that copy has caught up, only `super.users` are authorized, as in Kafka (KIP-801).

use std::{
    fmt,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures::FutureExt as _;
use ottla_access::{Authorizer, Decision, Operation, Resource, Subject};
use ottla_broker::{BrokerHandle, BrokerState};
use ottla_console::Conditions;
use ottla_controller::ControllerHandle;
use ottla_ledger::Tenant;
use ottla_metadata::Image;
use ottla_rpc::PeerAccess;
use ottla_security::{Principal, admit_audit_failure};
use ottla_types::ScramUsers;

/// A running role, which has a copy of the metadata.
pub(crate) enum Role {
    Broker(BrokerHandle),
    Controller(ControllerHandle),
}

/// The users and ACLs of one role.
#[derive(Default)]
pub(crate) struct Access {
    authorizer: Option<Authorizer>,
    role: OnceLock<Role>,
    /// The users that may log in before `role` is set.
    stored_users: OnceLock<Arc<ScramUsers>>,
    loaded: AtomicBool,
}

impl Access {
    pub(crate) fn new(authorizer: Option<Authorizer>) -> Arc<Access> {
        Arc::new(Access {
            authorizer,
            ..Access::default()
        })
    }

    /// Starts using the metadata of a role that has just started.
    pub(crate) fn attach(&self, role: Role) {
        self.role.get_or_init(|| role);
    }

    /// Lets other nodes log in as these `users` while the role waits for those nodes before it starts.
    pub(crate) fn use_until_attached(&self, users: Arc<ScramUsers>) {
        self.stored_users.get_or_init(|| users);
    }

    /// Returns whether the metadata has caught up at least once. It then stays in use, also during
    /// controller elections.
    pub(crate) fn is_loaded(&self) -> bool {
        let caught_up = match self.role.get() {
            Some(Role::Broker(broker)) => {
                broker.state() == BrokerState::Running
                    || broker.wait_live().now_or_never().is_some()
            }
            Some(Role::Controller(controller)) => controller.is_caught_up(),
            None => false,
        };
        self.loaded.fetch_or(caught_up, Relaxed) || caught_up
    }

    /// Returns whether the principal may perform `operation` on the cluster, and logs a denial.
    pub(crate) fn authorize(
        &self,
        principal: &Principal,
        address: IpAddr,
        operation: Operation,
    ) -> bool {
        let principal = principal.as_str();
        self.authorize_resource(Subject { principal, address }, operation, Resource::CLUSTER)
    }

    /// Returns whether an operation is allowed, and logs a denial.
    pub(crate) fn authorize_resource(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let mut decision =
            "the ACLs are not loaded yet; controllers must be in super.users".to_owned();
        let allowed = self.decide(subject, operation, resource, |denial| {
            decision = denial.to_string()
        });
        let Subject { principal, address } = subject;
        let denial = Some((address, operation, resource));
        if !allowed && admit_audit_failure(&Tenant::of(principal, address), denial) {
            let resource = format!("{:.256}", resource.to_string());
            tracing::warn!(target: "audit", principal, %address, %operation, resource, decision, "access denied");
        }
        allowed
    }

    /// Like [`Access::authorize_resource`], for an HTTP request, which then relies on the permission.
    pub(crate) fn authorize_request(
        self: &Arc<Self>,
        conditions: &Conditions,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        if !self.authorize_resource(subject, operation, resource) {
            return false;
        }
        let access = Arc::clone(self);
        let principal = subject.principal.to_owned();
        let name = resource.name.to_owned();
        let Subject { address, .. } = subject;
        let Resource { kind, .. } = resource;
        conditions.add(move || {
            let subject = Subject {
                principal: &principal,
                address,
            };
            access.permits(subject, operation, Resource { kind, name: &name })
        });
        true
    }

    /// Returns whether an operation is allowed, without logging a denial. Use this to filter lists.
    pub(crate) fn permits(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.decide(subject, operation, resource, |_| ())
    }

    fn decide(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
        on_denial: impl FnOnce(Decision<'_>),
    ) -> bool {
        let Some(authorizer) = &self.authorizer else {
            return true;
        };
        let by_acls = |image: &Image| {
            let decision = authorizer.authorize(&image.acls, subject, operation, resource);
            if !decision.is_allowed() {
                on_denial(decision);
            }
            decision.is_allowed()
        };
        let loaded = self.is_loaded();
        authorizer.is_super_user(subject.principal) || (loaded && self.read(by_acls) == Some(true))
    }

    fn read<T>(&self, read: impl FnOnce(&Image) -> T) -> Option<T> {
        Some(match self.role.get()? {
            Role::Broker(broker) => read(&broker.image()),
            Role::Controller(controller) => controller.with_image(read),
        })
    }
}

impl PeerAccess for Access {
    fn scram_users(&self) -> Option<Arc<ScramUsers>> {
        self.read(|image| Arc::clone(&image.scram))
            .or_else(|| self.stored_users.get().cloned())
    }

    fn is_loaded(&self) -> bool {
        Access::is_loaded(self)
    }

    fn allows(&self, principal: &Principal, address: IpAddr) -> bool {
        self.authorize(principal, address, Operation::ClusterAction)
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}
