//! Logs why a request closed its connection, since the client only sees a disconnect.
//!
//! Clients retry such requests in a loop. Each combination of address, API and version gets one
//! warning per window, so that one client does not hide the others, and the total is bounded too.

use std::{fmt::Display, net::IpAddr, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_wire::{Api, HeaderSummary, Versions};

use crate::peer::Peer;

const WINDOW: Duration = Duration::from_secs(30);
const WARNINGS_PER_WINDOW: usize = 16;

/// The rate-limiting key of a warning: the client address and, if readable, the API key and
/// version.
type Source = (IpAddr, Option<(i16, i16)>);

#[derive(Default)]
pub(crate) struct RejectionLog(Mutex<RateLimit>);

impl RejectionLog {
    pub(crate) fn log(
        &self,
        peer: &Peer,
        header: Option<&HeaderSummary>,
        supported: Option<Versions>,
        error: &dyn Display,
    ) {
        let request = header.map(|header| (header.api_key, header.version));
        let Some(suppressed) = self.0.lock().admit((peer.address, request), Instant::now()) else {
            tracing::debug!(?header, %error, "request rejected");
            return;
        };
        let key = header.map(|header| header.api_key);
        let name = |key| Api::from_key(key).map_or(format!("{key}"), |api| format!("{api:?}"));
        // Strings are logged quoted and escaped, so a client cannot forge log lines.
        tracing::warn!(
            api = key.map(name),
            version = header.map(|header| header.version),
            supported = supported.map(|range| format!("{}-{}", range.min, range.max)),
            client_id = header.and_then(|header| header.client_id.as_deref()),
            address = %peer.address,
            listener = peer.listener,
            error = error.to_string(),
            suppressed,
            "closing connection after an unsupported or malformed request"
        );
    }
}

#[derive(Default)]
struct RateLimit {
    recent: Vec<(Source, Instant)>,
    suppressed: u64,
}

impl RateLimit {
    /// Decides whether to log a warning. Returns how many warnings were suppressed since the last
    /// logged warning, or `None` if this warning must be suppressed too.
    fn admit(&mut self, source: Source, now: Instant) -> Option<u64> {
        self.recent.retain(|(_, at)| now < *at + WINDOW);
        let repeated = self.recent.iter().any(|(known, _)| *known == source);
        if repeated || self.recent.len() >= WARNINGS_PER_WINDOW {
            self.suppressed += 1;
            return None;
        }
        self.recent.push((source, now));
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_limited_per_source_and_in_total() {
        let mut limit = RateLimit::default();
        let now = Instant::now();
        let source = |version| (IpAddr::from([10, 0, 0, 1]), Some((0, version)));
        assert_eq!(limit.admit(source(0), now), Some(0));
        assert_eq!(limit.admit(source(0), now), None);
        assert_eq!(limit.admit(source(1), now), Some(1));
        let logged = (2..100).filter_map(|version| limit.admit(source(version), now));
        assert_eq!(logged.count(), WARNINGS_PER_WINDOW - 2);
        assert_eq!(limit.admit(source(0), now + WINDOW), Some(84));
    }
}
