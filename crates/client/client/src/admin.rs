//! The admin client, for topics, configs, groups, partitions and the cluster.
//!
//! Each call is routed to any broker (which forwards to the controller), to partition leaders, to a
//! group coordinator, or to a specific broker. An API that the broker does not support fails with
//! [`RequestError::UnsupportedVersion`].

mod acls;
mod blocking_transactions;
mod clients;
mod cluster;
mod configs;
mod copying;
mod describe_groups;
mod diagnoses;
mod events;
mod features;
mod groups;
mod health;
mod log;
mod partitions;
mod quotas;
mod replica_log;
mod replicas;
mod reset;
mod route;
mod service;
mod share_offsets;
mod streams_groups;
mod topics;
mod transactions;
mod users;

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use ottla_types::BrokerId;
use ottla_wire::{ErrorCode, StrBytes};

pub use blocking_transactions::BlockingTransaction;
pub use clients::{ConnectedClients, explain_risk};
pub use cluster::{
    ClusterDescription, LogDir, LogDirReplica, QuorumDescription, QuorumReplica, VoterEndpoint,
};
pub use configs::{AlterConfig, ConfigChange, ConfigEntry, ConfigResource, ConfigSynonym};
pub use copying::{FetchLimits, FetchedLog, LogPosition};
pub use events::{EventFilter, EventHistory, limit_events, summarize_events};
pub use features::{
    ApiRange, BrokerVersions, FeatureRange, FeatureUpdate, FinalizedFeature, UpgradeType,
};
pub use groups::{GroupDescription, GroupListing, GroupMember, GroupResults, MemberToRemove};
pub use log::FetchedBatches;
pub use partitions::{ElectionType, ProducerState, Reassignment};
pub use quotas::QuotaEntity;
pub use replica_log::ReplicaLog;
pub use replicas::PartitionDescription;
pub use reset::{PlannedReset, ResetTarget};
pub use service::BalancerScope;
pub use share_offsets::ShareOffset;
pub use topics::NewTopic;
pub use transactions::{TransactionDescription, TransactionListing};

use crate::{cluster::Cluster, config::ClientConfig, error::RequestError, producer::ConfigError};

/// An admin client; cheap to clone. Its connections close when the last clone is dropped.
#[derive(Clone)]
pub struct Admin {
    cluster: Cluster,
    timeout: Duration,
    /// If set, requests go only to this broker, without retries. Health checks use this, on the
    /// connection for slow requests so that they do not delay other admin calls.
    pinned: Option<BrokerId>,
    _shutdown: Arc<ShutdownGuard>,
}

/// Stops the client's background tasks on drop. They hold their own handles and would otherwise
/// keep running.
struct ShutdownGuard(Cluster);

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// An error that a broker returned for a request or one of its items.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}{}", .message.as_deref().map(|m| format!(": {m}")).unwrap_or_default())]
pub struct BrokerError {
    /// The Kafka error code. Match on this rather than on the message.
    pub code: ErrorCode,
    /// The broker's error message.
    pub message: Option<String>,
}

/// The failure of an entire admin request.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AdminError {
    /// A broker returned an error code.
    #[error(transparent)]
    Rejected(#[from] BrokerError),
    /// No usable response was received: see [`RequestError::may_have_happened`].
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The call timed out. Holds the last retriable error, if any.
    #[error("timed out{}", .0.as_deref().map(|e| format!(", last: {e}")).unwrap_or_default())]
    TimedOut(Option<String>),
}

impl Admin {
    /// Creates an admin client. It connects on first use.
    ///
    /// # Errors
    /// The list of bootstrap servers is empty.
    pub fn new(config: ClientConfig) -> Result<Admin, ConfigError> {
        if config.bootstrap.is_empty() {
            return Err(ConfigError("no bootstrap brokers"));
        }
        let cluster = Cluster::new(config);
        Ok(Admin {
            _shutdown: Arc::new(ShutdownGuard(cluster.clone())),
            cluster,
            timeout: Duration::from_secs(60),
            pinned: None,
        })
    }

    /// Sets the timeout for each call, including retries. The default is 60 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Admin {
        self.timeout = timeout;
        self
    }

    /// Waits up to `timeout` for cluster metadata from any bootstrap server.
    ///
    /// # Errors
    /// No broker returned a usable response in time.
    pub async fn connect(&self, timeout: Duration) -> Result<(), AdminError> {
        let deadline = Instant::now() + timeout.min(self.timeout);
        self.brokers(deadline).await.map(|_| ())
    }

    /// Returns the live brokers from the cached metadata, with the advertised controller first.
    ///
    /// # Errors
    /// No broker responded.
    pub async fn broker_ids(&self) -> Result<Vec<BrokerId>, AdminError> {
        self.brokers(self.deadline()).await
    }

    /// Closes all connections.
    pub async fn close(&self) {
        self.cluster.close().await;
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    /// Returns the call timeout for a request's `timeout_ms` field.
    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX)
    }
}

/// Converts an item's error code and message to a `Result`.
fn check_item(number: i16, message: Option<&StrBytes>) -> Result<(), BrokerError> {
    match crate::error::code(number) {
        ErrorCode::None => Ok(()),
        code => Err(BrokerError {
            code,
            message: message
                .filter(|message| !message.is_empty())
                .map(ToString::to_string),
        }),
    }
}
