//! Configuration shared by all clients.

use std::{os::unix::net::UnixStream, time::Duration};

use tokio::sync::mpsc;

use ottla_security::ClientSecurity;
use ottla_wire::forwarding::Identity;

/// Connection, timeout and retry settings for the producer, consumer and admin client.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// `bootstrap.servers`: `host:port` addresses used to discover the cluster.
    pub bootstrap: Vec<String>,
    /// `client.id`, which identifies this client in broker logs.
    pub client_id: String,
    /// TLS and SASL settings: see [`ClientSecurity::from_properties`]. The default is plaintext.
    pub security: ClientSecurity,
    /// Maximum wait for a response. On expiry the connection is closed and the request may be
    /// retried.
    pub request_timeout: Duration,
    /// Maximum time to connect, including the login and API version negotiation.
    pub connect_timeout: Duration,
    /// Delay before the first retry. It doubles up to `retry_backoff_max`.
    pub retry_backoff: Duration,
    /// Maximum delay between retries.
    pub retry_backoff_max: Duration,
    /// Interval of the periodic metadata refresh. A producer also stops tracking topics that have
    /// been idle for this long.
    pub metadata_max_age: Duration,
    /// Time to wait for a metadata response before also querying another broker.
    pub metadata_hedge_after: Duration,
    /// Time to wait for a leader's response before refreshing the metadata. This detects a leader
    /// that was replaced without its connection closing.
    pub stall_probe_after: Duration,
    /// Largest response that is accepted.
    pub response_bytes_max: usize,
    /// For clients inside an Ottla node: the identity that each connection declares. Connecting
    /// fails unless the broker acknowledges it.
    pub acting_as: Option<Identity>,
    /// For clients inside an Ottla node: the broker in the same process.
    pub local_broker: Option<LocalBroker>,
}

/// A broker in the client's own process, which the client reaches through a Unix socket pair
/// without TLS or a login.
#[derive(Clone, Debug)]
pub struct LocalBroker {
    /// The `host:port` that the broker advertises.
    pub address: String,
    /// Receives the broker's end of each connection, in non-blocking mode.
    pub sockets: mpsc::Sender<UnixStream>,
}

impl ClientConfig {
    /// Creates the default configuration for the given bootstrap servers.
    pub fn new(bootstrap: impl IntoIterator<Item = impl Into<String>>) -> ClientConfig {
        ClientConfig {
            bootstrap: bootstrap.into_iter().map(Into::into).collect(),
            client_id: "ottla-client".to_owned(),
            security: ClientSecurity::default(),
            request_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(5),
            retry_backoff: Duration::from_millis(20),
            retry_backoff_max: Duration::from_millis(100),
            metadata_max_age: Duration::from_secs(300),
            metadata_hedge_after: Duration::from_millis(250),
            stall_probe_after: Duration::from_millis(500),
            response_bytes_max: 128 << 20,
            acting_as: None,
            local_broker: None,
        }
    }

    /// Creates the default configuration for a comma-separated list of bootstrap servers.
    pub fn from_list(bootstrap: &str) -> ClientConfig {
        let entries = bootstrap.split(',').map(str::trim);
        ClientConfig::new(entries.filter(|entry| !entry.is_empty()))
    }
}
