//! Stops a request as soon as a right that it relies on has ended (guarantee `access-control`).
//!
//! A request can wait for a long time: behind others, for records, for a group or for the controller. So
//! it remembers its session and each permission that it was granted. They are checked again whenever it
//! makes a step, and no handler needs a check of its own after a wait.
//!
//! A check after each wait, in each handler, would give the exact error code, but each new wait
//! would be a new hole. Here a client sees a closed connection first, and the error after it
//! reconnects.
//!
//! # Invariant
//! A request whose rights have ended makes no further step and gets no response: its connection is
//! closed. The exception is a write that is under way, which gets its true result.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_access::{Acls, Authorizer, Decision, Operation, Resource, ResourceType, Subject};
use ottla_metadata::Image;

use super::Shared;
use crate::{
    connection::{Call, PendingResponse, Response},
    peer::Peer,
    revocations::Revocation,
};

/// The memory in which a request remembers its permissions. A request with more of them is stopped by
/// any change of the ACLs (guarantee `bounded-resources`).
const GRANT_BYTES_MAX: usize = 256 << 10;

/// A SASL login, with what can end it.
#[derive(Clone, Default)]
pub(crate) struct Session {
    pub(crate) expires: Option<Instant>,
    /// `None` unless the login used a stored SCRAM credential.
    pub(crate) revocation: Option<Arc<Revocation>>,
}

/// What must grant a permission.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Basis {
    /// An ACL, `super.users` or `allow.everyone.if.no.acl.found`.
    Any,
    /// An ACL or `super.users`.
    Explicit,
}

/// A permission that a request needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Permission<'a> {
    pub(super) operation: Operation,
    pub(super) resource: Resource<'a>,
    pub(super) basis: Basis,
}

impl Permission<'_> {
    pub(super) fn decide<'a>(
        &self,
        authorizer: &Authorizer,
        acls: &'a Acls,
        subject: Subject<'_>,
    ) -> Decision<'a> {
        let decision = authorizer.authorize(acls, subject, self.operation, self.resource);
        match self.basis {
            Basis::Any => decision,
            Basis::Explicit => decision.without_fallback(),
        }
    }
}

/// A [`Permission`] that was granted to the client, or to the node that forwards its identity.
struct Grant {
    peer: Arc<Peer>,
    operation: Operation,
    kind: ResourceType,
    name: Box<str>,
    basis: Basis,
}

impl Grant {
    fn permission(&self) -> Permission<'_> {
        Permission {
            operation: self.operation,
            resource: Resource {
                kind: self.kind,
                name: &self.name,
            },
            basis: self.basis,
        }
    }
}

#[derive(Default)]
struct Grants {
    listed: Vec<Grant>,
    bytes: usize,
    /// The oldest metadata index at which one of the permissions was last checked.
    checked_at: Option<u64>,
    /// The ACLs that granted the first permission beyond [`GRANT_BYTES_MAX`].
    unlisted: Option<Acls>,
}

impl Grants {
    fn add(&mut self, image: &Image, peer: &Arc<Peer>, permission: Permission<'_>) {
        self.checked_at = Some(image.index.min(self.checked_at.unwrap_or(u64::MAX)));
        let is_same =
            |last: &Grant| last.permission() == permission && Arc::ptr_eq(&last.peer, peer);
        if self.unlisted.is_some() || self.listed.last().is_some_and(is_same) {
            return;
        }
        self.bytes += size_of::<Grant>() + permission.resource.name.len();
        if self.bytes > GRANT_BYTES_MAX {
            self.unlisted = Some(image.acls.clone());
            return;
        }
        self.listed.push(Grant {
            peer: Arc::clone(peer),
            operation: permission.operation,
            kind: permission.resource.kind,
            name: permission.resource.name.into(),
            basis: permission.basis,
        });
    }

    fn hold(&mut self, authorizer: &Authorizer, image: &Image) -> bool {
        if self.checked_at.is_none_or(|index| index == image.index) {
            return true;
        }
        let is_allowed = |grant: &Grant| {
            let permission = grant.permission();
            permission
                .decide(authorizer, &image.acls, grant.peer.subject())
                .is_allowed()
        };
        let hold = self
            .unlisted
            .as_ref()
            .is_none_or(|acls| *acls == image.acls)
            && self.listed.iter().all(is_allowed);
        if hold {
            self.checked_at = Some(image.index);
        }
        hold
    }
}

/// The rights that one request relies on.
pub(crate) struct Rights {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    session: Session,
    grants: Mutex<Grants>,
    is_write_under_way: AtomicBool,
}

