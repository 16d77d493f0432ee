//! DescribeClients: lists this broker's clients. A caller without DESCRIBE on the cluster sees only
//! the clients of its own tenant.

use std::collections::BTreeMap;

use ottla_access::Resource;
use ottla_gateway::{
    RequestContext,
    telemetry::{Connected, Risk},
    translate::Rejection,
};
use ottla_wire::messages::{
    DescribeClientsRequest, DescribeClientsResponse,
    describe_clients_response::{ClientMetric, ClientMetricLabel, DescribedClient},
};

const ROWS_MAX: usize = 10_000;

pub(crate) async fn describe(
    cx: &RequestContext,
    request: DescribeClientsRequest,
) -> Result<DescribeClientsResponse, Rejection> {
    let now = cx.clock().now();
    let sees_all = cx.allows_item(Resource::CLUSTER);
    let mut connections = cx.clients().all();
    connections.retain(|connection| sees_all || connection.identity.tenant == cx.peer.tenant);
    let mut rows = BTreeMap::new();
    let mut is_limited = false;
    for connected in &connections {
        let instance_id = connected.last_push(now).map(|(id, _)| id);
        let wants_metrics = !request.instance_id.is_nil();
        if wants_metrics && instance_id != Some(request.instance_id) {
            continue;
        }
        let Connected {
            identity,
            since,
            client,
        } = &**connected;
        // Any user can push metrics under any instance id, so each principal gets its own row.
        let details = (
            identity.address.ip(),
            &identity.client_id,
            client.software(),
        );
        let key = (&identity.principal, (!wants_metrics).then_some(details));
        if rows.len() == ROWS_MAX && !rows.contains_key(&key) {
            is_limited = true;
            continue;
        }
        let row = rows.entry(key).or_insert_with(|| first_row(connected));
        row.connections += 1;
        row.age_ms = row.age_ms.max(now.ms_since(*since).cast_signed());
        row.instance_id = instance_id.unwrap_or(row.instance_id);
        for risk in Risk::ALL.into_iter().filter(|risk| client.has(*risk)) {
            if !row.risks.contains(&risk.name().into()) {
                row.risks.push(risk.name().into());
            }
        }
        if wants_metrics {
            row.metrics = metrics(cx, connected);
        }
    }
    let response = DescribeClientsResponse::default().with_is_limited(is_limited);
    Ok(response.with_clients(rows.into_values().collect()))
}

fn first_row(
    Connected {
        identity, client, ..
    }: &Connected,
) -> DescribedClient {
    let [software, version] = client.software().map(|text| text.to_owned().into());
    DescribedClient::default()
        .with_principal(identity.principal.clone().into())
        .with_address(identity.address.ip().to_string().into())
        .with_client_id(identity.client_id.clone().into())
        .with_software(software)
        .with_version(version)
}

fn metrics(cx: &RequestContext, connected: &Connected) -> Vec<ClientMetric> {
    let is_hidden = |(name, value): &(String, String)| {
        name == "topic" && !cx.allows_item(Resource::topic(value))
    };
    let mut samples = connected.samples();
    samples.retain(|(series, _)| !series.labels.iter().any(is_hidden));
    let rows = samples.into_iter().map(|(series, value)| {
        let labels = series.labels.iter().cloned().map(|(name, value)| {
            ClientMetricLabel::default()
                .with_name(name.into())
                .with_value(value.into())
        });
        let row = ClientMetric::default().with_name(series.name.clone().into());
        row.with_labels(labels.collect()).with_value(value)
    });
    rows.collect()
}
