//! DescribeCluster: returns the cluster id and the brokers (KIP-700).

use ottla_access::Resource;
use ottla_gateway::RequestContext;
use ottla_translate::endpoints::{controller_id, endpoint};
use ottla_wire::{
    ErrorCode,
    messages::{
        BrokerId, DescribeClusterRequest, DescribeClusterResponse,
        describe_cluster_response::DescribeClusterBroker,
    },
};

const ENDPOINTS_OF_BROKERS: i8 = 1;
const ENDPOINTS_OF_CONTROLLERS: i8 = 2;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let reject = |code: ErrorCode, message: &'static str| {
        DescribeClusterResponse::default()
            .with_error_code(code.code())
            .with_error_message(Some(message.into()))
    };
    match request.endpoint_type {
        ENDPOINTS_OF_BROKERS => {}
        ENDPOINTS_OF_CONTROLLERS => {
            let message = "this is a broker listener; controllers do not serve the Kafka protocol";
            return reject(ErrorCode::MismatchedEndpointType, message);
        }
        _ => return reject(ErrorCode::UnsupportedEndpointType, "unknown endpoint type"),
    }
    let (image, listener) = (cx.image(), cx.peer.listener.as_str());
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
    let operations = cx.authorized_operations(
        request.include_cluster_authorized_operations,
        Resource::CLUSTER,
    );
    DescribeClusterResponse::default()
        .with_cluster_id(image.cluster_id.clone().unwrap_or_default().into())
        .with_controller_id(BrokerId(controller_id(
            &image,
            cx.broker().broker_id(),
            listener,
        )))
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(operations)
}
