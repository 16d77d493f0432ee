//! Metrics of Kafka client connections and requests.

use std::fmt;

use prometheus_client::{
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};

use ottla_gateway::{
    ApiSnapshot, GatewaySnapshot, LATENCY_BUCKETS_SECONDS, Stage, quota::ThrottleSnapshot,
};

use super::encode::{counter_family, gauge_family, metrics};

pub(super) fn encode(encoder: &mut DescriptorEncoder, stats: &GatewaySnapshot) -> fmt::Result {
    requests(encoder, &stats.apis)?;
    throttles(encoder, &stats.throttles)?;
    gauge_family(
        encoder,
        "kafka_server_socket_server_metrics_connection_count",
        "Open client connections, by listener.",
        stats
            .connections
            .iter()
            .map(|(name, open)| ([("listener", name.as_str())], *open)),
    )?;
    metrics! { encoder;
        counter "kafka_server_socket_server_metrics_connection_creation_total"
            = stats.connections_opened,
            "Client connections accepted.";
        counter "kafka_server_socket_server_metrics_successful_authentication_total"
            = stats.logins.succeeded,
            "Client connections that authenticated with TLS or SASL.";
        counter "kafka_server_socket_server_metrics_failed_authentication_total"
            = stats.logins.failed,
            "Client connections that failed the TLS handshake or the SASL login.";
        counter "kafka_server_socket_server_metrics_successful_reauthentication_total"
            = stats.logins.renewed,
            "Successful SASL re-authentications.";
        counter "kafka_server_socket_server_metrics_failed_reauthentication_total"
            = stats.logins.renewals_failed,
            "Failed SASL re-authentications.";
        counter "kafka_server_socket_server_metrics_expired_connections_killed_total"
            = stats.logins.expired,
            "Client connections closed because their SASL session had expired.";
        counter "ottla_gateway_connections_refused_total" = stats.connections_refused,
            "Client connections rejected by a connection limit.";
        counter "ottla_gateway_requests_refused_total" = stats.requests_refused,
            "Rejected request frames that caused their connection to be closed.";
        counter "ottla_gateway_authorization_denied_total" = stats.denials,
            "Operations that the authorizer denied.";
        counter "ottla_gateway_idle_closed_total" = stats.idle_closed,
            "Client connections closed for being idle or stalled.";
        counter "kafka_server_socket_server_metrics_incoming_byte_total" = stats.bytes_read,
            "Bytes read from clients.";
        counter "kafka_server_socket_server_metrics_outgoing_byte_total" = stats.bytes_written,
            "Bytes written to clients.";
    }
}

fn throttles(encoder: &mut DescriptorEncoder, quotas: &[ThrottleSnapshot]) -> fmt::Result {
    let labels = |stats: &ThrottleSnapshot| [("quota", stats.quota)];
    counter_family(
        encoder,
        "ottla_gateway_throttled_total",
        "Requests or connections that were throttled, by quota.",
        quotas.iter().map(|stats| (labels(stats), stats.count)),
    )?;
    counter_family(
        encoder,
        "ottla_gateway_throttle_time_milliseconds_total",
        "Throttle time imposed on clients, by quota.",
        quotas.iter().map(|stats| (labels(stats), stats.total_ms)),
    )
}

fn requests(encoder: &mut DescriptorEncoder, apis: &[ApiSnapshot]) -> fmt::Result {
    let labels = |api: &ApiSnapshot| [("request", api.api)];
    // Unused APIs report zero, so that Prometheus' `rate()` sees their first request.
    counter_family(
        encoder,
        "kafka_network_requestmetrics_requests_total",
        "Completed requests, by API.",
        apis.iter().map(|api| (labels(api), api.requests)),
    )?;
    counter_family(
        encoder,
        "kafka_network_requestmetrics_errors_total",
        "Error codes in responses, by API.",
        apis.iter().map(|api| (labels(api), api.errors)),
    )?;
    let mut latency = encoder.encode_descriptor(
        "kafka_network_requestmetrics_totaltime_seconds",
        "Time from reading a request's last byte to writing its response's last, by API.",
        None,
        MetricType::Histogram,
    )?;
    for api in apis.iter().filter(|api| api.requests > 0) {
        let bounds = LATENCY_BUCKETS_SECONDS.into_iter().chain([f64::INFINITY]);
        let counts = api.buckets[Stage::Total as usize];
        let buckets: Vec<(f64, u64)> = bounds.zip(counts).collect();
        let count = counts.iter().sum();
        latency
            .encode_family(&labels(api))?
            .encode_histogram::<NoLabelSet>(api.total_seconds, count, &buckets, None)?;
    }
    Ok(())
}
