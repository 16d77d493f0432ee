//! The serving side of the call streams between brokers.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use tonic::{Request, Response, Status, Streaming, service::Routes};

use ottla_rpc::peer::{
    Call, Reply,
    call::Body,
    peer_server::{Peer, PeerServer},
};

use crate::{
    groups::GroupsHandle,
    peers::{CALL_BYTES_MAX, CALLS_MAX},
    share,
    transactions::TransactionsHandle,
};

/// Serves an encoded call of a higher layer, and returns the encoded reply.
pub type ServeEncoded = Arc<dyn Fn(Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// Returns the gRPC service that must be served on the inter-broker listener.
pub fn peer_routes(
    groups: GroupsHandle,
    transactions: TransactionsHandle,
    statistics: ServeEncoded,
    backup: Option<ServeEncoded>,
    mirror: ServeEncoded,
) -> Routes {
    let server = PeerServer::new(PeerService {
        groups,
        transactions,
        statistics,
        backup,
        mirror,
    });
    Routes::new(server.max_decoding_message_size(CALL_BYTES_MAX))
}

#[derive(Clone)]
struct PeerService {
    groups: GroupsHandle,
    transactions: TransactionsHandle,
    statistics: ServeEncoded,
    backup: Option<ServeEncoded>,
    mirror: ServeEncoded,
}

#[tonic::async_trait]
impl Peer for PeerService {
    type ExchangeStream = BoxStream<'static, Result<Reply, Status>>;

    async fn exchange(
        &self,
        calls: Request<Streaming<Call>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let service = self.clone();
        let replies = calls
            .into_inner()
            .map(move |call| service.clone().serve(call))
            .buffer_unordered(CALLS_MAX)
            .take_until(self.transactions.peers.stop.clone().cancelled_owned());
        Ok(Response::new(replies.boxed()))
    }
}

impl PeerService {
    /// A malformed call, or one of a later release, gets an empty reply, which fails only that call.
    async fn serve(self, call: Result<Call, Status>) -> Result<Reply, Status> {
        let Call { id, body } = call?;
        let (outcomes, encoded) = match body {
            Some(Body::AddPartitions(message)) => {
                (self.transactions.serve_add(message).await, None)
            }
            Some(Body::WriteMarkers(message)) => {
                (self.transactions.serve_markers(&message).await, None)
            }
            Some(Body::Share(request)) => {
                let broker = &self.transactions.peers.broker;
                (
                    None,
                    share::serve_encoded(broker, &self.groups, &request).await,
                )
            }
            Some(Body::Statistics(query)) => (None, (self.statistics)(query).await),
            Some(Body::Backup(call)) => match &self.backup {
                Some(serve) => (None, serve(call).await),
                None => (None, None),
            },
            Some(Body::Mirror(call)) => (None, (self.mirror)(call).await),
            None => (None, None),
        };
        let outcomes = outcomes.into_iter().flatten().map(i32::from).collect();
        Ok(Reply {
            id,
            outcomes,
            encoded,
        })
    }
}
