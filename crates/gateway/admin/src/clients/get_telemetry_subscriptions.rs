//! GetTelemetrySubscriptions: tells a client which metrics to push, and how often.

use ottla_gateway::{
    RequestContext,
    translate::{error_code, lookup::fresh_topic_id},
};
use ottla_wire::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};

/// The ids of zstd, LZ4, gzip and Snappy, in Kafka's order of preference.
const CODECS: [i8; 4] = [4, 3, 1, 2];

pub(crate) async fn handle(
    cx: &RequestContext,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let own = Some(request.client_instance_id).filter(|id| !id.is_nil());
    let offer = super::offer(cx, own.unwrap_or_else(|| fresh_topic_id().uuid()));
    let response = GetTelemetrySubscriptionsResponse::default();
    if let Err(error) = cx.peer.client.subscribe(cx.clock().now(), &offer) {
        return response.with_error_code(error_code::telemetry(error).code());
    }
    response
        .with_client_instance_id(offer.instance_id)
        .with_subscription_id(offer.subscription_id)
        .with_accepted_compression_types(CODECS.into())
        .with_push_interval_ms(offer.interval_ms)
        .with_telemetry_max_bytes(super::bytes_max(cx))
        .with_delta_temporality(true)
        .with_requested_metrics(offer.metrics.into_iter().map(Into::into).collect())
}
