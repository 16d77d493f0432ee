//! Incremental fetch sessions (KIP-227), which cache a client's partition list between requests.
//!
//! Callers pass in the time and new session ids. A second request with the same session epoch gets
//! INVALID_FETCH_SESSION_EPOCH.
//!
//! # Invariants
//! * A session uses either topic ids or topic names, never both.
//! * The expected epoch increases by one per request and wraps from `i32::MAX` to 1.
//! * The cache is limited in sessions and in bytes. A new session may evict a session that has been
//!   idle for two minutes, a session of a tenant that holds more of the cache, or a smaller session
//!   of its own tenant (guarantee `tenant-fairness`).
//! * At most one fetch waits on a session, so the memory charged for the session includes that
//!   fetch.

mod cache;
mod session;
mod table;

pub(crate) use cache::{FetchContext, FetchSessions, SessionRequest};
pub(crate) use session::{FetchParams, PartitionKey, PartitionStatus};

/// A fetch session error, returned as the top-level error of a response without partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionError {
    /// The fetch session was evicted or never existed on this broker.
    NotFound,
    InvalidEpoch,
    /// The request uses topic names but the session uses topic ids, or the reverse.
    TopicIds,
}
