//! The handle through which request handlers reach local and remote transaction coordinators.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use ottla_broker::AppendCondition;
use ottla_coordinator::transaction::{AddPartitions, Producer, TxnCoordinator, TxnError};
use ottla_rpc::peer::Outcome;
use ottla_types::PartitionId;

use crate::{call::Call, handle::Handle, peers::PeerStreams};

use super::messages::{add_outcomes, add_result, encode_add};

/// How long a partition leader tries to reach the transaction coordinator. This is long enough for
/// a coordinator failover, and for the time that the coordinator may hold a request.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before the coordinator is called again, unless the metadata changes earlier.
const VERIFY_BACKOFF: Duration = Duration::from_millis(20);

/// A cloneable handle to this broker's transaction coordinator. Partition leaders also use it to
/// call the transaction coordinators of other brokers.
#[derive(Clone)]
pub struct TransactionsHandle {
    pub(super) coordinator: Handle<TxnCoordinator>,
    pub(crate) peers: Arc<PeerStreams>,
}

impl TransactionsHandle {
    /// Returns the streams for calls to other brokers, which transactions and share groups both
    /// use.
    pub fn peers(&self) -> Arc<PeerStreams> {
        Arc::clone(&self.peers)
    }

    pub fn coordinator(&self) -> &Handle<TxnCoordinator> {
        &self.coordinator
    }

    /// Ensures that the coordinator will send markers to local partitions before a transaction
    /// first writes to them (KIP-890, guarantee `atomic-transactions`). With `add` (transaction
    /// version 2) the coordinator adds the partitions; otherwise the client must have added them.
    ///
    /// Returns, for each partition, the check to pass to the broker with the batch. The coordinator
    /// is not called for partitions on which the transaction is already open.
    ///
    /// # Errors
    /// A partition fails if the coordinator is unavailable, refuses the producer or, without `add`,
    /// does not have the partition in the transaction. The partition's batch must then not be
    /// appended.
    pub async fn verify(
        &self,
        transactional_id: &str,
        producer: Producer,
        partitions: &[PartitionId],
        add: bool,
    ) -> Vec<Result<AppendCondition, TxnError>> {
        let broker = &self.peers.broker;
        let mut results = vec![Ok(AppendCondition::None); partitions.len()];
        let mut unverified = Vec::new();
        let mut slots = Vec::new();
        for (id, result) in partitions.iter().zip(&mut results) {
            if let Some(guard) = broker.verification_guard(*id, producer.id, producer.epoch) {
                unverified.push(*id);
                slots.push((guard, result));
            }
        }
        if unverified.is_empty() {
            return results;
        }
        let request = AddPartitions {
            transactional_id: transactional_id.to_owned(),
            producer,
            partitions: unverified,
            verify_only: !add,
        };
        for ((guard, result), outcome) in slots.into_iter().zip(self.add_anywhere(&request).await) {
            let check = if add {
                AppendCondition::Added
            } else {
                AppendCondition::Verified(guard)
            };
            *result = add_result(outcome).map(|()| check);
        }
        results
    }

    /// Sends the request to its coordinator, following a failover until [`VERIFY_TIMEOUT`].
    async fn add_anywhere(&self, request: &AddPartitions) -> Vec<Outcome> {
        let broker = &self.peers.broker;
        let count = request.partitions.len();
        if request.validate().is_err() {
            return vec![Outcome::InvalidProducerIdMapping; count];
        }
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        loop {
            let image = broker.image();
            let outcomes = match self
                .coordinator
                .topic()
                .coordinator_for(&image, request.key())
            {
                Some(id) if id == broker.broker_id() => self.add_locally(request).await,
                Some(id) => {
                    self.peers
                        .call(id, encode_add(request), count, deadline)
                        .await
                }
                None => vec![Outcome::Retry; count],
            };
            let retry_at = Instant::now() + VERIFY_BACKOFF;
            if !outcomes.contains(&Outcome::Retry) || retry_at >= deadline {
                return outcomes;
            }
            broker.wait_for_image(image.index + 1, retry_at).await;
        }
    }

    pub(super) async fn add_locally(&self, request: &AddPartitions) -> Vec<Outcome> {
        add_outcomes(
            &request.partitions,
            self.coordinator.call(request.clone()).await,
        )
    }
}
