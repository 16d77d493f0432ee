//! The connected clients and their metrics (KIP-714).

pub(crate) mod describe_clients;
pub(crate) mod get_telemetry_subscriptions;
pub(crate) mod push_telemetry;

use uuid::Uuid;

use ottla_gateway::{RequestContext, telemetry::Offer};

fn offer(cx: &RequestContext, instance_id: Uuid) -> Offer {
    let image = cx.image();
    let subscriptions = image.subscriptions().map(|(_, configs)| configs);
    cx.clients()
        .offer(subscriptions, instance_id, &cx.identity(), &cx.peer.client)
}

/// Returns `telemetry.max.bytes`.
fn bytes_max(cx: &RequestContext) -> i32 {
    let value = cx.config().server.statics().value("telemetry.max.bytes");
    value.and_then(|text| text.parse().ok()).unwrap_or_default()
}
