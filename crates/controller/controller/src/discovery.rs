//! Finds the node ids behind `controller.quorum.bootstrap.servers`, before the controller starts.
//!
//! A running controller reports its id through `Identify`, and one that waits to open its store in its
//! refusal. A controller that is still discovering responds to every call with UNAVAILABLE, which all
//! callers retry, and adds its id as gRPC metadata. Nothing here touches the disk.

use std::{io, time::Duration};

use tokio::time::Instant;
use tonic::Status;

use ottla_rpc::{
    Connector,
    raft::{IdentifyRequest, raft_client::RaftClient},
    waiting::identity_in,
};
use ottla_types::BrokerId;

use crate::{
    listener::{ControllerListener, accept_all},
    waiting::refuse_while,
};

const NODE_ID: &str = "ottla-node-id";
/// The header with a random number by which a process recognizes itself, even if another process
/// has the same node id.
const PROCESS_ID: &str = "ottla-process-id";
/// Checksum of the bootstrap list. Controllers with different lists could form different quorums.
const LIST_CHECKSUM: &str = "ottla-list-checksum";
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const FIRST_WARNING: Duration = Duration::from_secs(1);
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The controller at a bootstrap address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Discovered {
    /// The controller's `node.id`.
    pub node_id: BrokerId,
    pub is_self: bool,
}

/// Waits until every `host:port` has reported its node id, and meanwhile reports `node_id` on
/// `listeners`. The results are in the order of `addresses`.
/// A controller that is discovering too counts only if it has the same `list_checksum`.
///
/// # Errors
/// If the listener cannot be served.
pub async fn discover(
    node_id: BrokerId,
    listeners: Vec<ControllerListener>,
    connector: &Connector,
    addresses: &[String],
    list_checksum: u32,
) -> io::Result<Vec<Discovered>> {
    let me = Responder {
        node_id,
        process_id: rand::random(),
        list_checksum,
    };
    let calls = addresses
        .iter()
        .map(|address| me.wait_for(connector, address));
    let found = futures::future::join_all(calls);
    refuse_while(&mut accept_all(listeners)?, me.refusal(), found).await
}

/// Returns whether the status comes from a controller that is still in [`discover`].
pub(crate) fn is_discovering(status: &Status) -> bool {
    status.metadata().contains_key(NODE_ID)
}

#[derive(Clone, Copy)]
struct Responder {
    node_id: BrokerId,
    process_id: u64,
    list_checksum: u32,
}

impl Responder {
    async fn wait_for(self, connector: &Connector, address: &str) -> Discovered {
        let mut warn_at = Instant::now() + FIRST_WARNING;
        loop {
            let error =
                match tokio::time::timeout(CALL_TIMEOUT, self.identify(connector, address)).await {
                    Ok(Ok(found)) => return found,
                    Ok(Err(status)) => status.message().to_owned(),
                    Err(elapsed) => elapsed.to_string(),
                };
            if Instant::now() >= warn_at {
                tracing::warn!(address, error, "waiting for a bootstrap controller");
                warn_at = Instant::now() + WARN_INTERVAL;
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn identify(self, connector: &Connector, address: &str) -> Result<Discovered, Status> {
        let channel = connector
            .connect_lazy(address, |endpoint| endpoint)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let request = IdentifyRequest {
            node_id: self.node_id.get(),
            ..IdentifyRequest::default()
        };
        let status = match RaftClient::new(channel).identify(request).await {
            Ok(reply) => {
                return Ok(Discovered {
                    node_id: BrokerId(reply.get_ref().node_id),
                    is_self: false,
                });
            }
            Err(status) => status,
        };
        let field = |name| status.metadata().get(name)?.to_str().ok();
        if field(LIST_CHECKSUM).is_some_and(|theirs| theirs != self.list_checksum.to_string()) {
            return Err(Status::failed_precondition(
                "its controller.quorum.bootstrap.servers differs from this node's",
            ));
        }
        let is_self = field(PROCESS_ID) == Some(&self.process_id.to_string());
        let discovering = field(NODE_ID).and_then(|id| id.parse().ok());
        let waiting = || identity_in(&status).map(|identity| identity.node_id);
        match discovering.or_else(waiting).and_then(BrokerId::new) {
            Some(node_id) => Ok(Discovered { node_id, is_self }),
            None => Err(status),
        }
    }

    fn refusal(self) -> Status {
        let mut status = Status::unavailable("waiting for the other bootstrap controllers");
        let metadata = status.metadata_mut();
        metadata.insert(NODE_ID, self.node_id.get().into());
        metadata.insert(PROCESS_ID, self.process_id.into());
        metadata.insert(LIST_CHECKSUM, self.list_checksum.into());
        status
    }
}
