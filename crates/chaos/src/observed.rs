//! What the brokers saw of each client, as the reports show it.

use serde::Serialize;

use crate::clock::RunMs;

/// The traffic of all clients of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Observed {
    pub clients: Vec<Client>,
    /// Why there can be no verdict, such as "no client produced or fetched during a fault".
    pub gaps: Vec<String>,
}

/// The connections of one process that share a `client.id`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Client {
    /// Unique within the run.
    pub name: String,
    /// Name and version of the client library, if it reported them (KIP-511).
    pub software: Option<String>,
    /// What it did, such as "producer, acks=1, not idempotent" or "consumer in group billing".
    pub roles: Vec<String>,
    pub records_acknowledged: u64,
    pub records_delivered: u64,
    pub findings: Vec<Finding>,
    /// What cannot be known about this client from the requests, and why.
    pub unknowns: Vec<String>,
    /// The longest stall for each of the faults that were passed to the diagnosis, in their order.
    /// `None` if the client had nothing to wait for.
    pub stalls_ms: Vec<Option<u64>>,
    /// The slowest write that completed in each second, with its retries: (time, latency in ms).
    pub latencies: Vec<(RunMs, u64)>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// A stable name for scripts, such as `lost`, `duplicated` or `reordered`.
    pub kind: &'static str,
    /// Whether the run fails. Otherwise Kafka's guarantees allow it, as with redelivery.
    pub is_failure: bool,
    pub count: u64,
    /// What happened and why, with the count and one example (partition, offset).
    pub description: String,
    /// The settings that prevent it, spelled as this client's library does.
    pub fix: String,
    /// When it first happened.
    pub at_ms: RunMs,
}

/// From the start of a fault until the cluster had recovered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub start_ms: RunMs,
    pub end_ms: RunMs,
}
