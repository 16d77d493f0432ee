//! The serving side of the call streams between brokers.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use tonic::{Request, Response, Status, Streaming, service::Routes};

use ottla_rpc::peer::{
    BackupCall, BackupReply, Call, MirrorCall, MirrorReply, Outcome, Reply,
    call::Body,
    peer_server::{Peer, PeerServer},
    reply,
};

use crate::{
    groups::GroupsHandle,
    peers::{CALL_BYTES_MAX, CALLS_MAX},
    share,
    transactions::TransactionsHandle,
};

/// A handler for calls from other brokers that a higher layer (backup, mirroring) provides. It
/// returns the reply, or `None` if the call is malformed or fails.
pub type Serve<C, R> = Arc<dyn Fn(C) -> BoxFuture<'static, Option<R>> + Send + Sync>;

/// A handler for calls from other brokers that decodes the call and encodes the reply itself.
pub type ServeEncoded = Serve<Bytes, Bytes>;

/// Returns the gRPC service that must be served on the inter-broker listener.
pub fn peer_routes(
    groups: GroupsHandle,
    transactions: TransactionsHandle,
    statistics: ServeEncoded,
    backup: Option<Serve<BackupCall, BackupReply>>,
    mirror: Serve<MirrorCall, MirrorReply>,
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
    backup: Option<Serve<BackupCall, BackupReply>>,
    mirror: Serve<MirrorCall, MirrorReply>,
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
    /// Serves one call from another broker. A call that is malformed, or that only a later release
    /// knows, gets an empty reply, which fails that call but not the stream.
    async fn serve(self, call: Result<Call, Status>) -> Result<Reply, Status> {
        let Call { id, body } = call?;
        let numbers = |outcomes: Option<Vec<Outcome>>| {
            outcomes.into_iter().flatten().map(i32::from).collect()
        };
        let broker = &self.transactions.peers.broker;
        let mut reply = Reply {
            id,
            ..Reply::default()
        };
        match body {
            Some(Body::AddPartitions(message)) => {
                reply.outcomes = numbers(self.transactions.serve_add(message).await);
            }
            Some(Body::WriteMarkers(message)) => {
                reply.outcomes = numbers(self.transactions.serve_markers(&message).await);
            }
            Some(Body::ShareCall(call)) => {
                let served = share::serve_message(broker, &self.groups, call).await;
                reply.body = served.map(reply::Body::Share);
            }
            Some(Body::Statistics(query)) => reply.encoded = (self.statistics)(query).await,
            Some(Body::Backup(call)) => {
                if let Some(serve) = &self.backup {
                    reply.body = serve(call).await.map(reply::Body::Backup);
                }
            }
            Some(Body::Mirror(call)) => {
                reply.body = (self.mirror)(call).await.map(reply::Body::Mirror);
            }
            None => {}
        }
        Ok(reply)
    }
}
