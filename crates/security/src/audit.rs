//! Audit log lines for logins.

use std::net::IpAddr;

use crate::{error::AuthError, principal::Principal};

/// Maximum length of a client-supplied string in the log.
const FIELD_BYTES_MAX: usize = 256;

/// Logs the result of a login with the tracing target `audit`.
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
            let (user, reason) = (error.user.as_deref().map(truncate), truncate(&error.reason));
            tracing::warn!(target: "audit", listener, %address, mechanism, user, reason, "login failed");
        }
    }
}

fn truncate(text: &str) -> &str {
    (0..=text.len().min(FIELD_BYTES_MAX))
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
}
