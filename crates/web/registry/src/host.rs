//! What the registry needs from the node that runs it.

use futures::future::BoxFuture;

use ottla_access::{Operation, Resource};
use ottla_client::TopicId;
use ottla_ledger::Tenant;

/// A node's view of the cluster metadata.
pub trait Host: Send + Sync {
    /// Returns a topic's id. Returns `None` only after the controller has confirmed that the topic
    /// did not exist when the call began.
    fn topic<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<TopicId>, MetadataUnavailable>>;
    /// Returns whether a topic can hold the registry: it has one partition, and retention deletes
    /// none of its records.
    fn is_suitable(&self, name: &str) -> bool;
    /// Returns the replication factor for a new registry topic: `Some(None)` for the cluster's
    /// default, and `None` while the brokers of a new cluster are still registering.
    fn replication_factor(&self) -> Option<Option<i16>>;
    fn cluster_id(&self) -> Option<String>;

    /// Returns a number that identifies the restore from which this cluster was created, or `None`
    /// if it was not restored.
    fn restore_id(&self) -> Option<i64>;
}

/// The node cannot confirm that its metadata is current.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct MetadataUnavailable {
    /// The host's description of the cause.
    pub reason: String,
}

/// The authenticated client of a request. Each request must carry it as an `Arc<dyn Caller>`
/// extension.
pub trait Caller: Send + Sync {
    /// Returns the tenant whose limits the request, and the data that it stores, count against.
    fn tenant(&self) -> &Tenant;
    /// Checks a permission without logging, to filter a listing.
    fn permits(&self, operation: Operation, resource: Resource<'_>) -> bool;
    /// Checks a permission, and writes a denial to the audit log.
    fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool;
    /// Writes an attempted change to the audit log.
    fn audit(&self, change: &str);
}
