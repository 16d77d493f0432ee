//! ListTransactions: lists the transactional ids that this broker coordinates (KIP-664, KIP-994,
//! KIP-1152).

use std::collections::BTreeSet;

use ottla_access::Resource;
use ottla_coordinator_runtime::transactions::{TxnMetadata, TxnState};
use ottla_types::WallClockMs;
use ottla_wire::{
    ErrorCode,
    messages::{
        ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId,
        list_transactions_response::TransactionState,
    },
};

use super::{CountErrors, count};
use crate::{context::RequestContext, error_code, pattern::matching};

/// Transient states of Kafka's coordinator. They are valid filters and match nothing.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub(super) async fn handle(
    cx: &RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let response = ListTransactionsResponse::default();
    let rows = match list(cx, &request).await {
        Ok(rows) => rows,
        Err(code) => return response.with_error_code(code.code()),
    };
    let mut unknown = request.state_filters;
    let known = TxnState::ALL.map(TxnState::as_str);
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
    let rows = cx.transactions().coordinator().scan(move |coordinator| {
        let matching = coordinator.committed(None).filter(|(_, txn)| matches(txn));
        matching.map(|(id, txn)| row(id, txn)).collect()
    });
    let mut rows = rows.await.map_err(error_code::transaction)?;
    rows.retain(|row| cx.allows_item(Resource::transactional_id(&row.transactional_id)));
    let Some(pattern) = request
        .transactional_id_pattern
        .clone()
        .filter(|text| !text.is_empty())
    else {
        return Ok(rows);
    };
    matching(cx, pattern.to_string(), rows, |row| &row.transactional_id).await
}

/// Returns the predicate for the request's state, producer id and duration filters.
fn filter(
    request: &ListTransactionsRequest,
    now: WallClockMs,
) -> impl Fn(&TxnMetadata) -> bool + use<> {
    let (mut states, names) = (TxnState::ALL.to_vec(), &request.state_filters);
    states.retain(|state| {
        names.is_empty() || names.iter().any(|name| name.as_str() == state.as_str())
    });
    let producers: BTreeSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let duration_ms = request.duration_filter;
    move |txn| {
        // As in Kafka, an id without a start time counts as started at time -1.
        let started_at = txn.started_at.map_or(-1, |time| time.0);
        states.contains(&txn.state)
            && (producers.is_empty() || producers.contains(&txn.producer.id.get()))
            && (duration_ms < 0 || now.0.saturating_sub(started_at) > duration_ms)
    }
}

fn row(transactional_id: &str, txn: &TxnMetadata) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(TransactionalId(transactional_id.to_owned().into()))
        .with_producer_id(ProducerId(txn.producer.id.get()))
        .with_transaction_state(txn.state.as_str().into())
}

impl CountErrors for ListTransactionsResponse {
    fn count_errors(&self) -> usize {
        count([self.error_code])
    }
}
