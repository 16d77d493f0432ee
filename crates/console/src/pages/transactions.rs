//! The list of transactional ids, with open transactions first.

use askama::Template;
use axum::{Form, extract::Query, response::Response};
use futures::future::join_all;

use ottla_access::{Operation, Resource};
use ottla_client::{TransactionDescription, TransactionListing};

use super::{
    params::{Pager, Params},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::{self, Figure},
};

#[derive(Template)]
#[template(path = "transactions.html")]
struct List<'a> {
    cx: &'a Context,
    params: &'a Params,
    outage: Option<String>,
    rows: Vec<Row>,
    pager: Pager,
}

struct Row {
    id: String,
    listing: TransactionListing,
    open: Option<TransactionDescription>,
    may_abort: bool,
}

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "page"])?;
    let (cx, image, admin) = (&cx, cx.image(), &sources::reader(&cx));
    let brokers: Vec<_> = image
        .live_brokers()
        .map(|broker| broker.broker_id)
        .collect();
    let calls = brokers
        .into_iter()
        .map(|broker| async move { (broker, admin.list_transactions_on(broker).await) });
    let (mut listed, mut unreachable) = (Vec::new(), Vec::new());
    for (broker, response) in join_all(calls).await {
        match response {
            Ok(rows) => listed.extend(rows),
            Err(_) => unreachable.push(broker.get()),
        }
    }
    let matches = params.matcher();
    listed.retain(|(id, _)| matches(id));
    listed.sort_by(|a, b| (!is_open(&a.1), &a.0).cmp(&(!is_open(&b.1), &b.0)));
    let pager = params.paginate("page", &mut listed);
    let rows = listed.into_iter().map(|(id, listing)| async move {
        let open = match is_open(&listing) {
            true => admin.describe_transaction(&id).await.ok(),
            false => None,
        };
        let may_abort = listing.state == "Ongoing"
            && sources::may(cx, Operation::Write, Resource::transactional_id(&id));
        Row {
            id,
            listing,
            open,
            may_abort,
        }
    });
    let rows = join_all(rows).await;
    render(&List {
        cx,
        params: &params,
        outage: sources::outage(&image, &unreachable),
        rows,
        pager,
    })
}

fn is_open(listing: &TransactionListing) -> bool {
    listing.state == "Ongoing" || listing.state.starts_with("Prepare")
}

/// Fences the producer, so that the coordinator aborts its transaction in all partitions.
pub(super) async fn abort(cx: Context, Form(params): Form<Params>) -> Result<Response, PageError> {
    cx.admin().fence_producer(params.get("id")).await?;
    Ok(cx.redirect("transactions"))
}
