//! The Kafka protocol server: accepts connections and translates requests into broker calls.
//!
//! The gateway decodes and validates requests, calls the broker and encodes responses. It holds no
//! partition state. Start at `connection.rs`, then the route table in `handlers.rs`.
//!
//! The administrative APIs are in `ottla-admin`, which implements [`Administration`]. Its handlers
//! see a request only through the public part of [`RequestContext`].
//!
//! # Invariants
//! * Responses are sent in request order, and a Produce request's batches are queued before the
//!   connection's next request is handled.
//! * The memory and other resources that a client can make the gateway hold are bounded, and
//!   charged to its tenant (guarantees `bounded-resources`, `tenant-fairness`): see `budgets.rs`.

mod abandoned;
mod audit;
mod budgets;
mod config;
mod connection;
mod context;
mod fetch_session;
mod forwarding;
mod gateway;
mod handlers;
mod limits;
pub mod listener_gaps;
mod login;
mod metrics;
mod offload;
mod outbox;
mod pattern;
mod peer;
pub mod quota;
mod refresh_hints;
mod rejection_log;
mod request_time;
mod revocations;
mod schema_source;
mod share_connection;
mod shared_port;
mod silent_leaders;
pub mod telemetry;
pub mod translate;

pub use config::GatewayConfig;
pub use context::{Administration, RequestContext, Route};
pub use gateway::{ControllerGateway, Gateway, GatewayListener};
pub use handlers::api_versions::supported_levels;
pub use metrics::{
    ApiSnapshot, GatewayMetrics, GatewaySnapshot, LATENCY_BUCKETS_SECONDS, LatencyBuckets,
    LoginCounts, Stage,
};
pub use pattern::matching;
pub use schema_source::{
    BatchScope, RecordCheck, RecordPart, RegistryUnavailable, SchemaSource, SchemaViolation,
};
