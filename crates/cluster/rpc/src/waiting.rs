//! The response of a controller that waits before it opens its store
//! (docs/internals/metadata.md#old-releases).
//!
//! It is an error, so that a node of an older release takes the controller for stopped. The error's
//! details identify it to the nodes that know this form.

use prost::Message as _;
use tonic::{Code, Status};

use crate::raft::IdentifyReply;

/// Returns the error with which a waiting controller answers every call.
pub fn refusal(identity: &IdentifyReply, awaited: &str) -> Status {
    let reason = format!("controller {} waits {awaited}", identity.node_id);
    let details = identity.encode_to_vec().into();
    Status::with_details(Code::Unavailable, reason, details)
}

/// Returns the identity of the controller, if `status` is a [`refusal`].
pub fn identity_in(status: &Status) -> Option<IdentifyReply> {
    let details = Some(status.details()).filter(|details| !details.is_empty());
    IdentifyReply::decode(details?).ok()
}
