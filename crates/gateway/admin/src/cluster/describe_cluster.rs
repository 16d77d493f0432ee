//! DescribeCluster: returns the cluster id and the brokers (KIP-700), or the controllers (KIP-919).

use ottla_access::{Operation, Resource};
use ottla_gateway::{
    RequestContext,
    translate::DENIED,
    translate::endpoints::{controller_id, endpoint},
};
use ottla_wire::{
    ErrorCode,
    messages::{
        BrokerId, DescribeClusterRequest, DescribeClusterResponse,
        describe_cluster_response::DescribeClusterBroker,
    },
};

const ENDPOINTS_OF_BROKERS: i8 = 1;
const ENDPOINTS_OF_CONTROLLERS: i8 = 2;
const QUORUM_TIMEOUT_MS: i32 = 2_000;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let reject = |code: ErrorCode, message: &'static str| {
        DescribeClusterResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(message.into()))
    };
    let response = match (request.endpoint_type, cx.is_on_controller()) {
        (ENDPOINTS_OF_BROKERS, false) => brokers(cx, &request),
        (ENDPOINTS_OF_CONTROLLERS, true) => {
            match cx.authorize(Operation::Describe, Resource::CLUSTER) {
                Ok(()) => controllers(cx).await,
                Err(code) => return reject(code, DENIED),
            }
        }
        (ENDPOINTS_OF_BROKERS, true) if cx.version() == 0 => {
            return reject(ErrorCode::InvalidRequest, "this is a controller listener");
        }
        (ENDPOINTS_OF_BROKERS, true) => {
            let message = "this is a controller listener: use --bootstrap-controller";
            return reject(ErrorCode::MismatchedEndpointType, message);
        }
        (ENDPOINTS_OF_CONTROLLERS, false) => {
            let message = "this is a broker listener: use --bootstrap-server";
            return reject(ErrorCode::MismatchedEndpointType, message);
        }
        _ => return reject(ErrorCode::UnsupportedEndpointType, "unknown endpoint type"),
    };
    let operations = cx.authorized_operations(
        request.include_cluster_authorized_operations,
        Resource::CLUSTER,
    );
    response
        .with_cluster_id(cx.image().cluster_id.clone().unwrap_or_default().into())
        .with_cluster_authorized_operations(operations)
}

/// Lists the controllers. The response's controller id is the active controller, or -1 if there is
/// none.
async fn controllers(cx: &RequestContext) -> DescribeClusterResponse {
    let quorum = cx
        .describe_quorum(cx.deadline(QUORUM_TIMEOUT_MS))
        .await
        .ok();
    let rows = super::describe_quorum::controllers(cx, quorum.as_ref()).into_iter();
    let rows = rows.map(|(id, address)| {
        DescribeClusterBroker::default()
            .with_broker_id(BrokerId(id.get()))
            .with_host(address.host.into())
            .with_port(address.port.into())
    });
    DescribeClusterResponse::default()
        .with_endpoint_type(ENDPOINTS_OF_CONTROLLERS)
        .with_controller_id(BrokerId(quorum.map_or(-1, |quorum| quorum.leader.get())))
        .with_brokers(rows.collect())
}

fn brokers(cx: &RequestContext, request: &DescribeClusterRequest) -> DescribeClusterResponse {
    let image = cx.image();
    let listener = cx.peer.listener.as_str();
    let listed = image
        .brokers
        .values()
        .filter(|broker| !broker.fenced || (cx.version() >= 2 && request.include_fenced_brokers));
    let brokers = listed.filter_map(|broker| {
        let endpoint = endpoint(broker, listener)?;
        let row = DescribeClusterBroker::default()
            .with_broker_id(BrokerId(broker.broker_id.get()))
            .with_host(endpoint.host.clone().into())
            .with_port(endpoint.port.into())
            .with_rack(broker.rack.clone().map(Into::into));
        Some(row.with_is_fenced(broker.fenced))
    });
    DescribeClusterResponse::default()
        .with_controller_id(BrokerId(controller_id(&image, cx.node_id(), listener)))
        .with_brokers(brokers.collect())
}
