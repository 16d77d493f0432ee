//! Audit log lines for logins, and the rules that all audit lines follow.
//!
//! # Invariants
//! * The description of a change is never truncated: see [`audit_parts`].
//! * Only failures are rate-limited, per tenant, so one tenant cannot suppress another's lines.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher as _, Hash},
    net::IpAddr,
    sync::{
        LazyLock, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use ottla_ledger::Tenant;
use tokio::time::Instant;

use crate::{error::AuthError, principal::Principal};

/// Maximum length of a client-supplied name in the log (guarantee `malformed-input-rejected`).
const FIELD_BYTES_MAX: usize = 256;
/// The maximum size of one part of an audit entry. Escaping can make text six times as long, and
/// the logger truncates a line at 16 KiB.
const PART_BYTES_MAX: usize = 1024;
/// The period to which the limits on logged failures apply.
const WINDOW: Duration = Duration::from_secs(10);
const FAILURES_PER_TENANT_MAX: usize = 200;
/// After this many logged failures in one window, only the first failure of each tenant is logged.
const FAILURES_MAX: usize = 2_000;

/// The rate limit on logged failures. It is process-wide because the log is.
static FAILURES: LazyLock<Mutex<FailureLimit>> = LazyLock::new(Mutex::default);

/// Limits the log lines that clients without permissions can cause (guarantee `bounded-resources`).
#[derive(Default)]
struct FailureLimit {
    window_ends: Option<Instant>,
    tenants: HashMap<Tenant, Failures>,
    /// Hashes of the failures that are logged once per window.
    seen: HashSet<u64>,
    logged: usize,
}

#[derive(Default)]
struct Failures {
    logged: usize,
    suppressed: u64,
}

impl FailureLimit {
    fn admit(&mut self, tenant: &Tenant, identity: Option<impl Hash>, now: Instant) -> bool {
        if self.window_ends.is_none_or(|ends| now >= ends) {
            for (tenant, Failures { suppressed, .. }) in std::mem::take(self).tenants {
                if suppressed > 0 {
                    let tenant = truncate(tenant.as_str());
                    tracing::warn!(target: "audit", tenant, suppressed, "failures were not logged");
                }
            }
            self.window_ends = Some(now + WINDOW);
        }
        let identity = identity.map(|identity| self.seen.hasher().hash_one((tenant, identity)));
        if identity.is_some_and(|identity| self.seen.contains(&identity)) {
            return false;
        }
        let own = self.tenants.entry(tenant.clone()).or_default();
        if own.logged >= FAILURES_PER_TENANT_MAX || (own.logged > 0 && self.logged >= FAILURES_MAX)
        {
            if own.suppressed == 0 {
                let tenant = truncate(tenant.as_str());
                tracing::warn!(target: "audit", tenant, "too many failures; counting the rest");
            }
            own.suppressed += 1;
            return false;
        }
        own.logged += 1;
        self.logged += 1;
        self.seen.extend(identity);
        true
    }
}

/// Returns whether to log a failed or denied request. Failures with the same `identity` are logged
/// once in ten seconds. If a tenant exceeds its limit, a warning names the tenant, and a later one
/// gives the number of suppressed lines.
pub fn admit_audit_failure(tenant: &Tenant, identity: Option<impl Hash>) -> bool {
    let mut limit = FAILURES.lock().unwrap_or_else(PoisonError::into_inner);
    limit.admit(tenant, identity, Instant::now())
}

/// Splits a description into parts that each fit a log line, after a `, ` where possible. If there
/// are several, each comes with a label `ENTRY.PART`, because other lines can come between them.
pub fn audit_parts(mut text: &str) -> impl Iterator<Item = (Option<String>, &str)> {
    static ENTRIES: AtomicU64 = AtomicU64::new(1);
    let entry = (text.len() > PART_BYTES_MAX).then(|| ENTRIES.fetch_add(1, Relaxed));
    (1_u64..).map_while(move |number| {
        let mut end = prefix(text, PART_BYTES_MAX).len();
        if end < text.len() {
            end = text[..end].rfind(", ").map_or(end, |comma| comma + 2);
        }
        let (part, rest) = text.split_at(end);
        text = rest;
        (!part.is_empty()).then(|| (entry.map(|entry| format!("{entry}.{number}")), part))
    })
}

/// Logs the result of a login with the tracing target `audit`. Failures are rate-limited.
pub fn audit_login(
    listener: &str,
    address: IpAddr,
    mechanism: &str,
    result: Result<&Principal, &AuthError>,
) {
    let mechanism = truncate(mechanism);
    match result {
        Ok(principal) => {
            let principal = truncate(principal.as_str());
            tracing::info!(target: "audit", listener, %address, mechanism, principal, "login succeeded");
        }
        Err(error) => {
            if !admit_audit_failure(&Tenant::address(address), None::<()>) {
                return;
            }
            let user = error.user.as_deref().map(truncate);
            let reason = truncate(&error.reason);
            tracing::warn!(target: "audit", listener, %address, mechanism, user, reason, "login failed");
        }
    }
}

fn truncate(text: &str) -> &str {
    prefix(text, FIELD_BYTES_MAX)
}

fn prefix(text: &str, bytes_max: usize) -> &str {
    (0..=text.len().min(bytes_max))
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tenants_flood_of_failures_does_not_suppress_the_audit_lines_of_another() {
        let mut limit = FailureLimit::default();
        let now = Instant::now();
        let tenant = |number: usize| Tenant::named(&number.to_string());
        for flooder in 0..100 {
            let flood = (0..500).filter(|topic| limit.admit(&tenant(flooder), Some(topic), now));
            let expected = if flooder < 10 { 200 } else { 1 };
            assert_eq!(flood.count(), expected);
        }
        assert_eq!(limit.tenants[&tenant(0)].suppressed, 300);
        let repeats = [(); 2].map(|()| limit.admit(&tenant(0), Some(0), now + WINDOW));
        assert_eq!(repeats, [true, false]);
    }

    #[test]
    fn a_long_audit_entry_is_split_into_parts_and_never_truncated() {
        assert_eq!(Vec::from_iter(audit_parts("a, b")), [(None, "a, b")]);
        for padding in 0..PART_BYTES_MAX {
            let text = format!("delete {}, retention.ms=1, x=2", "é".repeat(padding));
            let parts = Vec::from_iter(audit_parts(&text).map(|(_, part)| part));
            assert_eq!(parts.concat(), text);
            assert!(parts.iter().all(|part| part.len() <= PART_BYTES_MAX));
            assert!(parts.iter().any(|part| part.contains("retention.ms=1")));
        }
    }
}
