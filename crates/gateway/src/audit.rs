//! The audit log of denied requests and administrative changes, under the log target `audit`.
//!
//! Text from clients is truncated and logged as string fields, which are quoted and escaped.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher as _, Hash},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_access::{Decision, Operation, Resource};
use ottla_wire::{ErrorCode, RequestHeader};

use crate::peer::Peer;

const NAME_BYTES_MAX: usize = 256;
const DESCRIPTION_BYTES_MAX: usize = 2048;
/// The period in which a repeated denial is logged once.
const WINDOW: Duration = Duration::from_secs(10);
/// Denials logged per principal and window, so that one user cannot hide another's.
const DENIALS_PER_PRINCIPAL_MAX: usize = 100;
const DENIALS_MAX: usize = 2_000;
/// Errors after which a change may still take effect.
const MAY_BE_APPLIED: [ErrorCode; 4] = [
    ErrorCode::RequestTimedOut,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::KafkaStorageError,
    ErrorCode::UnknownServerError,
];

/// The rate limits of the audit log. Successful changes are never suppressed.
#[derive(Default)]
pub(crate) struct AuditLog {
    denials: Mutex<Window>,
    rejected_changes: Mutex<Window>,
}

#[derive(Default)]
struct Window {
    ends: Option<Instant>,
    /// Hashes of the denials logged in this window.
    logged: HashSet<u64>,
    per_principal: HashMap<u64, usize>,
    suppressed: u64,
}

impl AuditLog {
    pub(crate) fn denied(
        &self,
        peer: &Peer,
        header: &RequestHeader,
        operation: Operation,
        resource: Resource<'_>,
        decision: Decision<'_>,
    ) {
        let (principal, denial) = (peer.principal.as_str(), (peer.address, operation, resource));
        let Some(suppressed) = self.denials.lock().admit(principal, denial, Instant::now()) else {
            return;
        };
        let name = truncate(resource.name, NAME_BYTES_MAX);
        tracing::warn!(
            target: "audit",
            principal = truncate(principal, NAME_BYTES_MAX),
            address = %peer.address,
            listener = peer.listener,
            client_id = client_id(header),
            api = header.api.name(),
            %operation,
            resource = Resource { name, ..resource }.to_string(),
            decision = truncate(&decision.to_string(), DESCRIPTION_BYTES_MAX),
            suppressed,
            forwarded_by = peer.forwarder(),
            "access denied"
        );
    }
}

impl Window {
    /// Returns the number of denials suppressed since the last line, or `None` to suppress this one.
    fn admit(&mut self, principal: &str, denial: impl Hash, now: Instant) -> Option<u64> {
        if self.ends.is_none_or(|ends| now >= ends) {
            self.ends = Some(now + WINDOW);
            self.logged.clear();
            self.per_principal.clear();
        }
        if self.logged.len() < DENIALS_MAX {
            let principal = self.logged.hasher().hash_one(principal);
            let denial = self.logged.hasher().hash_one((principal, denial));
            let count = self.per_principal.entry(principal).or_default();
            if *count < DENIALS_PER_PRINCIPAL_MAX && self.logged.insert(denial) {
                *count += 1;
                return Some(std::mem::take(&mut self.suppressed));
            }
        }
        self.suppressed += 1;
        None
    }
}

/// An administrative change in progress. It is logged when dropped, so a client cannot avoid the
/// entry by disconnecting before the result is known.
pub(crate) struct AuditedChange {
    log: Arc<AuditLog>,
    peer: Arc<Peer>,
    header: Arc<RequestHeader>,
    change: String,
    /// The result, or `None` while it is unknown.
    result: Option<ErrorCode>,
}

impl AuditedChange {
    /// Starts an entry. The description must not contain secrets.
    pub(crate) fn new(
        log: &Arc<AuditLog>,
        peer: &Arc<Peer>,
        header: &Arc<RequestHeader>,
        change: String,
    ) -> AuditedChange {
        AuditedChange {
            peer: Arc::clone(peer),
            header: Arc::clone(header),
            change,
            result: None,
            log: Arc::clone(log),
        }
    }

    /// Logs the change with its error, or as successful if there is none.
    pub(crate) fn finish(mut self, error: Option<ErrorCode>) {
        self.result = Some(error.unwrap_or(ErrorCode::None));
    }
}

impl Drop for AuditedChange {
    fn drop(&mut self) {
        let (result, suppressed) = match self.result {
            None => ("UNKNOWN", None),
            Some(ErrorCode::None) => ("OK", None),
            Some(code) if MAY_BE_APPLIED.contains(&code) => (code.name(), None),
            Some(code) => {
                let mut window = self.log.rejected_changes.lock();
                let Some(count) =
                    window.admit(self.peer.principal.as_str(), &self.change, Instant::now())
                else {
                    return;
                };
                (code.name(), Some(count))
            }
        };
        tracing::info!(
            target: "audit",
            principal = truncate(self.peer.principal.as_str(), NAME_BYTES_MAX),
            address = %self.peer.address,
            listener = self.peer.listener,
            client_id = client_id(&self.header),
            api = self.header.api.name(),
            change = truncate(&self.change, DESCRIPTION_BYTES_MAX),
            result,
            suppressed,
            forwarded_by = self.peer.forwarder(),
            "administrative change"
        );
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_denials_does_not_hide_another_principal() {
        let (mut window, now) = (Window::default(), Instant::now());
        let logged = (0..10_000).filter_map(|topic| window.admit("User:a", topic, now));
        assert_eq!(logged.count(), DENIALS_PER_PRINCIPAL_MAX);
        assert_eq!(window.admit("User:b", 0, now), Some(9_900));
        assert_eq!(window.admit("User:b", 0, now), None);
        assert_eq!(window.admit("User:b", 0, now + WINDOW), Some(1));
    }
}
