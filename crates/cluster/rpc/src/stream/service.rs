//! The leader's end of replica streams, as a service of tonic's server.

use std::{
    convert::Infallible,
    future::Future,
    task::{Context, Poll},
};

use tokio_stream::Stream;
use tonic::{
    Status,
    body::Body,
    codegen::{
        BoxFuture, Service,
        http::{Request, Response, header},
    },
    metadata::GRPC_CONTENT_TYPE,
    server::NamedService,
};

use super::{
    receive::Messages,
    send::{End, Outbound},
};
use crate::replication::{FollowerMessage, LeaderMessage};

pub(super) const PATH: &str = "/ottla.replication.Replication/Replicate";

/// The leader's handler of replica streams. It turns the messages of one follower into the messages
/// for that follower, or rejects the stream with a gRPC status.
pub trait Replicate: Clone + Send + 'static {
    type Outbound: Stream<Item = LeaderMessage> + Send + 'static;

    fn replicate(
        self,
        inbound: Messages<FollowerMessage>,
    ) -> impl Future<Output = Result<Self::Outbound, Status>> + Send;
}

/// The `Replication` service of `proto/replication.proto`.
#[derive(Clone, Debug)]
pub struct ReplicateService<H> {
    handler: H,
    message_bytes_max: usize,
}

impl<H> ReplicateService<H> {
    /// Creates the service. It rejects follower messages larger than `message_bytes_max`.
    pub fn new(handler: H, message_bytes_max: usize) -> ReplicateService<H> {
        ReplicateService {
            handler,
            message_bytes_max,
        }
    }
}

impl<H> NamedService for ReplicateService<H> {
    const NAME: &'static str = "ottla.replication.Replication";
}

impl<H: Replicate> Service<Request<Body>> for ReplicateService<H> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Response<Body>, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if request.uri().path() != PATH {
            let unknown = Status::unimplemented("no such method");
            return Box::pin(async move { Ok(unknown.into_http()) });
        }
        let inbound = Messages::new(request.into_body(), self.message_bytes_max);
        let replicate = self.handler.clone().replicate(inbound);
        Box::pin(async move {
            let outbound = match replicate.await {
                Ok(outbound) => Outbound::new(Box::pin(outbound), End::Status),
                Err(rejection) => return Ok(rejection.into_http()),
            };
            let mut response = Response::new(Body::new(outbound));
            let headers = response.headers_mut();
            headers.insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
            Ok(response)
        })
    }
}
