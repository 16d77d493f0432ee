//! Lets another node's connection act as a console user, or with a node's authority.
//!
//! The console and the schema registry are Kafka clients without credentials of their own. The
//! broker authorizes, throttles and audits their connections as those of the declared user.
//!
//! Calling the broker's code directly would need a second implementation of routing, retries and
//! authorization. Logging in with the user's password would keep it in memory, and exclude users
//! with certificates. With Kafka's Envelope request (KIP-590) on a shared connection, one throttled
//! user would delay the others.
//!
//! # Invariants
//! * Only a peer that could replicate may declare an identity: it is logged in on the inter-broker
//!   listener and has CLUSTER_ACTION. The permission is checked again for every request.
//! * A connection declares its identity at most once, which is audited. A refusal closes it.

use std::sync::Arc;

use bytes::Bytes;

use ottla_access::{Operation, Resource};
use ottla_security::Principal;
use ottla_wire::{Api, decode_request, forwarding::Identity, messages::ApiVersionsRequest};

use crate::{audit, context::RequestContext, peer::Peer};

/// Why a connection that forwards an identity is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ForwardingError {
    #[error("an identity can be forwarded only once, after the login")]
    OutOfTurn,
    #[error("the forwarded identity is malformed")]
    Malformed,
    #[error("an identity can be forwarded only on the inter-broker listener")]
    WrongListener,
    #[error("forwarding an identity requires CLUSTER_ACTION")]
    NotAuthorized,
}

/// Enforces this module's invariants for one request. Returns the connection's new peer if the
/// request declares an identity. An error means that the connection must be closed.
pub(crate) fn check(
    cx: &RequestContext,
    body: &[u8],
    logged_in: bool,
) -> Result<Option<Arc<Peer>>, ForwardingError> {
    if let Some(node) = &cx.peer.forwarded_by {
        authorize(&RequestContext {
            peer: Arc::clone(node),
            ..cx.clone()
        })?;
    }
    if cx.header.api != Api::ApiVersions {
        return Ok(None);
    }
    let fields =
        match decode_request::<ApiVersionsRequest>(cx.version(), Bytes::copy_from_slice(body)) {
            Ok(request) if Identity::is_declared(&request.unknown_tagged_fields) => {
                request.unknown_tagged_fields
            }
            Ok(_) | Err(_) => return Ok(None),
        };
    if !logged_in || cx.peer.forwarded_by.is_some() {
        return Err(ForwardingError::OutOfTurn);
    }
    authorize(cx)?;
    let (principal, address, is_node) = match Identity::from_fields(&fields) {
        Some(Identity::Node) => (cx.peer.principal.clone(), cx.peer.address, true),
        Some(Identity::User { name, address }) => {
            (Principal::user(&name), address.to_canonical(), false)
        }
        None => return Err(ForwardingError::Malformed),
    };
    let peer = Peer {
        forwarded_by: Some(Arc::clone(&cx.peer)),
        is_node,
        ..Peer::new(cx.peer.listener.clone(), address, principal)
    };
    // Do not audit a client inside this node that declares the node's authority: it has that
    // already.
    if !(is_node && cx.peer.is_node) {
        audit::declared(&peer, &cx.header);
    }
    Ok(Some(Arc::new(peer)))
}

fn authorize(cx: &RequestContext) -> Result<(), ForwardingError> {
    if cx.config().server.listeners.inter_broker.as_ref() != Some(&cx.peer.listener) {
        return Err(ForwardingError::WrongListener);
    }
    cx.authorize(Operation::ClusterAction, Resource::CLUSTER)
        .map_err(|_| ForwardingError::NotAuthorized)
}
