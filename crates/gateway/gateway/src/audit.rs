//! The audit log of denied requests and declared identities, under the log target `audit`.
//!
//! Text from clients is logged as string fields, which are quoted and escaped (guarantee
//! `malformed-input-rejected`). Names are truncated.

use ottla_access::{Decision, Operation, Resource};
use ottla_security::admit_audit_failure;
use ottla_wire::RequestHeader;

use crate::peer::Peer;

const NAME_BYTES_MAX: usize = 256;
const DECISION_BYTES_MAX: usize = 1024;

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

/// Logs that a connection has declared a forwarded identity, and acts as `peer` from now on.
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

fn client_id(header: &RequestHeader) -> &str {
    truncate(
        header.client_id.as_deref().unwrap_or_default(),
        NAME_BYTES_MAX,
    )
}

fn truncate(text: &str, bytes: usize) -> &str {
    let mut ends = (0..=text.len().min(bytes)).rev();
    ends.find_map(|end| text.get(..end)).unwrap_or_default()
}
