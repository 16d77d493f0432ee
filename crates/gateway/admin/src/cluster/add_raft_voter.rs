//! AddRaftVoter: makes a running controller a voter once it has caught up (KIP-853).

use ottla_config::RequestedUse;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, reject},
};
use ottla_metadata::{ControllerAddress, Image, QuorumCommand};
use ottla_security::Properties;
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{AddRaftVoterRequest, AddRaftVoterResponse},
};

use super::voter_change;
use crate::outbound;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    let (code, message) = add(cx, &request)
        .await
        .err()
        .map(Rejection::into_parts)
        .unzip();
    AddRaftVoterResponse::default()
        .with_error_code(code.map_or(0, ErrorCode::code))
        .with_error_message(message.map(Into::into))
}

async fn add(cx: &RequestContext, request: &AddRaftVoterRequest) -> Result<(), Rejection> {
    outbound::authorize(cx, &Properties::default(), RequestedUse::Client)?;
    let (name, _) = &cx.config().server.listeners.controller;
    let mut listeners = request.listeners.iter();
    let Some(listener) = listeners.find(|listener| listener.name.eq_ignore_ascii_case(name)) else {
        let message = format!("the request has no endpoint for the listener {name}");
        return reject(ErrorCode::InvalidRequest, message);
    };
    let node_id = BrokerId(request.voter_id);
    let command = QuorumCommand::AddVoter {
        node_id,
        directory_id: Some(request.voter_directory_id).filter(|id| !id.is_nil()),
        address: ControllerAddress {
            host: listener.host.to_string(),
            port: listener.port,
        },
    };
    let is_complete =
        |image: &Image| !request.ack_when_committed || image.quorum.voters.contains_key(&node_id);
    let deadline = cx.controller_deadline(request.timeout_ms);
    let cluster_id = request.cluster_id.as_deref();
    voter_change::execute(cx, cluster_id, command, deadline, is_complete).await
}
