//! Appends batches, and decides which of their results a client may be told.
//!
//! A leader that has been replaced without knowing it sees false sequence gaps, and accepts batches
//! that its successor lacks. So it confirms its leadership before it reports a gap, and before it
//! reports an unreplicated acks=1 success while its metadata is stale
//! (docs/internals/replication.md#no-worse-than-kafka).

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::Instant;

use ottla_partition::{Acks, NotServed, ProduceError, ProduceResult, Produced};
use ottla_replication::lineage;
use ottla_types::PartitionId;

use super::{
    BrokerHandle, admission::Admission, confirm::CONFIRMATION_WAIT, produce_future::ProduceFuture,
};
use crate::api::{BrokerState, ProduceEntry};

/// Kafka's default `broker.session.timeout.ms`. Clients are built to tolerate a broker that is
/// unresponsive for this long.
pub const KAFKA_BROKER_SESSION: Duration = Duration::from_secs(9);

/// Delay before a confirmation that has failed is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The result of [`BrokerHandle::check_leadership`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    Confirmed,
    Lost,
    /// Neither the ISR nor the controller has responded by the deadline.
    Unknown,
}

impl BrokerHandle {
    /// Enqueues every batch in its shard before returning, so the order of calls fixes the order in
    /// the log. The returned future yields one result per batch, in their order. It waits for the
    /// appends until `deadline`, and dropping it does not cancel them.
    pub fn produce(
        &self,
        entries: Vec<ProduceEntry>,
        acks: Acks,
        deadline: Instant,
    ) -> impl Future<Output = Vec<ProduceResult>> + Send + use<> {
        let earlier_limit = self.confirmation_limit(acks);
        let mut appends = self.append(entries, acks, deadline);
        let broker = self.clone();
        async move {
            (&mut appends).await;
            let mut results = appends.completion.take_with_partitions();
            drop(appends);
            let is_gap =
                |result: &ProduceResult| matches!(result, Err(ProduceError::OutOfOrderSequence));
            if results.iter().any(|(_, result)| is_gap(result)) {
                let gaps = results.iter_mut().filter(|(_, result)| is_gap(result));
                let broker = &broker;
                join_all(gaps.map(|(id, result)| async move {
                    *result = Err(broker.confirm_gap(*id).await)
                }))
                .await;
            }
            // The process may have been paused meanwhile, and lost its leaderships.
            let Some(limit) = earlier_limit.or_else(|| broker.confirmation_limit(acks)) else {
                return results.into_iter().map(|(_, result)| result).collect();
            };
            let confirm = |(id, result)| broker.confirm_success(id, result, limit, deadline);
            join_all(results.into_iter().map(confirm)).await
        }
    }

    /// Like [`BrokerHandle::produce`], without confirming the results.
    pub(crate) fn append(
        &self,
        entries: Vec<ProduceEntry>,
        acks: Acks,
        deadline: Instant,
    ) -> ProduceFuture {
        let admission = Admission {
            closing: self.state() == BrokerState::ShuttingDown,
            registry: &self.shared.registry,
            bypass: &self.shared.bypass,
            metrics: &self.shared.metrics,
        };
        let completion = admission.admit(entries, acks);
        ProduceFuture::new(completion, Arc::clone(&self.shared.bypass), deadline)
    }

    /// Returns the time until which a success waits for this broker's leadership to be confirmed, or
    /// `None` if it need not wait.
    ///
    /// Kafka replaces a leader only after its session timeout. Waiting during that time keeps acks=1
    /// from losing more records than on Kafka.
    fn confirmation_limit(&self, acks: Acks) -> Option<Instant> {
        if acks != Acks::Leader {
            return None;
        }
        let time_left = KAFKA_BROKER_SESSION.checked_sub(self.staleness()?.age)?;
        Some(self.clock().instant() + time_left)
    }

    /// Turns the success of an unreplicated batch into an error if this broker no longer leads, because
    /// its successor may lack the batch. The success is kept if that is still unknown at `limit`, and
    /// times out if the request's `deadline` comes first.
    async fn confirm_success(
        &self,
        id: PartitionId,
        result: ProduceResult,
        limit: Instant,
        deadline: Instant,
    ) -> ProduceResult {
        let produced = result?;
        if produced.acks == Acks::All {
            return Ok(produced);
        }
        match self
            .check_leadership(id, produced, limit.min(deadline))
            .await
        {
            Leadership::Lost => Err(ProduceError::OutcomeUnknown),
            Leadership::Unknown if deadline < limit => Err(ProduceError::TimedOut),
            Leadership::Unknown | Leadership::Confirmed => Ok(produced),
        }
    }

    /// Returns the error for a producer with a sequence gap. OUT_OF_ORDER_SEQUENCE_NUMBER is fatal
    /// for the producer, so the leadership is confirmed first: the missing batches may be on a
    /// newer leader (guarantees `idempotent-writes`, `epoch-fencing`).
    async fn confirm_gap(&self, id: PartitionId) -> ProduceError {
        let deadline = self.shared.clock.instant() + CONFIRMATION_WAIT;
        if let Ok(view) = self.leader_view(id, None)
            && self
                .confirm_leadership(id, view.leader_epoch, deadline)
                .await
        {
            ProduceError::OutOfOrderSequence
        } else {
            NotServed::NotLeader(None).into()
        }
    }

    /// Finds out whether this broker still leads the partition with the `produced` batch in its
    /// log. The epoch may have changed since, as it does when a replica is removed.
    pub async fn check_leadership(
        &self,
        id: PartitionId,
        produced: Produced,
        deadline: Instant,
    ) -> Leadership {
        let clock = &self.shared.clock;
        while let Ok(view) = self.leader_view(id, None) {
            let stored_epoch = lineage::epoch_at(&view.epochs, produced.base_offset)
                .filter(|_| produced.base_offset < view.log_end_offset);
            if view.leader_epoch != produced.leader_epoch
                && stored_epoch != Some(produced.leader_epoch)
            {
                break;
            }
            if clock.instant() >= deadline {
                return Leadership::Unknown;
            }
            if self
                .confirm_leadership(id, view.leader_epoch, deadline)
                .await
            {
                return Leadership::Confirmed;
            }
            clock.sleep(RETRY_DELAY).await;
        }
        Leadership::Lost
    }
}
