//! Runs a broker's transaction coordinator on tokio and serves the calls of other brokers.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use tokio::time::Instant;
use tracing::warn;

use ottla_broker::BrokerHandle;
use ottla_coordinator::transaction::{
    Marker, MarkerResult, TxnCompletion, TxnCoordinator, TxnOutbound,
};
use ottla_rpc::peer::{AddPartitions, Outcome, WriteMarkers};
use ottla_tasks::Task;
use ottla_types::BrokerId;

use crate::{peers::PeerStreams, service::Service};

use super::{
    append::{append_markers, missed_markers_command},
    config::{TransactionsConfig, WRITE_TIMEOUT_MS},
    handle::TransactionsHandle,
    messages::{decode_add, decode_markers, encode_markers},
};

/// A broker's transaction coordinator, with its streams to the other brokers.
pub struct Transactions {
    service: Service<TxnCoordinator>,
    peers: Arc<PeerStreams>,
}

impl Transactions {
    #[must_use]
    pub fn start(broker: BrokerHandle, config: TransactionsConfig) -> Transactions {
        let peers = Arc::new(PeerStreams::new(broker));
        let sender = Arc::clone(&peers);
        let send = move |outbound| perform(Arc::clone(&sender), outbound).boxed();
        let service =
            Service::start_with_sender(peers.broker.clone(), config, peers.stop.clone(), send);
        let settle = crate::clone::settle(peers.broker.clone(), service.handle());
        service.spawn(Task::vital_until_done("clone", settle));
        Transactions { service, peers }
    }

    pub fn handle(&self) -> TransactionsHandle {
        TransactionsHandle {
            coordinator: self.service.handle(),
            peers: Arc::clone(&self.peers),
        }
    }

    /// Closes all streams, fails the outstanding calls and writes the final checkpoints. Call this
    /// before stopping the broker.
    pub async fn stop(self) {
        self.peers.stop().await;
        self.service.stop().await;
    }
}

async fn perform(peers: Arc<PeerStreams>, outbound: TxnOutbound) -> TxnCompletion {
    match outbound {
        TxnOutbound::Markers(leader, markers) => {
            let results = write_markers(&peers, leader, &markers).await;
            TxnCompletion::Markers(markers.into_iter().zip(results).collect())
        }
        TxnOutbound::MissedMarkers(markers) => {
            let deadline = Instant::now() + Duration::from_millis(WRITE_TIMEOUT_MS);
            if let Err(error) = peers
                .broker
                .execute(missed_markers_command(&markers), deadline)
                .await
            {
                warn!(%error, "record the markers of deleted partitions");
            }
            // The completion reports no marker, because the coordinator sees in the metadata that
            // the markers were stored.
            TxnCompletion::Markers(Vec::new())
        }
        TxnOutbound::ProducerId => {
            let id = peers.broker.next_producer_id().await;
            TxnCompletion::ProducerId(
                id.inspect_err(|error| warn!(%error, "allocate producer id"))
                    .ok(),
            )
        }
    }
}

async fn write_markers(
    peers: &PeerStreams,
    leader: BrokerId,
    markers: &[Marker],
) -> Vec<MarkerResult> {
    if leader == peers.broker.broker_id() {
        return append_markers(&peers.broker, markers).await;
    }
    // Wait longer than the partition leader's own timeout, because the reply that the leader sends
    // at that timeout still reports which markers were written.
    let deadline = Instant::now() + Duration::from_millis(WRITE_TIMEOUT_MS + 1_000);
    let outcomes = peers
        .call(leader, encode_markers(markers), markers.len(), deadline)
        .await;
    let result = |outcome| match outcome {
        Outcome::Ok => MarkerResult::Written,
        _ => MarkerResult::Retry,
    };
    outcomes.into_iter().map(result).collect()
}

/// Serves the calls of other brokers. Each method returns `None` for a malformed message.
impl TransactionsHandle {
    pub(crate) async fn serve_add(&self, message: AddPartitions) -> Option<Vec<Outcome>> {
        Some(self.add_locally(&decode_add(message)?).await)
    }

    pub(crate) async fn serve_markers(&self, message: &WriteMarkers) -> Option<Vec<Outcome>> {
        let results = append_markers(&self.peers.broker, &decode_markers(message)?).await;
        let outcome = |result| match result {
            MarkerResult::Written => Outcome::Ok,
            MarkerResult::Retry => Outcome::Retry,
        };
        Some(results.into_iter().map(outcome).collect())
    }
}
