//! One member of a group.

use std::collections::BTreeSet;

use bytes::Bytes;

use ottla_types::MonotonicMs;

use crate::{GroupError, JoinRequest, MemberMetadata, Protocol, ReplyToken, outbox::Outbox};

#[derive(Debug)]
pub(super) struct Member {
    pub(super) member_id: String,
    pub(super) group_instance_id: Option<String>,
    pub(super) client_id: String,
    pub(super) client_host: String,
    pub(super) session_timeout_ms: i32,
    pub(super) rebalance_timeout_ms: i32,
    /// The protocols that the member supports, in order of preference.
    pub(super) protocols: Vec<Protocol>,
    pub(super) assignment: Bytes,
    /// The size of the member's last assignment if the group record was too large to store;
    /// otherwise zero.
    pub(super) rejected_assignment_bytes: usize,
    pub(super) awaiting_join: Option<ReplyToken>,
    pub(super) awaiting_sync: Option<ReplyToken>,
    pub(super) session_deadline: MonotonicMs,
    /// Whether the member still waits for its first JoinGroup response.
    pub(super) is_new: bool,
    /// The member's position in join order. The earliest member is preferred as group leader.
    pub(super) join_order: u64,
}

/// Up to this many protocols are searched linearly. Longer lists use a set, since a client can send
/// thousands.
const FEW_PROTOCOLS: usize = 8;

fn positive_ms(ms: i32) -> u64 {
    u64::try_from(ms).unwrap_or(0)
}

impl Member {
    pub(super) fn new(member_id: String, request: &JoinRequest, deadline: MonotonicMs) -> Member {
        Member {
            member_id,
            group_instance_id: request.group_instance_id.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: request
                .rebalance_timeout_ms
                .unwrap_or(request.session_timeout_ms),
            protocols: request.protocols.clone(),
            assignment: Bytes::new(),
            rejected_assignment_bytes: 0,
            awaiting_join: None,
            awaiting_sync: None,
            session_deadline: deadline,
            is_new: true,
            join_order: 0,
        }
    }

    /// Restores a member from the group metadata record, which holds only the selected protocol's
    /// subscription.
    pub(super) fn load(
        now: MonotonicMs,
        stored: &MemberMetadata,
        protocol: Option<&str>,
    ) -> Member {
        let known = |name: &str| Protocol {
            name: name.to_owned(),
            metadata: stored.subscription.clone(),
        };
        Member {
            member_id: stored.member_id.clone(),
            group_instance_id: stored.group_instance_id.clone(),
            client_id: stored.client_id.clone(),
            client_host: stored.client_host.clone(),
            session_timeout_ms: stored.session_timeout_ms,
            rebalance_timeout_ms: stored.rebalance_timeout_ms,
            protocols: protocol.map(known).into_iter().collect(),
            assignment: stored.assignment.clone(),
            rejected_assignment_bytes: 0,
            awaiting_join: None,
            awaiting_sync: None,
            session_deadline: now.plus_ms(positive_ms(stored.session_timeout_ms)),
            is_new: false,
            join_order: 0,
        }
    }

    pub(super) fn stored(&self, protocol: Option<&str>, assignment: Bytes) -> MemberMetadata {
        MemberMetadata {
            member_id: self.member_id.clone(),
            group_instance_id: self.group_instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            session_timeout_ms: self.session_timeout_ms,
            subscription: protocol.map(|name| self.metadata(name)).unwrap_or_default(),
            assignment,
        }
    }

    pub(super) fn update(&mut self, request: &JoinRequest) {
        self.session_timeout_ms = request.session_timeout_ms;
        self.rebalance_timeout_ms = request
            .rebalance_timeout_ms
            .unwrap_or(request.session_timeout_ms);
        self.protocols.clone_from(&request.protocols);
    }

    /// Returns the rebalance timeout in milliseconds, at least 1 so that the join timer cannot
    /// spin.
    pub(super) fn rebalance_timeout(&self) -> u64 {
        positive_ms(self.rebalance_timeout_ms).max(1)
    }

    pub(super) fn renew_session(&mut self, now: MonotonicMs) {
        self.session_deadline = now.plus_ms(positive_ms(self.session_timeout_ms));
    }

    /// Returns whether the member's session has expired. A member with a waiting JoinGroup or
    /// SyncGroup cannot send heartbeats and does not expire, except a new member, which has a
    /// longer deadline.
    pub(super) fn is_expired(&self, now: MonotonicMs) -> bool {
        let is_waiting = self.awaiting_join.is_some() || self.awaiting_sync.is_some();
        self.session_deadline <= now && (self.is_new || !is_waiting)
    }

    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let named = self
            .protocols
            .iter()
            .find(|candidate| candidate.name == protocol);
        named
            .map(|protocol| protocol.metadata.clone())
            .unwrap_or_default()
    }

    /// Removes from `names` the protocols that this member does not support.
    pub(super) fn keep_supported(&self, names: &mut BTreeSet<&str>) {
        let own = self.protocols.iter().map(|protocol| protocol.name.as_str());
        if self.protocols.len() <= FEW_PROTOCOLS {
            names.retain(|name| own.clone().any(|supported| supported == *name));
        } else {
            let own: BTreeSet<&str> = own.collect();
            names.retain(|name| own.contains(name));
        }
    }

    /// Holds a JoinGroup request until the join phase ends. If an earlier JoinGroup of the member
    /// is still waiting, that request fails with `RebalanceInProgress`.
    pub(super) fn hold_join(&mut self, token: ReplyToken, out: &mut Outbox) {
        if let Some(earlier) = self.awaiting_join.replace(token) {
            out.join(earlier, Err(GroupError::RebalanceInProgress));
        }
    }

    /// Holds a SyncGroup request until the assignment is committed. If an earlier SyncGroup of the
    /// member is still waiting, that request fails with `RebalanceInProgress`.
    pub(super) fn hold_sync(&mut self, token: ReplyToken, out: &mut Outbox) {
        if let Some(earlier) = self.awaiting_sync.replace(token) {
            out.sync(earlier, Err(GroupError::RebalanceInProgress));
        }
    }

    pub(super) fn fail(&mut self, error: &GroupError, out: &mut Outbox) {
        if let Some(token) = self.awaiting_join.take() {
            out.join(token, Err(error.clone()));
        }
        if let Some(token) = self.awaiting_sync.take() {
            out.sync(token, Err(error.clone()));
        }
    }
}
