//! Runs a broker's transaction coordinator on tokio and serves the calls of other brokers.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, stream::BoxStream};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming, service::Routes};
use tracing::warn;

use ottla_broker::BrokerHandle;
use ottla_coordinator::transaction::{
    Marker, MarkerResult, TxnCompletion, TxnCoordinator, TxnOutbound,
};
use ottla_rpc::transactions::{
    Call, Outcome, Reply,
    call::Body,
    transactions_server::{self, TransactionsServer},
};
use ottla_types::BrokerId;

use crate::service::Service;

use super::{
    append::append_markers,
    config::{TransactionsConfig, WRITE_TIMEOUT_MS},
    handle::TransactionsHandle,
    messages::{decode_add, decode_markers, encode_markers},
    peers::{CALLS_MAX, Peers},
};

/// Maximum size of one call. It fits the markers for 200,000 partitions on one broker.
const CALL_BYTES_MAX: usize = 16 << 20;

/// The running transaction coordinator of one broker.
pub struct Transactions {
    service: Service<TxnCoordinator>,
    peers: Arc<Peers>,
}

impl Transactions {
    /// Starts the coordinator on the current tokio runtime.
    #[must_use]
    pub fn start(broker: BrokerHandle, config: TransactionsConfig) -> Transactions {
        let peers = Arc::new(Peers::new(broker.clone()));
        let sender = Arc::clone(&peers);
        let send = move |outbound| perform(Arc::clone(&sender), outbound).boxed();
        let service =
            Service::start_with_sender(Arc::new(broker), config, peers.stop.clone(), send);
        Transactions { service, peers }
    }

    /// Returns a handle for request handlers.
    #[must_use]
    pub fn handle(&self) -> TransactionsHandle {
        TransactionsHandle {
            coordinator: self.service.handle(),
            peers: Arc::clone(&self.peers),
        }
    }

    /// Returns the gRPC service that must be served on the inter-broker listener.
    #[must_use]
    pub fn routes(&self) -> Routes {
        Routes::new(
            TransactionsServer::new(self.handle()).max_decoding_message_size(CALL_BYTES_MAX),
        )
    }

    /// Closes all streams, fails the outstanding calls and writes the final checkpoints. Call this
    /// before stopping the broker.
    pub async fn stop(self) {
        self.peers.stop.cancel();
        self.service.stop().await;
        self.peers.tasks.close();
        self.peers.tasks.wait().await;
    }
}

async fn perform(peers: Arc<Peers>, outbound: TxnOutbound) -> TxnCompletion {
    match outbound {
        TxnOutbound::Markers(leader, markers) => {
            let results = write_markers(&peers, leader, &markers).await;
            TxnCompletion::Markers(markers.into_iter().zip(results).collect())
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

async fn write_markers(peers: &Peers, leader: BrokerId, markers: &[Marker]) -> Vec<MarkerResult> {
    if leader == peers.broker.broker_id() {
        return append_markers(&peers.broker, markers).await;
    }
    // Wait longer than the leader, whose reply at its timeout reports the markers that succeeded.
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

#[tonic::async_trait]
impl transactions_server::Transactions for TransactionsHandle {
    type ExchangeStream = BoxStream<'static, Result<Reply, Status>>;

    async fn exchange(
        &self,
        calls: Request<Streaming<Call>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let handle = self.clone();
        let replies = calls
            .into_inner()
            .map(move |call| serve(handle.clone(), call))
            .buffer_unordered(CALLS_MAX)
            .take_until(self.peers.stop.clone().cancelled_owned());
        Ok(Response::new(replies.boxed()))
    }
}

async fn serve(handle: TransactionsHandle, call: Result<Call, Status>) -> Result<Reply, Status> {
    let Call { id, body } = call?;
    let malformed = || Status::invalid_argument("malformed transaction call");
    let outcomes = match body.ok_or_else(malformed)? {
        Body::AddPartitions(message) => {
            let request = decode_add(message).ok_or_else(malformed)?;
            handle.add_locally(&request).await
        }
        Body::WriteMarkers(message) => {
            let markers = decode_markers(&message).ok_or_else(malformed)?;
            let results = append_markers(&handle.peers.broker, &markers).await;
            let outcome = |result| match result {
                MarkerResult::Written => Outcome::Ok,
                MarkerResult::Retry => Outcome::Retry,
            };
            results.into_iter().map(outcome).collect()
        }
    };
    let outcomes = outcomes.into_iter().map(i32::from).collect();
    Ok(Reply { id, outcomes })
}
