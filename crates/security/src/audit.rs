//! Audit log lines for logins.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{LazyLock, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::{error::AuthError, principal::Principal};

/// Maximum length of a client-supplied string in the log.
const FIELD_BYTES_MAX: usize = 256;
/// The period to which the limits on logged failures apply.
const WINDOW: Duration = Duration::from_secs(10);
/// Failures logged per address and window, so that one host cannot hide another's.
const FAILURES_PER_ADDRESS_MAX: usize = 200;
const FAILURES_MAX: usize = 2_000;

/// Process-wide, like the log that it protects.
static FAILURES: LazyLock<Mutex<FailureLimit>> = LazyLock::new(Mutex::default);

/// Limits the log lines that clients without credentials can cause.
#[derive(Default)]
struct FailureLimit {
    window_ends: Option<Instant>,
    per_address: HashMap<IpAddr, usize>,
    logged: usize,
    suppressed: u64,
}

impl FailureLimit {
    /// Returns the number of failures suppressed since the last line, or `None` to suppress this one.
    fn admit(&mut self, address: IpAddr, now: Instant) -> Option<u64> {
        if self.window_ends.is_none_or(|ends| now >= ends) {
            self.window_ends = Some(now + WINDOW);
            self.per_address.clear();
            self.logged = 0;
        }
        if self.logged < FAILURES_MAX {
            let count = self.per_address.entry(address).or_default();
            if *count < FAILURES_PER_ADDRESS_MAX {
                *count += 1;
                self.logged += 1;
                return Some(std::mem::take(&mut self.suppressed));
            }
        }
        self.suppressed += 1;
        None
    }
}

/// Applies the rate limit on logged failures. Returns `None` if this failure must not be logged,
/// or else the number of failures that were suppressed before it.
pub fn admit_audit_failure(address: IpAddr) -> Option<u64> {
    FAILURES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .admit(address, Instant::now())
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
            let Some(suppressed) = admit_audit_failure(address) else {
                return;
            };
            let (user, reason) = (error.user.as_deref().map(truncate), truncate(&error.reason));
            tracing::warn!(target: "audit", listener, %address, mechanism, user, reason, suppressed, "login failed");
        }
    }
}

fn truncate(text: &str) -> &str {
    (0..=text.len().min(FIELD_BYTES_MAX))
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_flood_is_counted_and_does_not_hide_other_addresses() {
        let (mut limit, now) = (FailureLimit::default(), Instant::now());
        let address = |host: u32| IpAddr::from(host.to_be_bytes());
        let flood = (0..FAILURES_PER_ADDRESS_MAX + 5).filter_map(|_| limit.admit(address(0), now));
        assert_eq!(flood.count(), FAILURES_PER_ADDRESS_MAX);
        assert_eq!(limit.admit(address(1), now), Some(5));

        let flood = (0..5_000).filter_map(|host| limit.admit(address(host), now + WINDOW));
        assert_eq!(flood.count(), FAILURES_MAX);
        assert_eq!(limit.per_address.len(), FAILURES_MAX);
    }
}
