//! What share partitions need from their surroundings: configs, tasks and calls to other brokers.

use std::{error::Error, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

use ottla_broker::{Acks, AppendCondition, BrokerHandle, Isolation, ProduceEntry};
use ottla_budget::Budget;
use ottla_coordinator::share::{ShareRules, SyncResult, SyncShareState};
use ottla_metadata::{CreateTopic, Image};
use ottla_records::BatchHeader;
use ottla_types::{BrokerId, Offset, PartitionId};

use super::metrics::ShareCounters;
use crate::config::TopicSpec;

/// The timeout of a call to another broker, and of a request's wait for the group coordinator.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The values of `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug)]
pub enum OffsetReset {
    /// The log start offset.
    Earliest,
    /// The end of the readable range at the group's first fetch.
    Latest,
    /// The first record that is at most this many milliseconds old (KIP-1106).
    ByDuration(i64),
}

/// The settings of a share group that the leaders of its partitions apply.
pub struct ShareConfig {
    pub rules: ShareRules,
    /// `share.isolation.level`.
    pub isolation: Isolation,
    /// `share.auto.offset.reset`.
    pub offset_reset: OffsetReset,
    pub dead_letter_topic: DeadLetterTopicOf,
}

/// Returns the dead-letter topic for a source topic, or `None` if the group has none. While the
/// function returns an error, failed records wait and are not archived.
pub type DeadLetterTopicOf = Box<
    dyn Fn(&Image, &str) -> Result<Option<DeadLetterTopic>, Box<dyn Error + Send + Sync>>
        + Send
        + Sync,
>;

/// The topic that receives the records which a share group rejects or delivers too often.
pub struct DeadLetterTopic {
    pub name: String,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_record: bool,
    /// The request that creates the topic, if the topic is missing and may be created
    /// automatically.
    pub creation: Option<CreateTopic>,
}

/// Returns the settings of the share group with the given id, as of a metadata image.
pub type ShareConfigOf = Box<dyn Fn(&Image, &str) -> ShareConfig + Send + Sync>;

/// The task executor and the network that share groups use: tokio and gRPC in production, fakes in
/// the simulator.
pub trait ShareHost: Send + Sync + 'static {
    /// Runs a task until it ends or the broker stops.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// Runs [`PeerRequest::serve`] on a broker, which may be this one. `None` means that the
    /// request may or may not have taken effect. The caller sets the timeout.
    fn call(&self, broker: BrokerId, request: PeerRequest) -> BoxFuture<'_, Option<PeerReply>>;
}

/// A request that one broker sends to another, or to itself, on behalf of a share group.
#[derive(Clone, Debug)]
pub enum PeerRequest {
    /// To a group coordinator: load or store share partitions.
    Sync(SyncShareState),
    /// To a partition leader: report log start offsets and high watermarks.
    Bounds(Vec<PartitionId>),
    /// To the leader of a dead-letter partition: append this batch with acks=all.
    Append(PartitionId, Bytes),
}

/// The response to a [`PeerRequest`] that succeeded.
#[derive(Debug)]
pub enum PeerReply {
    /// One result for each item of a [`PeerRequest::Sync`], in order.
    Synced(Vec<SyncResult>),
    /// The readable range of each requested partition that the broker leads.
    Bounds(Vec<(PartitionId, Range<Offset>)>),
    /// The batch of a [`PeerRequest::Append`] is committed.
    Appended,
}

impl PeerRequest {
    /// Serves the request. `sync` calls the broker's group coordinator.
    pub async fn serve<F: Future<Output = Option<Vec<SyncResult>>>>(
        self,
        broker: &BrokerHandle,
        sync: impl FnOnce(SyncShareState) -> F,
    ) -> Option<PeerReply> {
        match self {
            PeerRequest::Sync(call) => sync(call).await.map(PeerReply::Synced),
            PeerRequest::Bounds(ids) => {
                let bounds = |id| {
                    Some((
                        id,
                        broker
                            .leader_log(id, Isolation::ReadUncommitted)
                            .ok()?
                            .readable,
                    ))
                };
                Some(PeerReply::Bounds(
                    ids.into_iter().filter_map(bounds).collect(),
                ))
            }
            PeerRequest::Append(id, batch) => {
                let header = BatchHeader::parse(&batch).ok()?;
                let entry = ProduceEntry {
                    id,
                    batch: batch.into(),
                    header,
                    condition: AppendCondition::None,
                };
                let deadline = broker.clock().instant() + CALL_TIMEOUT;
                let result = broker
                    .produce(vec![entry], Acks::All, deadline)
                    .await
                    .pop()?;
                result
                    .inspect_err(|error| debug!(partition = %id, %error, "append dead letters"))
                    .ok()?;
                Some(PeerReply::Appended)
            }
        }
    }
}

/// The dependencies that all share groups of a broker have in common.
pub(super) struct Env {
    pub(super) broker: BrokerHandle,
    pub(super) host: Arc<dyn ShareHost>,
    pub(super) offsets_topic: TopicSpec,
    pub(super) config_of: ShareConfigOf,
    pub(super) counters: Mutex<ShareCounters>,
    /// Allows one read of failed records at a time, because each read holds a decompressed batch in
    /// memory. Tenants take turns.
    pub(super) dead_letter_reads: Budget,
}

impl Env {
    pub(super) fn call_deadline(&self) -> Instant {
        self.broker.clock().instant() + CALL_TIMEOUT
    }

    /// Calls the broker that `route` selects from the metadata. Returns `None` as soon as `route`
    /// selects another broker, or when the call times out.
    pub(super) async fn call(
        &self,
        route: impl Fn(&Image) -> Option<BrokerId>,
        request: PeerRequest,
    ) -> Option<PeerReply> {
        let target = route(&self.broker.image())?;
        tokio::select! {
            biased;
            reply = self.host.call(target, request) => reply,
            _ = self.broker.image_until(|image| route(image) != Some(target), self.call_deadline()) => None,
        }
    }
}
