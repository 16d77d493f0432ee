//! Authorizes a request against the ACLs in this broker's metadata image.
//!
//! Handlers check a name before they look it up, so that a denied client cannot learn whether the
//! resource exists (guarantee `access-control`). Without an authorizer, every check succeeds
//! without reading the image.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use uuid::Uuid;

use ottla_access::{Authorizer, Decision, Operation, Resource, ResourceType, Subject};
use ottla_metadata::{Image, TopicImage};
use ottla_wire::{ErrorCode, TopicKey, messages::TopicName};

use super::{
    RequestContext,
    rights::{Basis, Permission},
};
use crate::{
    audit,
    translate::{error_code, lookup},
};

/// The authorized-operations value reported when the client did not request the field.
const NOT_REQUESTED: i32 = i32::MIN;

/// Where the name of a resource comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NameSource {
    Request,
    /// The request may have had only a topic id.
    Unknown,
}

impl RequestContext {
    /// Requires an operation on a resource, and records a denial in the audit log.
    ///
    /// # Errors
    /// Returns the resource type's authorization error, such as TOPIC_AUTHORIZATION_FAILED, if the
    /// operation is denied.
    pub fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        self.enforce(
            Permission {
                operation,
                resource,
                basis: Basis::Any,
            },
            NameSource::Unknown,
        )
    }

    /// Like [`RequestContext::authorize`], for a topic whose name is in the request. Only then may
    /// the client's recent errors name a topic that it cannot describe.
    ///
    /// # Errors
    /// Returns TOPIC_AUTHORIZATION_FAILED if the operation is denied.
    pub fn authorize_named_topic(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        let permission = Permission {
            operation,
            resource: Resource::topic(name),
            basis: Basis::Any,
        };
        self.enforce(permission, NameSource::Request)
    }

    /// Requires ALTER on the cluster, granted by an ACL or `super.users` and not merely by
    /// `allow.everyone.if.no.acl.found`. Used for changes that would let the client act as a node
    /// or as another user.
    ///
    /// # Errors
    /// Returns CLUSTER_AUTHORIZATION_FAILED if there is an authorizer and no ACL or `super.users`
    /// entry grants the operation.
    pub fn authorize_delegation(&self) -> Result<(), ErrorCode> {
        self.enforce(
            Permission {
                operation: Operation::Alter,
                resource: Resource::CLUSTER,
                basis: Basis::Explicit,
            },
            NameSource::Unknown,
        )
    }

    fn enforce(&self, permission: Permission<'_>, source: NameSource) -> Result<(), ErrorCode> {
        let Permission {
            operation,
            resource,
            ..
        } = permission;
        let is_allowed = self.check(permission, |decision| {
            self.shared.metrics.denials.fetch_add(1, Relaxed);
            audit::denied(&self.peer, &self.header, operation, resource, decision);
        });
        if is_allowed {
            return Ok(());
        }
        let is_hidden = resource.kind == ResourceType::Topic
            && source == NameSource::Unknown
            && !self.allows(Operation::Describe, resource);
        let code = error_code::denied(resource.kind);
        self.record_denial(operation, code, (!is_hidden).then_some(resource));
        Err(code)
    }

    /// Returns whether the client has a permission, on which the request then relies.
    fn check(&self, permission: Permission<'_>, on_denied: impl FnOnce(Decision<'_>)) -> bool {
        let (Some(authorizer), Some(rights)) = (self.authorizer(), &self.rights) else {
            return self.authorizer().is_none();
        };
        let image = self.image();
        let decision = permission.decide(authorizer, &image.acls, self.subject());
        let is_allowed = decision.is_allowed();
        if !is_allowed {
            on_denied(decision);
        } else if !authorizer.is_super_user(self.subject().principal) {
            rights.on_granted(&image, &self.peer, permission);
        }
        is_allowed
    }

    /// Returns whether an operation is allowed, without auditing a denial. Used to filter listings,
    /// and where another permission would also do.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.check(
            Permission {
                operation,
                resource,
                basis: Basis::Any,
            },
            |_| (),
        )
    }

    /// Returns whether an operation is allowed on at least one resource of a type.
    pub(crate) fn allows_any(&self, operation: Operation, kind: ResourceType) -> bool {
        self.authorizer().is_none_or(|authorizer| {
            authorizer.allows_any(&self.image().acls, self.subject(), operation, kind)
        })
    }

    /// Requires the permission that the API needs on each item of a request (the `each` rule of its
    /// route). A resource type that the rule does not name is denied.
    ///
    /// # Errors
    /// Returns the resource type's authorization error if the item is denied.
    pub fn authorize_item(&self, resource: Resource<'_>) -> Result<(), ErrorCode> {
        match self.item_operation(resource) {
            Some(operation) => self.authorize(operation, resource),
            None => Err(error_code::denied(resource.kind)),
        }
    }

    /// Returns whether the client has the API's per-item permission on `resource`, without auditing
    /// a denial.
    pub fn allows_item(&self, resource: Resource<'_>) -> bool {
        self.item_operation(resource)
            .is_some_and(|operation| self.allows(operation, resource))
    }

    /// Removes and returns the items on which the client lacks the API's per-item permission.
    pub fn take_denied<T>(
        &self,
        items: &mut Vec<T>,
        resource: impl Fn(&T) -> Resource<'_>,
    ) -> Vec<T> {
        items
            .extract_if(.., |item| self.authorize_item(resource(item)).is_err())
            .collect()
    }

    /// Authorizes a topic as an item of the request, then looks it up.
    ///
    /// # Errors
    /// Returns TOPIC_AUTHORIZATION_FAILED if the topic is denied, whether or not it exists, and
    /// otherwise UNKNOWN_TOPIC_OR_PARTITION if it does not exist.
    pub fn topic_by_name<'a>(
        &self,
        image: &'a Image,
        name: &str,
    ) -> Result<&'a Arc<TopicImage>, ErrorCode> {
        self.authorize_item(Resource::topic(name))?;
        lookup::topic_by_name(image, name)
    }

    /// Looks up and authorizes a topic by name or id. As in Kafka, the existence of an id is no
    /// secret, because ids cannot be guessed.
    pub(crate) fn topic<'a>(
        &self,
        image: &'a Image,
        key: &TopicKey,
    ) -> Result<&'a Arc<TopicImage>, ErrorCode> {
        match key {
            TopicKey::Name(name) => self.topic_by_name(image, name),
            TopicKey::Id(id) => {
                let topic = lookup::topic_by_id(image, *id)?;
                self.authorize_item(Resource::topic(&topic.name))?;
                Ok(topic)
            }
        }
    }

    /// Authorizes a topic of an offset commit. If the request gives a topic `id`, looks the topic
    /// up and stores its name in `name`.
    pub(crate) fn name_topic(
        &self,
        image: &Image,
        id: Option<Uuid>,
        name: &mut TopicName,
    ) -> Result<(), ErrorCode> {
        let Some(id) = id else {
            return self.authorize_item(Resource::topic(name));
        };
        *name = TopicName(self.topic(image, &TopicKey::Id(id))?.name.clone().into());
        Ok(())
    }

    /// Returns the authorized-operations bit field of a resource (KIP-430).
    pub fn authorized_operations(&self, requested: bool, resource: Resource<'_>) -> i32 {
        if !requested {
            return NOT_REQUESTED;
        }
        if !self.allows(Operation::Describe, resource) {
            return 0;
        }
        let supported = resource.kind.operations().iter();
        let allowed = supported.filter(|operation| self.allows(**operation, resource));
        allowed.fold(0, |bits, operation| bits | (1 << operation.code()))
    }

    fn authorizer(&self) -> Option<&Authorizer> {
        self.config()
            .server
            .authorizer
            .as_ref()
            .filter(|_| !self.peer.is_node)
    }

    fn item_operation(&self, resource: Resource<'_>) -> Option<Operation> {
        let (operation, kinds) = self.item_rule?;
        kinds.contains(&resource.kind).then_some(*operation)
    }

    pub fn subject(&self) -> Subject<'_> {
        self.peer.subject()
    }
}
