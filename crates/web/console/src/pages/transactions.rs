//! The list of transactional ids, with open transactions first.

use askama::Template;
use axum::{Form, extract::Query, response::Response};
use futures::future::join_all;

use ottla_access::{Operation, Resource};
use ottla_client::{TransactionDescription, TransactionListing, TxnState};

use super::{
    params::Params,
    sorting::{Column, MAIN, Sorted},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::{self, Figure},
};

const CONCURRENT_CALLS_MAX: usize = 100;

#[derive(Template)]
#[template(path = "transactions.html")]
struct List<'a> {
    cx: &'a Context,
    params: &'a Params,
    outage: Option<String>,
    rows: Vec<Row>,
    table: Sorted,
}

struct Row {
    id: String,
    listing: TransactionListing,
    open: Option<TransactionDescription>,
    may_abort: bool,
}

const COLUMNS: &[Column<Row>] = &[
    Column::Text("id", |row| Some(row.id.clone())),
    Column::Text("state", |row| Some(row.listing.state.to_string())),
    Column::Ordinal("producer", |row| row.listing.producer_id.get().whole()),
    Column::Ordinal("coordinator", |row| row.listing.coordinator.get().whole()),
    Column::Ordinal("since", |row| row.open.as_ref()?.start_time_ms.whole()),
];

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "sort", "order", "page"])?;
    let cx = &cx;
    let image = cx.image();
    let admin = &sources::reader(cx);
    let brokers: Vec<_> = image
        .live_brokers()
        .map(|broker| broker.broker_id)
        .collect();
    let calls = brokers
        .into_iter()
        .map(|broker| async move { (broker, admin.list_transactions_on(broker).await) });
    let mut listed = Vec::new();
    let mut unreachable = Vec::new();
    for (broker, response) in join_all(calls).await {
        match response {
            Ok(rows) => listed.extend(rows),
            Err(_) => unreachable.push(broker.get()),
        }
    }
    let matches = params.matcher();
    listed.retain(|(id, _)| matches(id));
    listed.sort_by(|a, b| (!is_open(&a.1), &a.0).cmp(&(!is_open(&b.1), &b.0)));
    let rows = listed.into_iter().map(|(id, listing)| Row {
        may_abort: listing.state == TxnState::Ongoing
            && sources::may(cx, Operation::Write, Resource::transactional_id(&id)),
        id,
        listing,
        open: None,
    });
    let mut rows: Vec<Row> = rows.collect();
    let mut loaded = MAIN.rows_to_load(&params, &rows, COLUMNS, &["since"])?;
    loaded.retain(|at| is_open(&rows[*at].listing));
    for chunk in loaded.chunks(CONCURRENT_CALLS_MAX) {
        let calls = chunk
            .iter()
            .map(|at| admin.describe_transaction(&rows[*at].id));
        for (at, described) in chunk.iter().zip(join_all(calls).await) {
            rows[*at].open = described.ok();
        }
    }
    render(&List {
        cx,
        params: &params,
        outage: sources::outage(&image, &unreachable),
        table: MAIN.show(&params, &mut rows, COLUMNS)?,
        rows,
    })
}

fn is_open(listing: &TransactionListing) -> bool {
    listing.state.known().is_some_and(TxnState::is_open)
}

/// Fences the producer, so that the coordinator aborts its transaction in all partitions.
pub(super) async fn abort(cx: Context, Form(params): Form<Params>) -> Result<Response, PageError> {
    cx.admin().fence_producer(params.get("id")).await?;
    Ok(cx.redirect("transactions"))
}
