//! The list of connected clients, and the metrics that one client has pushed (KIP-714).

use askama::Template;
use axum::{
    extract::{Path, Query},
    response::Response,
};

use ottla_client::{DescribedClient, TopicId, explain_risk};

use super::{
    params::{Pager, Params},
    sorting::{Column, MAIN, Sorted},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
};

#[derive(Template)]
#[template(path = "clients.html")]
struct List<'a> {
    cx: &'a Context,
    params: &'a Params,
    gaps: Vec<String>,
    rows: Vec<DescribedClient>,
    table: Sorted,
}

impl List<'_> {
    fn has_errors(&self) -> bool {
        self.rows.iter().any(|row| !row.errors.is_empty())
    }
}

const COLUMNS: &[Column<DescribedClient>] = &[
    Column::Text("client", |row| Some(row.client_id.to_string())),
    Column::Text("user", |row| Some(row.principal.to_string())),
    Column::Text("address", |row| Some(row.address.to_string())),
    Column::Text("software", |row| {
        Some(format!("{} {}", row.software, row.version))
    }),
    Column::Amount("connections", |row| row.connections.whole()),
    Column::Amount("age", |row| row.age_ms.whole()),
    Column::Amount("risks", |row| row.risks.len().whole()),
];

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "sort", "order", "page"])?;
    let found = sources::reader(&cx).describe_clients(None).await?;
    let mut rows = found.clients;
    let matches = params.matcher();
    rows.retain(|client| {
        let texts = [
            &client.client_id,
            &client.principal,
            &client.address,
            &client.software,
        ];
        texts
            .into_iter()
            .chain(&client.risks)
            .any(|text| matches(text))
    });
    render(&List {
        cx: &cx,
        params: &params,
        gaps: found.gaps,
        table: MAIN.show(&params, &mut rows, COLUMNS)?,
        rows,
    })
}

/// Returns the client instance id as a [`TopicId`], because both are UUIDs that Kafka prints in the
/// same base64 notation.
fn instance(client: &DescribedClient) -> Option<TopicId> {
    TopicId::new(client.instance_id)
}

#[derive(Template)]
#[template(path = "client.html")]
struct Details<'a> {
    cx: &'a Context,
    params: &'a Params,
    id: TopicId,
    client: DescribedClient,
    pager: Pager,
}

pub(super) async fn show(
    cx: Context,
    Path(id): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    params.allow(&["q", "page", "user"])?;
    let missing = || {
        PageError::not_found(format!(
            "No client with the instance id {id} pushes metrics."
        ))
    };
    let id: TopicId = id.parse().map_err(|_| missing())?;
    let mut found = sources::reader(&cx)
        .describe_clients(Some(id.uuid()))
        .await?;
    found
        .clients
        .retain(|client| client.principal.as_str() == params.get("user"));
    let mut client = found.clients.pop().ok_or_else(missing)?;
    let matches = params.matcher();
    client.metrics.retain(|metric| {
        let mut topics = metric
            .labels
            .iter()
            .filter(|label| label.name.as_str() == "topic");
        matches(&metric.name) && topics.all(|label| sources::sees_topic(&cx, &label.value))
    });
    render(&Details {
        cx: &cx,
        params: &params,
        id,
        pager: params.paginate("page", &mut client.metrics),
        client,
    })
}
