//! What the broker needs to serve the records below a local log's start
//! (docs/internals/copies.md#remote-logs). `ottla-remote` implements it with the bucket.

use std::{fmt::Debug, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;

use ottla_ledger::Tenant;
use ottla_metadata::RemoteLog;
use ottla_replication::lineage::EpochStart;
use ottla_types::{Offset, PartitionId};

use super::{FetchedPartition, FoundOffset, Isolation, ListOffsetsError, OffsetQuery};

/// One version of a partition's remote log, with the tenant that its downloads are charged to.
#[derive(Clone, Debug)]
pub struct RemoteSource {
    pub id: PartitionId,
    pub log: RemoteLog,
    pub tenant: Tenant,
}

/// Reads remote logs. Dropping a future does not end its download, so a retry finds it cached. An
/// implementation logs its own errors.
pub trait RemoteReader: Send + Sync {
    /// Returns the chunk with the first batch at or after `offset`, or `None` if it cannot be read.
    fn read(
        &self,
        source: RemoteSource,
        offset: Offset,
    ) -> BoxFuture<'static, Option<Arc<dyn RemoteBatches>>>;

    /// Returns the largest timestamp in the first batch at or after `offset`.
    fn timestamp_at(&self, source: RemoteSource, offset: Offset) -> BoxFuture<'_, Option<i64>>;

    /// Returns the record that takes precedence over [`TimeSearch::local`], if there is one.
    fn find_by_time<'a>(
        &'a self,
        source: RemoteSource,
        search: TimeSearch<'a>,
    ) -> BoxFuture<'a, Found>;

    /// Returns the leader epoch history, which is empty if the remote log is lost, or `None` if it
    /// cannot be read now.
    fn epochs(&self, source: RemoteSource) -> BoxFuture<'_, Option<Vec<EpochStart>>>;
}

/// Consecutive batches of a remote log.
pub trait RemoteBatches: Debug + Send + Sync {
    fn size_bytes(&self) -> usize;

    /// Returns the batches that end within `offsets`.
    fn within(&self, offsets: Range<Offset>) -> Bytes;

    /// Puts the batches that overlap `offsets` and fit `limit` bytes into `response`, without copying.
    fn fill(
        &self,
        response: &mut FetchedPartition,
        offsets: Range<Offset>,
        limit: usize,
        at_least_one: bool,
        isolation: Isolation,
    );
}

/// The result of a search by time.
pub type Found = Result<Option<FoundOffset>, ListOffsetsError>;

/// A part of a search that decodes batches, and so must not run on an async thread.
pub type Decoding = Box<dyn FnOnce() -> Option<FoundOffset> + Send>;

/// A search by time among the records below the local log.
pub struct TimeSearch<'a> {
    /// [`OffsetQuery::Timestamp`] or [`OffsetQuery::MaxTimestamp`].
    pub query: OffsetQuery,
    /// The result of the same search in the local log.
    pub local: Option<FoundOffset>,
    pub local_start: Offset,
    /// Runs a job within the client's share of the broker's lookups.
    pub decode: &'a (dyn Fn(Decoding) -> BoxFuture<'a, Found> + Sync),
}
