//! Counters of TLS and SASL logins on the client listeners.

use parking_lot::Mutex;

/// The numbers of logins and re-authentications since the gateway started, by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginCounts {
    pub succeeded: u64,
    /// Connections that failed the TLS handshake or the SASL login.
    pub failed: u64,
    /// Successful re-authentications (KIP-368).
    pub renewed: u64,
    /// Failed re-authentications.
    pub renewals_failed: u64,
    /// Connections closed because their session had expired.
    pub expired: u64,
}

#[derive(Debug, Default)]
pub(crate) struct LoginMetrics(Mutex<LoginCounts>);

impl LoginMetrics {
    pub(crate) fn record(&self, succeeded: bool, is_renewal: bool) {
        let mut counts = self.0.lock();
        match (succeeded, is_renewal) {
            (true, false) => counts.succeeded += 1,
            (false, false) => counts.failed += 1,
            (true, true) => counts.renewed += 1,
            (false, true) => counts.renewals_failed += 1,
        }
    }

    pub(crate) fn record_expiry(&self) {
        self.0.lock().expired += 1;
    }

    pub(super) fn snapshot(&self) -> LoginCounts {
        *self.0.lock()
    }
}
