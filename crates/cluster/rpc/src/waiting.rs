//! The response of a controller that waits to migrate its store
//! (docs/internals/metadata.md#old-releases).
//!
//! It answers every call with an error, so that a node of an older release takes it for stopped. The
//! error's details identify it to the nodes that know this form.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    task::{Context, Poll},
};

use prost::Message as _;
use tonic::{
    Code, Status,
    body::Body,
    codegen::{
        Service,
        http::{Request, Response},
    },
};

use crate::raft::IdentifyReply;

/// A gRPC service that refuses every call.
#[derive(Clone)]
pub struct WaitingService(Status);

impl WaitingService {
    pub fn new(identity: &IdentifyReply) -> WaitingService {
        let reason = format!(
            "controller {} waits until every controller runs the new version",
            identity.node_id
        );
        let details = identity.encode_to_vec().into();
        WaitingService(Status::with_details(Code::Unavailable, reason, details))
    }

    /// Returns the identity of the controller, if `status` came from this service.
    pub fn identity_in(status: &Status) -> Option<IdentifyReply> {
        let details = Some(status.details()).filter(|details| !details.is_empty());
        IdentifyReply::decode(details?).ok()
    }
}

impl Service<Request<Body>> for WaitingService {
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
