//! Records what a client does, for the diagnosis of its group and for `ottla cluster clients`.

use ottla_access::{Operation, Resource, ResourceType};
use ottla_coordinator_runtime::groups::{CommitRequest, GroupError, JOIN_EPOCH, MemberHeartbeat};
use ottla_monitor::{Activity, ClientError, ClientIdentity, ErrorKind, MemberEvent};
use ottla_wire::{Api, ErrorCode, ErrorSite};

use super::RequestContext;
use crate::translate::{error_code, lookup};

/// The most errors of one response that are recorded.
pub(crate) const RECORDED_ERRORS_MAX: usize = 16;

impl RequestContext {
    /// Returns the connection's record, which the first call creates. Returns `None` on a controller
    /// and for the nodes' own clients, such as the console's.
    #[inline]
    pub(crate) fn activity(&self) -> Option<&Activity> {
        let peer = &*self.peer;
        if peer.is_node || peer.forwarded_by.is_some() || self.is_on_controller() {
            return None;
        }
        Some(peer.client.activity.get_or_init(|| {
            let client_id = peer.client.first_id(self.client_id());
            let principal = peer.principal.as_str();
            let software = peer.client.software();
            let identity = ClientIdentity::new(principal, peer.address, client_id, software);
            self.config().activity.open(identity)
        }))
    }

    /// Records that the request names a group.
    pub(crate) fn record_group(&self, group_id: &str) {
        if let Some(activity) = self.activity() {
            activity.on_group(group_id);
        }
    }

    pub(crate) fn record_member(&self, group_id: &str, member_id: &str, event: MemberEvent<'_>) {
        if let Some(activity) = self.activity() {
            activity.on_member(group_id, member_id, event);
        }
    }

    /// Returns a function that records the heartbeat of a consumer, share or streams group, to be
    /// called with the coordinator's error, if any.
    pub(crate) fn heartbeat_recorder(
        &self,
        beat: &MemberHeartbeat,
        has_subscription: bool,
    ) -> impl FnOnce(Option<&GroupError>) + use<'_> {
        let group_id = beat.group_id.clone();
        let member_id = beat.member_id.clone();
        let instance_id = beat.instance_id.clone();
        let rebalance_timeout_ms = beat.rebalance_timeout_ms.unwrap_or(0);
        let epoch = beat.epoch;
        // After an error, a member repeats all its fields.
        let changes_topics = has_subscription && !beat.is_full;
        move |error| {
            let instance_id = instance_id.as_deref();
            let event = match (error, instance_id) {
                (None, _) if epoch == JOIN_EPOCH => MemberEvent::Joined {
                    instance_id,
                    rebalance_timeout_ms,
                    is_classic: false,
                },
                (None, _) if epoch < JOIN_EPOCH => MemberEvent::Left {
                    is_poll_timeout: false,
                },
                (None, _) if changes_topics => MemberEvent::SubscriptionChanged,
                (Some(GroupError::UnreleasedInstanceId), Some(id)) => {
                    MemberEvent::InstanceIdInUse(id)
                }
                _ => MemberEvent::Heartbeat(error),
            };
            self.record_member(&group_id, &member_id, event);
        }
    }

    /// Returns a function that records `commit`, to be called if the coordinator accepts it.
    pub(crate) fn commit_recorder(&self, commit: &CommitRequest) -> impl FnOnce() + use<'_> {
        let group_id = commit.group_id.clone();
        let member_id = commit.member_id.clone().unwrap_or_default();
        let partitions = commit.topics.iter().flat_map(|topic| &topic.partitions);
        let offset_sum = partitions.map(|row| row.offset).fold(0, i64::wrapping_add);
        let event = MemberEvent::Committed(offset_sum);
        let is_transactional = self.header.api == Api::TxnOffsetCommit;
        move || match self.activity() {
            // A transactional producer commits for a consumer that has another connection.
            Some(activity) if is_transactional => activity.on_member(&group_id, "", event),
            Some(activity) => activity.on_member(&group_id, &member_id, event),
            None => {}
        }
    }

    /// Records an error of a response, unless it is a normal part of the protocol.
    #[cold]
    pub(crate) fn record_error(&self, site: &ErrorSite<'_>) {
        let api = self.header.api;
        let Some(code) = ErrorCode::from_code(*site.code) else {
            return;
        };
        let Some(kind) = error_code::recorded_kind(api, code) else {
            return;
        };
        let image = self.image();
        // A request can be invalid before its topic is authorized, and the client must not learn
        // the name that belongs to an id.
        let by_id = lookup::topic_by_id(&image, site.topic_id)
            .ok()
            .map(|topic| Resource::topic(&topic.name))
            .filter(|topic| self.allows(Operation::Describe, *topic));
        let name = Some(site.topic).filter(|name| !name.is_empty());
        let topic = name.map(Resource::topic).or(by_id);
        self.add_error(kind, code, topic, site.message);
    }

    /// Records that the ACLs deny an operation. The response has only the code. `resource` is `None`
    /// for a topic whose name the client must not learn.
    #[cold]
    pub(super) fn record_denial(
        &self,
        operation: Operation,
        code: ErrorCode,
        resource: Option<Resource<'_>>,
    ) {
        if let Some(group) = resource.filter(|resource| resource.kind == ResourceType::Group) {
            self.record_group(group.name);
        }
        let reason = format!("no ACL allows {operation}");
        self.add_error(ErrorKind::Denied(operation), code, resource, &reason);
    }

    fn add_error(
        &self,
        kind: ErrorKind,
        code: ErrorCode,
        about: Option<Resource<'_>>,
        reason: &str,
    ) {
        if let Some(activity) = self.activity() {
            let api = self.header.api.name();
            activity.on_error(ClientError::new(kind, api, code.name(), about, reason));
        }
    }
}
