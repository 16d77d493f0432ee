//! The inputs, outputs and errors of the transaction coordinator.

use ottla_ledger::Tenant;
use ottla_types::{
    BrokerId, LeaderEpoch, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, TxnState,
    WallClockMs,
};

use crate::effect::CoordinatorError;

use super::metadata::{Producer, TxnMetadata};

/// The limits that the transaction coordinator enforces; the defaults are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnRules {
    /// `transaction.max.timeout.ms`.
    pub timeout_ms_max: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`, at least 1.
    pub abort_interval_ms: u64,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: u64,
    /// Maximum size of a batch in `__transaction_state` (`message.max.bytes`).
    pub batch_bytes_max: usize,
}

impl Default for TxnRules {
    fn default() -> TxnRules {
        TxnRules {
            timeout_ms_max: 900_000,
            abort_interval_ms: 10_000,
            id_expiration_ms: 604_800_000,
            batch_bytes_max: 1_048_588,
        }
    }
}

/// Fences earlier producers of a transactional id and aborts their open transaction (guarantee
/// `transaction-fencing`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitProducer {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// The id and epoch of a running producer that requests an epoch bump (KIP-360).
    pub current: Option<Producer>,
}

/// Adds partitions to a producer's transaction, starting one if none is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddPartitions {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    pub producer: Producer,
    pub partitions: Vec<PartitionId>,
    /// Whether to only check that the partitions were added earlier (KIP-890 part 1).
    pub verify_only: bool,
}

/// A request to commit or abort a producer's current transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndTxn {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    pub producer: Producer,
    pub commit: bool,
    /// Whether the client uses transaction version 2, in which every transaction has its own epoch.
    pub bump_epoch: bool,
}

/// The placeholder tenant of a transactional id that a mirror has imported. The next producer to
/// initialize the id gets a new producer id, because two source clusters may have issued the same
/// id.
pub(super) const IMPORTED: &str = "mirror";

/// Imports a transactional id from the source of a mirror, unless it has been used on this cluster
/// since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportProducer {
    pub transactional_id: String,
    pub producer: Producer,
    pub timeout_ms: i32,
    pub updated_at: WallClockMs,
}

impl ImportProducer {
    /// Creates the request from the id's state on the source. The producer may continue only if
    /// that state `is_final` and has no ongoing transaction. Otherwise its epoch is set to the
    /// highest, which fences it.
    pub fn new(transactional_id: String, source: &TxnMetadata, is_final: bool) -> ImportProducer {
        let owner = source.owner();
        let may_go_on = is_final && source.state != TxnState::Ongoing;
        let exhausted = ProducerEpoch::saturating(i16::MAX - 1);
        ImportProducer {
            transactional_id,
            producer: Producer {
                id: owner.id,
                epoch: if may_go_on { owner.epoch } else { exhausted },
            },
            timeout_ms: source.timeout_ms,
            updated_at: source.updated_at,
        }
    }

    pub(super) fn state(&self) -> TxnMetadata {
        TxnMetadata {
            producer: self.producer,
            previous: None,
            next_producer_id: None,
            timeout_ms: self.timeout_ms,
            state: TxnState::Empty,
            partitions: Default::default(),
            started_at: None,
            updated_at: self.updated_at,
            client_version: 0,
            tenant: Some(Tenant::named(IMPORTED)),
        }
    }
}

/// A request to the transaction coordinator about one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnRequest {
    /// Responds with [`TxnReply::Producer`].
    Init(InitProducer),
    /// Responds with [`TxnReply::Missing`].
    Add(AddPartitions),
    /// Responds with [`TxnReply::Producer`].
    End(EndTxn),
    /// Responds with [`TxnReply::Producer`]: the transactional id's producer after the import.
    Import(ImportProducer),
    /// Responds with the [`TxnReply::Metadata`] of this transactional id.
    Describe(String),
}

impl TxnRequest {
    pub(super) fn transactional_id(&self) -> &str {
        match self {
            TxnRequest::Init(request) => &request.transactional_id,
            TxnRequest::Add(request) => &request.transactional_id,
            TxnRequest::End(request) => &request.transactional_id,
            TxnRequest::Import(request) => &request.transactional_id,
            TxnRequest::Describe(transactional_id) => transactional_id,
        }
    }
}

/// The response to a [`TxnRequest`] that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnReply {
    /// The id and epoch for the producer's next transaction.
    Producer(Producer),
    /// The requested partitions that are not in the transaction. Empty unless `verify_only` is set.
    Missing(Vec<PartitionId>),
    Metadata(TxnMetadata),
}

/// An error of any transaction API. Only a request that fails with `Coordinator` may still take
/// effect, and an InitProducerId that fails with `Concurrent` may have started an abort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnError {
    /// The coordinator is unavailable, or could not persist the change.
    #[error(transparent)]
    Coordinator(#[from] CoordinatorError),
    /// The previous transaction's markers were not written within the time that the request waited.
    #[error("the previous transaction is still completing")]
    Concurrent,
    /// A partition is not in the coordinator's metadata, which may lag behind the client's.
    #[error("the transaction coordinator does not know the partition")]
    UnknownPartition,
    #[error("the transactional id is empty or too long")]
    InvalidTransactionalId,
    /// The timeout is not positive or exceeds `transaction.max.timeout.ms`.
    #[error("the transaction timeout is out of bounds")]
    InvalidTimeout,
    /// The transactional id is unknown or belongs to another producer id.
    #[error("the producer id is not assigned to the transactional id")]
    InvalidProducerIdMapping,
    #[error("the producer is fenced")]
    ProducerFenced,
    /// No transaction is open, or it already ended with the opposite outcome.
    #[error("the transaction's state does not allow the request")]
    InvalidState,
    /// The producer wrote to a partition that it had not added to its transaction.
    #[error("the partition was not added to the transaction")]
    Abortable,
    /// The tenant that owns the transactional id has used its share of the coordinator's memory.
    /// Nothing was added.
    #[error("the client has used its share of the transaction coordinator's memory")]
    OverLimit,
    #[error("no such transactional id")]
    NotFound,
}

impl TxnError {
    pub fn is_retriable(self) -> bool {
        matches!(
            self,
            TxnError::Coordinator(_) | TxnError::Concurrent | TxnError::UnknownPartition
        ) && self != CoordinatorError::RecordTooLarge.into()
    }
}

/// A commit or abort marker that the coordinator sends to the leader of one partition of a
/// transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub partition: PartitionId,
    /// The partition's leader epoch. A leader in any other epoch rejects the marker.
    pub leader_epoch: LeaderEpoch,
    pub producer: Producer,
    pub commit: bool,
    /// The leader epoch of the coordinator's partition of `__transaction_state` (guarantee
    /// `transaction-fencing`).
    pub coordinator_epoch: LeaderEpoch,
    /// The transaction's number, which increases within a coordinator epoch. The leader uses it to
    /// discard a delayed duplicate, which could otherwise end the producer's next transaction.
    pub sequence: u64,
}

/// The outcome of one attempt to write a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerResult {
    /// The transaction has ended on the partition.
    Written,
    /// The marker may or may not have been appended, and must be sent again.
    Retry,
}

/// A request from the transaction coordinator to another component. The runtime reports each result
/// as a [`TxnCompletion`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOutbound {
    /// Have the given partition leader append these transaction markers with acks=all.
    Markers(BrokerId, Vec<Marker>),
    /// Store these markers of soft-deleted partitions in the metadata, so that an undelete can
    /// append them (guarantee `complete-undelete`).
    MissedMarkers(Vec<Marker>),
    ProducerId,
}

/// The result of work that the transaction coordinator has asked its runtime to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnCompletion {
    Markers(Vec<(Marker, MarkerResult)>),
    /// The allocated producer id, or `None` if the controller was unavailable.
    ProducerId(Option<ProducerId>),
}

/// Where a partition's transaction markers must be sent, according to the current metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub partition: PartitionId,
    /// The partition's leader, or `None` while it is offline.
    pub leader: Option<BrokerId>,
    pub leader_epoch: LeaderEpoch,
}

/// The cluster metadata that the transaction coordinator reads.
pub trait Cluster {
    fn topic_name(&self, partition: PartitionId) -> Option<&str>;
    fn route(&self, topic: &str, partition: PartitionIndex) -> Option<Route>;
    /// Returns the route to a soft-deleted partition of this name, unless the metadata already
    /// stores a marker of this producer for it.
    fn missed_route(
        &self,
        _topic: &str,
        _partition: PartitionIndex,
        _producer: ProducerId,
    ) -> Option<Route> {
        None
    }

    /// Returns whether the producer id was issued by the cluster from which this cluster was
    /// restored or cloned. The original may have acknowledged records and issued epochs that the restore
    /// lacks (guarantee `consistent-restore`).
    fn predates_restore(&self, _producer: ProducerId) -> bool {
        false
    }
}
