//! The version of the protocol between nodes. Nodes of different versions do not cooperate.
//!
//! Controllers send it in every raft message. For brokers it is part of the name of the controller
//! service, so that a call between different versions never reaches a handler.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    task::{Context, Poll},
};

use tonic::codegen::{Service, http};
use tonic::{Status, body::Body, server::NamedService};

/// The inter-node protocol version. Raise it, and the package of `controller.proto`, with every
/// incompatible change.
pub const PROTOCOL_VERSION: u32 = 5;

/// Returns the error message for a `peer` with a different protocol version.
#[must_use]
pub fn version_mismatch(peer: &str) -> String {
    format!(
        "{peer} does not speak version {PROTOCOL_VERSION} of the inter-node protocol; a cluster \
         cannot mix these Ottla versions: stop all nodes, upgrade them, and start them again \
         (\"Upgrading\" in docs/operations/procedures.md)"
    )
}

/// Rejects every call of a broker of an earlier `VERSION` with the status that the function returns.
#[derive(Clone)]
pub struct RejectOldBrokers<const VERSION: u32, F>(pub F);

impl<F> NamedService for RejectOldBrokers<1, F> {
    const NAME: &'static str = "ottla.controller.v1.Controller";
}

impl<F> NamedService for RejectOldBrokers<3, F> {
    const NAME: &'static str = "ottla.controller.v3.Controller";
}

impl<F> NamedService for RejectOldBrokers<4, F> {
    const NAME: &'static str = "ottla.controller.v4.Controller";
}

impl<const VERSION: u32, F: Fn() -> Status> Service<http::Request<Body>>
    for RejectOldBrokers<VERSION, F>
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Request<Body>) -> Self::Future {
        ready(Ok(self.0().into_http()))
    }
}
