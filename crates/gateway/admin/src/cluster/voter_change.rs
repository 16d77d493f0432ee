//! Code shared by AddRaftVoter and RemoveRaftVoter (KIP-853). The active controller validates and
//! records a voter change, and then carries it out even if the client has disconnected.

use tokio::time::Instant;

use ottla_gateway::{
    RequestContext,
    translate::{Rejection, reject},
};
use ottla_metadata::{Command, CommandError, Image, QuorumCommand};
use ottla_wire::ErrorCode;

use crate::controller_call::{done, execute_one, item_result};

pub(super) const INCOMPLETE: &str = "the change is recorded, but has not completed yet";

/// Requests the change, and waits until the image satisfies `is_complete`.
pub(super) async fn execute(
    cx: &RequestContext,
    cluster_id: Option<&str>,
    command: QuorumCommand,
    deadline: Instant,
    is_complete: impl FnMut(&Image) -> bool,
) -> Result<(), Rejection> {
    let expected = cx.image().cluster_id.clone().unwrap_or_default();
    if cluster_id.is_some_and(|id| id != expected) {
        return item_result(Err(CommandError::InconsistentClusterId { expected }));
    }
    execute_one(cx, Command::Quorum(command), deadline, done).await?;
    if cx.image_until(is_complete, deadline).await {
        return Ok(());
    }
    reject(ErrorCode::RequestTimedOut, INCOMPLETE)
}
