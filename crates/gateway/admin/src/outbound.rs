//! Authorizes requests that make a node connect to an address or read a file.
//!
//! Such requests can escalate privileges: a node sends its credentials to any address that is added
//! as a voter, a mirror copies ACLs from its source, and whoever chooses a trust store can log in
//! as any user.
//!
//! So a default that allows everyone is not enough. The request needs an explicit permission, and
//! the node's configuration must list the directory or URL.

use ottla_config::RequestedUse;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial},
};
use ottla_security::Properties;
use ottla_wire::ErrorCode;

use crate::audit::audit;

/// Requires ALTER on the cluster from an ACL or `super.users`, and that the node's configuration
/// allows every file and token URL in the request's `settings`.
pub(crate) fn authorize(
    cx: &RequestContext,
    settings: &Properties,
    purpose: RequestedUse,
) -> Result<(), Rejection> {
    cx.authorize_delegation().map_err(denial)?;
    let checked = cx.config().server.check_requested(settings, purpose);
    checked.map_err(|error| {
        audit(cx, format!("use a file or URL: {error}")).finish(Some(ErrorCode::InvalidRequest));
        let remedy = "add it there on every broker and restart them; paths must be absolute";
        Rejection::new(ErrorCode::InvalidRequest, format!("{error}: {remedy}"))
    })
}
