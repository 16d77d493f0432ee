//! FindCoordinator: returns the broker that coordinates a group or a transactional id.

use std::time::Duration;

use ottla_access::Resource;
use ottla_metadata::Image;
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode, StrBytes,
    messages::{
        self, FindCoordinatorRequest, FindCoordinatorResponse,
        find_coordinator_response::Coordinator,
    },
};

use crate::{
    context::RequestContext,
    translate::{Rejection, denial, endpoints::live_endpoint},
};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// Maximum time to wait for the successor of a transaction coordinator that appears to be dead.
const ELECTION_WAIT: Duration = Duration::from_millis(500);

pub(super) async fn handle(
    cx: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if cx.version() >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let found = find(cx, request.key_type, &key).await;
            coordinators.push(coordinator(key, found));
        }
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    let one = coordinator(
        StrBytes::new(),
        find(cx, request.key_type, &request.key).await,
    );
    FindCoordinatorResponse::default()
        .with_error_code(one.error_code)
        .with_error_message(one.error_message)
        .with_node_id(one.node_id)
        .with_host(one.host)
        .with_port(one.port)
}

struct Found {
    node_id: BrokerId,
    host: String,
    port: u16,
}

async fn find(cx: &RequestContext, key_type: i8, key: &str) -> Result<Found, Rejection> {
    let authorize = |resource| cx.authorize_item(resource).map_err(denial);
    let found = match key_type {
        GROUP => {
            authorize(Resource::group(key))?;
            cx.record_group(key);
            cx.groups()
                .find_coordinator(key, cx.default_deadline())
                .await
                .ok()
        }
        TRANSACTION => {
            authorize(Resource::transactional_id(key))?;
            transaction_coordinator(cx, key).await
        }
        SHARE if cx.version() >= 6 => {
            let invalid = || {
                Rejection::new(
                    ErrorCode::InvalidRequest,
                    "the key is not GROUP:TOPIC_ID:PARTITION",
                )
            };
            let group_id = group_of_share_key(key).ok_or_else(invalid)?;
            authorize(Resource::group(group_id))?;
            // The group's coordinator also stores its share partitions
            // (docs/internals/coordinators.md#share-state).
            let found = cx
                .groups()
                .find_coordinator(group_id, cx.default_deadline());
            found.await.ok()
        }
        _ => {
            return Err(Rejection::new(
                ErrorCode::InvalidRequest,
                "unknown coordinator type",
            ));
        }
    };
    let node_id = found.ok_or_else(|| {
        Rejection::new(
            ErrorCode::CoordinatorNotAvailable,
            "coordinator not available",
        )
    })?;
    let image = cx.image();
    let (_, endpoint) = live_endpoint(&image, node_id, &cx.peer.listener).ok_or_else(|| {
        Rejection::new(
            ErrorCode::CoordinatorNotAvailable,
            "the coordinator is not on this listener",
        )
    })?;
    Ok(Found {
        node_id,
        host: endpoint.host.clone(),
        port: endpoint.port,
    })
}

fn group_of_share_key(key: &str) -> Option<&str> {
    let (rest, partition) = key.rsplit_once(':')?;
    let (group_id, topic_id) = rest.rsplit_once(':')?;
    let is_valid =
        partition.parse::<i32>().is_ok() && topic_id.parse::<ottla_types::TopicId>().is_ok();
    (is_valid && !group_id.trim().is_empty()).then_some(group_id)
}

/// Returns the coordinator of a transactional id. If the replica stream from that broker has just
/// broken, waits briefly for a new coordinator, so that the client is not sent to a dead broker and
/// does not back off (docs/internals/replication.md#fast-failover).
async fn transaction_coordinator(cx: &RequestContext, key: &str) -> Option<BrokerId> {
    let coordinator = cx.transactions().coordinator();
    coordinator
        .find_coordinator(key, cx.default_deadline())
        .await
        .ok()?;
    let current = |image: &Image| coordinator.topic().coordinator_for(image, key);
    let is_settled = |image: &Image| !current(image).is_some_and(|id| cx.broker().is_suspect(id));
    cx.broker()
        .image_until(is_settled, cx.arrived + ELECTION_WAIT)
        .await;
    current(&cx.image())
}

fn coordinator(key: StrBytes, found: Result<Found, Rejection>) -> Coordinator {
    let row = Coordinator::default().with_key(key);
    match found {
        Ok(Found {
            node_id,
            host,
            port,
        }) => row
            .with_node_id(messages::BrokerId(node_id.get()))
            .with_host(host.into())
            .with_port(port.into())
            // Kafka sets the error message to "NONE" on success, and some clients print it.
            .with_error_message(Some("NONE".into())),
        Err(Rejection { code, message }) => row
            .with_node_id(messages::BrokerId(-1))
            .with_port(-1)
            .with_error_code(code.code())
            .with_error_message(Some(message.into())),
    }
}
