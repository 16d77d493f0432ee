//! PushTelemetry: accepts the metrics of a client (KIP-714).

use ottla_gateway::{RequestContext, telemetry::Push, translate::error_code};
use ottla_wire::messages::{PushTelemetryRequest, PushTelemetryResponse};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: PushTelemetryRequest,
) -> PushTelemetryResponse {
    let offer = super::offer(cx, request.client_instance_id);
    let push = Push {
        subscription_id: request.subscription_id,
        is_terminating: request.terminating,
        compression: request.compression_type,
        payload: &request.metrics,
        bytes_max: super::bytes_max(cx).unsigned_abs() as usize,
    };
    let identity = cx.identity();
    let error = cx
        .clients()
        .push(cx.clock().now(), &identity, &cx.peer.client, &offer, &push)
        .err();
    PushTelemetryResponse::default()
        .with_error_code(error.map_or(0, |error| error_code::telemetry(error).code()))
}
