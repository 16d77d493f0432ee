//! The audit log of denied requests and administrative changes, under the log target `audit`.
//!
//! Text from clients is logged as string fields, which are quoted and escaped. Names are
//! truncated, but a change is described in full.

use std::sync::Arc;

use ottla_access::{Decision, Operation, Resource};
use ottla_security::{admit_audit_failure, audit_parts};
use ottla_wire::{ErrorCode, RequestHeader};

use crate::peer::Peer;

const NAME_BYTES_MAX: usize = 256;
const DECISION_BYTES_MAX: usize = 1024;
/// Errors after which a change may still take effect, so that it is never rate-limited.
const MAY_BE_APPLIED: [ErrorCode; 8] = [
    ErrorCode::RequestTimedOut,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::NotCoordinator,
    ErrorCode::NotController,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::NotEnoughReplicasAfterAppend,
    ErrorCode::KafkaStorageError,
    ErrorCode::UnknownServerError,
];

pub(crate) fn denied(
    peer: &Peer,
    header: &RequestHeader,
    operation: Operation,
    resource: Resource<'_>,
    decision: Decision<'_>,
) {
    if !admit_audit_failure(&peer.tenant, Some((peer.address, operation, resource))) {
        return;
    }
    let name = truncate(resource.name, NAME_BYTES_MAX);
    tracing::warn!(
        target: "audit",
        principal = truncate(peer.principal.as_str(), NAME_BYTES_MAX),
        address = %peer.address,
        listener = peer.listener,
        client_id = client_id(header),
        api = header.api.name(),
        %operation,
        resource = Resource { name, ..resource }.to_string(),
        decision = truncate(&decision.to_string(), DECISION_BYTES_MAX),
        forwarded_by = peer.forwarder(),
        "access denied"
    );
}

/// Logs that a connection acts as `peer` from now on.
pub(crate) fn declared(peer: &Peer, header: &RequestHeader) {
    tracing::info!(
        target: "audit",
        principal = truncate(peer.principal.as_str(), NAME_BYTES_MAX),
        address = %peer.address,
        listener = peer.listener,
        client_id = client_id(header),
        is_node = peer.is_node,
        forwarded_by = peer.forwarder(),
        "identity declared"
    );
}

/// An administrative change in progress. It is logged when dropped, so a client cannot avoid the
/// entry by disconnecting before the result is known.
pub struct AuditedChange {
    peer: Arc<Peer>,
    header: Arc<RequestHeader>,
    change: String,
    /// The result, or `None` while it is unknown.
    result: Option<ErrorCode>,
}

impl AuditedChange {
    /// Starts an entry. The description must not contain secrets.
    pub(crate) fn new(
        peer: &Arc<Peer>,
        header: &Arc<RequestHeader>,
        change: String,
    ) -> AuditedChange {
        AuditedChange {
            peer: Arc::clone(peer),
            header: Arc::clone(header),
            change,
            result: None,
        }
    }

    /// Logs the change with its error, or as successful if there is none.
    pub fn finish(mut self, error: Option<ErrorCode>) {
        self.result = Some(error.unwrap_or(ErrorCode::None));
    }
}

impl Drop for AuditedChange {
    fn drop(&mut self) {
        let had_no_effect = |code| code != ErrorCode::None && !MAY_BE_APPLIED.contains(&code);
        if self.result.is_some_and(had_no_effect)
            && !admit_audit_failure(&self.peer.tenant, Some(&self.change))
        {
            return;
        }
        let result = match self.result {
            None => "UNKNOWN",
            Some(ErrorCode::None) => "OK",
            Some(code) => code.name(),
        };
        for (part, change) in audit_parts(&self.change) {
            tracing::info!(
                target: "audit",
                principal = truncate(self.peer.principal.as_str(), NAME_BYTES_MAX),
                address = %self.peer.address,
                listener = self.peer.listener,
                client_id = client_id(&self.header),
                api = self.header.api.name(),
                change,
                part,
                result,
                forwarded_by = self.peer.forwarder(),
                "administrative change"
            );
        }
    }
}

fn client_id(header: &RequestHeader) -> &str {
    truncate(
        header.client_id.as_deref().unwrap_or_default(),
        NAME_BYTES_MAX,
    )
}

fn truncate(text: &str, bytes: usize) -> &str {
    (0..=text.len().min(bytes))
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
}
