//! Configuration passed to the gateway at startup.

use std::{sync::Arc, time::Duration};

use ottla_config::ServerConfig;
use ottla_monitor::ActivityLog;
use ottla_tasks::Supervisor;

use crate::schema_source::SchemaSource;

/// The gateway's settings: the node configuration plus internal limits that have no config key.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// The node's static configuration, including network limits and topic defaults.
    pub server: Arc<ServerConfig>,
    /// Maximum in-flight request bytes per connection. A single request may exceed it.
    pub connection_bytes_max: usize,
    /// A connection stops reading requests while this many response bytes are unsent.
    pub unsent_bytes_max: usize,
    /// Timeout for a partially received request or an unread response to make progress, unless
    /// `connections.max.idle.ms` is longer (guarantee `bounded-resources`).
    pub stall_limit: Duration,
    /// Time allowed for in-flight requests to finish after a client disconnect or at shutdown.
    pub drain_limit: Duration,
    /// How long a connection may occupy a network thread. A request or a write is never interrupted.
    pub time_slice: Duration,
    /// Minimum time that a request waits for the controller, even if its own timeout is shorter.
    pub controller_wait_min: Duration,
    /// The source of schemas for topics with schema validation. If `None`, such topics reject all
    /// batches.
    pub schemas: Option<Arc<dyn SchemaSource>>,
    /// Where the requests and errors of clients are recorded.
    pub activity: Arc<ActivityLog>,
    pub supervisor: Supervisor,
}

impl GatewayConfig {
    /// Creates gateway settings from the node configuration, with default internal limits.
    pub fn new(server: Arc<ServerConfig>) -> GatewayConfig {
        GatewayConfig {
            server,
            connection_bytes_max: 32 << 20,
            unsent_bytes_max: 1 << 20,
            stall_limit: Duration::from_secs(60),
            drain_limit: Duration::from_secs(2),
            time_slice: Duration::from_micros(250),
            controller_wait_min: Duration::from_secs(1),
            schemas: None,
            activity: Arc::default(),
            supervisor: Supervisor::default(),
        }
    }
}
