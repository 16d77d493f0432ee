//! ListTransactions: lists the transactional ids that this broker coordinates (KIP-664, KIP-994,
//! KIP-1152).

use std::collections::BTreeSet;

use ottla_access::Resource;
use ottla_coordinator_runtime::{
    Rows,
    transactions::{TxnCoordinator, TxnState},
};
use ottla_gateway::{RequestContext, matching, translate::error_code};
use ottla_types::WallClockMs;
use ottla_wire::{
    ErrorCode,
    messages::{
        ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId,
        list_transactions_response::TransactionState,
    },
};

/// Transient states of Kafka's coordinator. They are valid filters and match nothing.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub(crate) async fn handle(
    cx: &RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let response = ListTransactionsResponse::default();
    let rows = match list(cx, &request).await {
        Ok(rows) => rows,
        Err(code) => return response.with_error_code(code.code()),
    };
    let mut unknown = request.state_filters;
    let known = TxnState::NAMES;
    unknown
        .retain(|name| !known.contains(&name.as_str()) && !UNUSED_STATES.contains(&name.as_str()));
    response
        .with_unknown_state_filters(unknown)
        .with_transaction_states(rows)
}

async fn list(
    cx: &RequestContext,
    request: &ListTransactionsRequest,
) -> Result<Vec<TransactionState>, ErrorCode> {
    let matches = filter(request, cx.broker().time().timestamp);
    let mut rows = Vec::new();
    let visit = |id: String, txn: Summary| {
        if matches(&txn) && cx.allows_item(Resource::transactional_id(&id)) {
            rows.push(row(id, &txn));
        }
    };
    let listed = cx.transactions().coordinator().visit_rows(summaries, visit);
    listed.await.map_err(error_code::transaction)?;
    let Some(pattern) = request
        .transactional_id_pattern
        .clone()
        .filter(|text| !text.is_empty())
    else {
        return Ok(rows);
    };
    matching(cx, pattern.to_string(), rows, |row| &row.transactional_id).await
}

/// The fields of a transactional id's state that the filters and the response need.
struct Summary {
    producer_id: i64,
    state: TxnState,
    started_at: Option<WallClockMs>,
}

fn summaries<'a>(coordinator: &'a TxnCoordinator, after: Option<&str>) -> Rows<'a, Summary> {
    Box::new(coordinator.committed(after).map(|(id, txn)| {
        let summary = Summary {
            producer_id: txn.producer.id.get(),
            state: txn.state,
            started_at: txn.started_at,
        };
        (id.to_owned(), summary)
    }))
}

/// Returns the predicate for the request's state, producer id and duration filters.
fn filter(
    request: &ListTransactionsRequest,
    now: WallClockMs,
) -> impl Fn(&Summary) -> bool + use<> {
    let mut states = TxnState::ALL.to_vec();
    let names = &request.state_filters;
    states
        .retain(|state| names.is_empty() || names.iter().any(|name| name.as_str() == state.name()));
    let producers: BTreeSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let duration_ms = request.duration_filter;
    move |txn| {
        // As in Kafka, an id without a start time counts as started at time -1.
        let started_at = txn.started_at.map_or(-1, |time| time.0);
        states.contains(&txn.state)
            && (producers.is_empty() || producers.contains(&txn.producer_id))
            && (duration_ms < 0 || now.0.saturating_sub(started_at) > duration_ms)
    }
}

fn row(transactional_id: String, txn: &Summary) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(TransactionalId(transactional_id.into()))
        .with_producer_id(ProducerId(txn.producer_id))
        .with_transaction_state(txn.state.name().into())
}
