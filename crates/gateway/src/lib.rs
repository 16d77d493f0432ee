//! The Kafka protocol server: accepts connections and translates requests into broker calls.
//!
//! The gateway decodes and validates requests, calls the broker and encodes responses. It holds no
//! partition state. Start at `connection.rs`, then the route table in `handlers.rs`.
//!
//! # Invariants
//! * Responses are sent in request order, and a Produce request's batches are queued before the
//!   connection's next request is handled.
//! * What a client can make the gateway hold is bounded, and charged to its tenant (X-7, X-12,
//!   see `budgets.rs`.
//! * Only `error_code.rs` maps domain errors to Kafka error codes.

mod access;
mod audit;
mod auto_create;
mod budgets;
mod config;
mod config_layers;
mod connection;
mod context;
mod endpoints;
mod error_code;
mod fetch_session;
mod forwarding;
mod gateway;
mod handlers;
mod initial_users;
mod leader_hint;
mod limits;
mod loggers;
mod login;
mod lookup;
mod metrics;
mod offload;
mod outbox;
mod pattern;
mod peer;
mod quotas;
mod rejection_log;
mod revocations;
mod schema_source;
mod share_config;
mod share_connection;
mod shared_port;
mod topic_names;
mod topic_rules;

pub use config::GatewayConfig;
pub use gateway::{Gateway, GatewayListener};
pub use loggers::{FixedLoggers, InvalidLogLevel, LogLevel, Loggers, ROOT_LOGGER};
pub use metrics::{
    ApiSnapshot, GatewayMetrics, GatewaySnapshot, LATENCY_BUCKETS_SECONDS, LatencyBuckets,
    LoginCounts, QuotaClient, QuotaUsage, Stage, ThrottleSnapshot,
};
pub use schema_source::{BatchScope, RecordCheck, RecordPart, SchemaSource};
