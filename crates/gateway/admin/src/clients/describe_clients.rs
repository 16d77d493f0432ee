//! DescribeClients: lists this broker's clients and their recent errors. A caller without DESCRIBE on the cluster sees only
//! the clients of its own tenant.

use std::{cmp::Reverse, collections::BTreeMap};

use ottla_access::{Operation, Resource};
use ottla_gateway::{
    RequestContext,
    telemetry::{Connected, Risk},
    translate::Rejection,
};
use ottla_monitor::{ClientIdentity, ConnectionErrors, RecentError};
use ottla_wire::messages::{
    DescribeClientsRequest, DescribeClientsResponse,
    describe_clients_response::{ClientError, ClientMetric, ClientMetricLabel, DescribedClient},
};

const ROWS_MAX: usize = 10_000;
/// The most errors of one client in a response; the most recent ones are kept.
const ERRORS_MAX: usize = 8;

/// The clients of a response, up to [`ROWS_MAX`].
#[derive(Default)]
struct Rows {
    rows: BTreeMap<ClientIdentity, DescribedClient>,
    is_limited: bool,
}

impl Rows {
    fn row(&mut self, client: &ClientIdentity) -> Option<&mut DescribedClient> {
        if self.rows.len() == ROWS_MAX && !self.rows.contains_key(client) {
            self.is_limited = true;
            return None;
        }
        let [software, version] = &client.software;
        Some(self.rows.entry(client.clone()).or_insert_with(|| {
            DescribedClient::default()
                .with_principal(client.principal.clone().into())
                .with_address(client.address.to_string().into())
                .with_client_id(client.client_id.clone().into())
                .with_software(software.clone().into())
                .with_version(version.clone().into())
        }))
    }
}

pub(crate) async fn describe(
    cx: &RequestContext,
    request: DescribeClientsRequest,
) -> Result<DescribeClientsResponse, Rejection> {
    let now = cx.clock().now();
    let sees_all = cx.allows_item(Resource::CLUSTER);
    let wants_metrics = !request.instance_id.is_nil();
    let mut connections = cx.clients().all();
    connections.retain(|connection| sees_all || connection.identity.tenant == cx.peer.tenant);
    let mut rows = Rows::default();
    for connected in &connections {
        let instance_id = connected.last_push(now).map(|(id, _)| id);
        if wants_metrics && instance_id != Some(request.instance_id) {
            continue;
        }
        let Connected {
            identity,
            since,
            client,
        } = &**connected;
        let address = identity.address.ip();
        let key = ClientIdentity::new(
            &identity.principal,
            address,
            &identity.client_id,
            client.software(),
        );
        let Some(row) = rows.row(&key) else {
            continue;
        };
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
    if !wants_metrics && cx.version() >= 1 {
        add_errors(cx, &mut rows, sees_all);
    }
    let response = DescribeClientsResponse::default().with_is_limited(rows.is_limited);
    Ok(response.with_clients(rows.rows.into_values().collect()))
}

/// Adds the recent errors, also of clients that have disconnected.
fn add_errors(cx: &RequestContext, rows: &mut Rows, sees_all: bool) {
    let log = &cx.config().activity;
    let now = log.now();
    let mut connections = log.errors();
    connections
        .sort_by_key(|connection| Reverse(connection.errors.last().map(|recent| recent.last_at)));
    for ConnectionErrors { client, errors } in connections {
        let is_own = client.tenant() == cx.peer.tenant;
        let Some(row) = (sees_all || is_own).then(|| rows.row(&client)).flatten() else {
            continue;
        };
        for RecentError {
            error,
            count,
            last_at,
        } in errors.into_iter().rev()
        {
            let mut added = ClientError::default()
                .with_api(error.api.clone().into())
                .with_code(error.code.clone().into())
                .with_count(count.cast_signed())
                .with_age_ms(now.ms_since(last_at).cast_signed());
            if is_own || sees_details(cx, error.resource()) {
                added.resource = error
                    .resource()
                    .map(|resource| resource.to_string())
                    .unwrap_or_default()
                    .into();
                added.reason = error.reason.into();
            }
            let mut known = row.errors.iter_mut();
            let key = (&added.api, &added.code, &added.resource);
            if let Some(known) =
                known.find(|known| (&known.api, &known.code, &known.resource) == key)
            {
                known.count += added.count;
            } else if row.errors.len() < ERRORS_MAX {
                row.errors.push(added);
            }
        }
    }
}

/// Returns whether the caller may see the resource and the reason of another tenant's error. A reason
/// without a resource can quote anything from the request.
fn sees_details(cx: &RequestContext, resource: Option<Resource<'_>>) -> bool {
    match resource {
        Some(resource) => cx.allows(Operation::Describe, resource),
        None => cx.allows(Operation::Alter, Resource::CLUSTER),
    }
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
