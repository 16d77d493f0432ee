//! RemoveRaftVoter: turns a voter into an observer (KIP-853).

use std::time::Duration;

use tokio::time::Instant;

use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_metadata::{Image, QuorumCommand};
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse},
};

use super::voter_change::{self, INCOMPLETE};

/// The controller timeout for RemoveRaftVoter, whose request has no timeout field.
const TIMEOUT_MS: i32 = 20_000;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let node_id = BrokerId(request.voter_id);
    let command = QuorumCommand::RemoveVoter {
        node_id,
        directory_id: Some(request.voter_directory_id).filter(|id| !id.is_nil()),
    };
    let is_complete = |image: &Image| !image.quorum.voters.contains_key(&node_id);
    let deadline = cx.controller_deadline(TIMEOUT_MS);
    let cluster_id = request.cluster_id.as_deref();
    let removed = match voter_change::execute(cx, cluster_id, command, deadline, is_complete).await
    {
        Ok(()) => confirm(cx, node_id, deadline).await,
        rejected => rejected,
    };
    let (code, message) = removed.err().map(Rejection::into_parts).unzip();
    RemoveRaftVoterResponse::default()
        .with_error_code(code.map_or(0, ErrorCode::code))
        .with_error_message(message.map(Into::into))
}

/// Waits until the active controller no longer lists `node_id` as a voter. The metadata image is
/// not proof enough: it may never have listed a voter that was added just before.
async fn confirm(
    cx: &RequestContext,
    node_id: BrokerId,
    deadline: Instant,
) -> Result<(), Rejection> {
    loop {
        let quorum = cx.describe_quorum(deadline).await;
        let quorum = quorum.map_err(|_| Rejection::new(ErrorCode::RequestTimedOut, INCOMPLETE))?;
        if quorum.voters.iter().all(|voter| voter.node_id != node_id) {
            return Ok(());
        }
        cx.clock().sleep(Duration::from_millis(50)).await;
    }
}
