//! Counters of raft calls and commits, for metrics.

use std::time::Duration;

/// A controller's raft activity since it started. Snapshot transfers count only as responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftTraffic {
    /// Calls sent to other controllers.
    pub requests: u64,
    /// Payload bytes of the calls sent to other controllers.
    pub request_bytes: u64,
    /// Responses received from other controllers.
    pub responses: u64,
    /// Payload bytes of the responses received from other controllers.
    pub response_bytes: u64,
    /// Log entries received as a follower.
    pub entries_received: u64,
    /// Log entries proposed and committed as the leader.
    pub commits: u64,
    /// The total time from proposing to applying those entries.
    pub commit_time: Duration,
}
