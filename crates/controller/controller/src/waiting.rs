//! Serves the listeners of a controller that cannot start yet. It refuses every call, and the refusal
//! tells the caller who it is, so that controllers that wait for each other can go on.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    io,
    task::{Context, Poll},
    time::Duration,
};

use futures::StreamExt as _;
use tokio_util::sync::CancellationToken;
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{Request, Response},
    },
    transport::Server,
};

use ottla_rpc::raft::IdentifyReply;

use crate::{config::ControllerConfig, listener::Incoming};

/// How long the connections may take to close.
const DRAIN_LIMIT: Duration = Duration::from_millis(100);

/// Returns what a controller can say of itself without its store.
pub(crate) fn identity(config: &ControllerConfig, cluster_id: String) -> IdentifyReply {
    IdentifyReply {
        node_id: config.node_id.get(),
        cluster_id,
        min_level: config.supported_levels.min.0.into(),
        max_level: config.supported_levels.max.0.into(),
        ..IdentifyReply::default()
    }
}

/// Answers every call on `incoming` with `refusal` until `waiting` ends, and returns its output.
///
/// # Errors
/// If the listeners cannot be served.
pub(crate) async fn refuse_while<T>(
    incoming: &mut Incoming,
    refusal: Status,
    waiting: impl Future<Output = T>,
) -> io::Result<T> {
    let is_over = CancellationToken::new();
    let serving = Server::builder().serve_with_incoming_shutdown(
        Refusing(refusal),
        incoming.map(io::Result::Ok),
        is_over.cancelled(),
    );
    let mut serving = std::pin::pin!(serving);
    let output = tokio::select! {
        output = waiting => output,
        _ = &mut serving => return Err(io::Error::other("the controller listener failed")),
    };
    // Close the connections, so that their callers reconnect to the running controller.
    is_over.cancel();
    let _ = tokio::time::timeout(DRAIN_LIMIT, serving).await;
    Ok(output)
}

#[derive(Clone)]
struct Refusing(Status);

impl Service<Request<Body>> for Refusing {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<Body>) -> Self::Future {
        ready(Ok(self.0.clone().into_http()))
    }
}
