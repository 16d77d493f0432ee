//! The audit log of administrative changes, under the log target `audit`. Changes that may have
//! taken effect also enter the history of events.
//!
//! Text from clients is logged as string fields, which are quoted and escaped (guarantee
//! `malformed-input-rejected`). Names are truncated, but a change is described in full.

use ottla_events::{Event, Kind, Severity, Subject};
use ottla_gateway::RequestContext;
use ottla_security::{admit_audit_failure, audit_parts};
use ottla_wire::ErrorCode;

use crate::Admin;

const NAME_BYTES_MAX: usize = 256;
/// Errors after which a change may still take effect. The audit entry of such a change is never
/// rate-limited.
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

/// Starts the audit entry for a change, whose description must not contain secrets.
///
/// The text from the first `: ` or `, ` on is the event's *details*, which only clients that may
/// describe configs can see. Config values, and names of resources other than the subject, must be
/// in that part.
pub(crate) fn audit(cx: &RequestContext, change: String) -> AuditedChange {
    AuditedChange {
        cx: cx.clone(),
        change,
        subject: Subject::Cluster,
        result: None,
    }
}

/// An administrative change in progress. It is logged when dropped, so a client cannot avoid the
/// entry by disconnecting before the result is known.
pub(crate) struct AuditedChange {
    cx: RequestContext,
    change: String,
    subject: Subject,
    /// The result, or `None` while it is unknown.
    result: Option<ErrorCode>,
}

impl AuditedChange {
    /// Sets the resource that the change is about. Clients that may describe the resource can see
    /// the change's event. The default is the cluster.
    pub(crate) fn about(mut self, subject: Subject) -> AuditedChange {
        self.subject = subject;
        self
    }

    fn result_name(&self) -> &'static str {
        match self.result {
            None => "UNKNOWN",
            Some(ErrorCode::None) => "OK",
            Some(code) => code.name(),
        }
    }

    fn record_event(&self) {
        let peer = &self.cx.peer;
        let change = &self.change;
        let details_at = [": ", ", "]
            .iter()
            .filter_map(|mark| change.find(mark))
            .min();
        let (summary, details) = change.split_at(details_at.unwrap_or(change.len()));
        let (severity, message) = match self.result {
            Some(ErrorCode::None) => (Severity::Info, summary.to_owned()),
            _ => (
                Severity::Warning,
                format!("may have failed ({}): {summary}", self.result_name()),
            ),
        };
        let event = Event {
            kind: Kind::Admin,
            severity,
            subject: self.subject.clone(),
            message,
            details: details.to_owned(),
            principal: peer.principal.as_str().to_owned(),
            ..Event::default()
        };
        Admin::of(&self.cx).events.record_for(&peer.tenant, event);
    }

    pub(crate) fn finish(mut self, error: Option<ErrorCode>) {
        self.result = Some(error.unwrap_or(ErrorCode::None));
    }
}

impl Drop for AuditedChange {
    fn drop(&mut self) {
        let peer = &self.cx.peer;
        let header = &self.cx.header;
        let had_no_effect = |code| code != ErrorCode::None && !MAY_BE_APPLIED.contains(&code);
        if self.result.is_some_and(had_no_effect)
            && !admit_audit_failure(&peer.tenant, Some(&self.change))
        {
            return;
        }
        // Record no event for NOT_COORDINATOR, because any client can provoke it for any number of
        // group names.
        let is_noise = |code| had_no_effect(code) || code == ErrorCode::NotCoordinator;
        if !self.result.is_some_and(is_noise) {
            self.record_event();
        }
        for (part, change) in audit_parts(&self.change) {
            tracing::info!(
                target: "audit",
                principal = truncate(peer.principal.as_str()),
                address = %peer.address,
                listener = peer.listener,
                client_id = truncate(header.client_id.as_deref().unwrap_or_default()),
                api = header.api.name(),
                change,
                part,
                result = self.result_name(),
                forwarded_by = peer.forwarder(),
                "administrative change"
            );
        }
    }
}

fn truncate(name: &str) -> &str {
    let mut ends = (0..=name.len().min(NAME_BYTES_MAX)).rev();
    ends.find_map(|end| name.get(..end)).unwrap_or_default()
}