impl Rights {
    /// Returns `None` if no right can end: the node has no authorizer, and the session no end.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        peer: &Arc<Peer>,
        session: Option<&Session>,
    ) -> Option<Arc<Rights>> {
        let session = session.cloned().unwrap_or_default();
        let can_end = shared.config.server.authorizer.is_some()
            || session.expires.is_some()
            || session.revocation.is_some();
        can_end.then(|| {
            Arc::new(Rights {
                shared: Arc::clone(shared),
                peer: Arc::clone(peer),
                session,
                grants: Mutex::default(),
                is_write_under_way: AtomicBool::new(false),
            })
        })
    }

    pub(crate) fn session_end(&self) -> Option<Instant> {
        self.session.expires
    }

    /// Remembers a permission that `image` has granted to `peer`.
    pub(super) fn on_granted(&self, image: &Image, peer: &Arc<Peer>, permission: Permission<'_>) {
        self.grants.lock().add(image, peer, permission);
    }

    /// Lets the request wait for the result of its write, whatever becomes of its rights. The write may
    /// be the very change that ends them.
    pub(crate) fn on_write_under_way(&self) {
        self.is_write_under_way.store(true, Relaxed);
    }

    /// Returns whether the session and all granted permissions still hold. If not, says why in the
    /// audit log.
    pub(super) fn hold(&self) -> bool {
        let image = self.shared.metadata.load();
        let Session {
            expires,
            revocation,
        } = &self.session;
        let Peer {
            listener,
            address,
            principal,
            ..
        } = &*self.peer;
        let principal = principal.as_str();
        let is_revoked = revocation
            .as_ref()
            .is_some_and(|revocation| revocation.is_revoked(image.scram()));
        if is_revoked || expires.is_some_and(|expires| expires <= Instant::now()) {
            self.shared.metrics.logins.record_expiry();
            tracing::info!(target: "audit", listener, %address, principal, is_revoked, "session expired");
            return false;
        }
        let authorizer = self.shared.config.server.authorizer.as_ref();
        let hold = authorizer.is_none_or(|authorizer| self.grants.lock().hold(authorizer, &image));
        if !hold {
            tracing::info!(target: "audit", listener, %address, principal,
                "request stopped by a change of the acls");
        }
        hold
    }

    fn allow_step(&self) -> bool {
        self.is_write_under_way.load(Relaxed) || self.hold()
    }

    /// Polls `future` while the rights hold, and otherwise yields `None`.
    fn guard<T>(
        self: Arc<Self>,
        mut future: BoxFuture<'static, T>,
    ) -> impl Future<Output = Option<T>> {
        poll_fn(move |cx| {
            if !self.allow_step() {
                return Poll::Ready(None);
            }
            // The step may have read what was written after the first check.
            let polled = future.as_mut().poll(cx);
            polled.map(|output| self.allow_step().then_some(output))
        })
    }

    fn guard_response<F: 'static>(
        self: Arc<Self>,
        response: PendingResponse<F>,
    ) -> PendingResponse<F> {
        Box::pin(
            self.guard(response)
                .map(|response| response.unwrap_or(Response::Close)),
        )
    }
}

/// Runs `admit` and the futures that it returns, for as long as `rights` hold.
pub(crate) fn guarded_call<F: 'static>(
    rights: Option<Arc<Rights>>,
    admit: impl FnOnce() -> Call<F>,
) -> Call<F> {
    let Some(rights) = rights else {
        return admit();
    };
    if !rights.hold() {
        return Call::Rejected;
    }
    match admit() {
        Call::Admitted(response) => Call::Admitted(rights.guard_response(response)),
        Call::Admitting(admission) => Call::Admitting(Box::pin(async move {
            let response = Arc::clone(&rights).guard(admission).await.flatten()?;
            Some(rights.guard_response(response))
        })),
        Call::Rejected => Call::Rejected,
    }
}

#[cfg(test)]
mod tests {
    use ottla_security::Principal;

    use super::*;

    #[test]
    fn a_request_with_too_many_permissions_to_remember_is_stopped_by_any_change_of_the_acls() {
        let authorizer = Authorizer {
            super_users: Default::default(),
            allow_if_no_acl: true,
        };
        let peer = Arc::new(Peer::new(
            "A".to_owned(),
            [10, 0, 0, 1].into(),
            Principal::user("a"),
        ));
        for (topics, holds) in [(100, true), (100_000, false)] {
            let mut image = Image::default();
            let mut grants = Grants::default();
            for name in (0..topics).map(|number| number.to_string()) {
                let resource = Resource::topic(&name);
                grants.add(
                    &image,
                    &peer,
                    Permission {
                        operation: Operation::Read,
                        resource,
                        basis: Basis::Any,
                    },
                );
            }
            assert!(grants.listed.len() * size_of::<Grant>() <= GRANT_BYTES_MAX);
            image.index += 1;
            assert!(grants.hold(&authorizer, &image));
            image.index += 1;
            image.acls.insert(ottla_access::Acl {
                resource_type: ResourceType::Topic,
                pattern_type: ottla_access::PatternType::Literal,
                resource_name: "other".to_owned(),
                principal: "User:b".to_owned(),
                host: "*".to_owned(),
                operation: Operation::Read,
                permission: ottla_access::Permission::Allow,
            });
            assert_eq!(grants.hold(&authorizer, &image), holds);
        }
    }
}
