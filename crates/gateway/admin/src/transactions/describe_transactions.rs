//! DescribeTransactions: returns the state of transactional ids on their coordinator (KIP-664).

use ottla_access::Resource;
use ottla_coordinator_runtime::transactions::{DescribeTransaction, TxnMetadata};
use ottla_gateway::{
    RequestContext,
    translate::{error_code, first_by},
};
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TopicName,
        describe_transactions_response::{TopicData, TransactionState},
    },
};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    // Describe a repeated id once, so that a small request cannot cause a huge response (guarantee
    // `bounded-resources`).
    let mut ids = request.transactional_ids;
    ids.retain(first_by(Clone::clone));
    let denied = cx.take_denied(&mut ids, |id| Resource::transactional_id(id));
    let mut rows = Vec::from_iter(denied.into_iter().map(|id| {
        TransactionState::default()
            .with_transactional_id(id)
            .with_error_code(ErrorCode::TransactionalIdAuthorizationFailed.code())
    }));
    let calls = ids
        .iter()
        .map(|id| DescribeTransaction {
            transactional_id: id.to_string(),
        })
        .collect();
    let results = cx.transactions().coordinator().call_all(calls).await;
    for (id, result) in ids.iter().zip(results) {
        let mut row = result.map(row).unwrap_or_else(|error| {
            TransactionState::default().with_error_code(error_code::transaction(error).code())
        });
        row.topics
            .retain(|topic| cx.allows_item(Resource::topic(&topic.topic)));
        rows.push(row.with_transactional_id(id.clone()));
    }
    DescribeTransactionsResponse::default().with_transaction_states(rows)
}

fn row(txn: TxnMetadata) -> TransactionState {
    let topics = txn.partitions.into_iter().map(|(topic, partitions)| {
        TopicData::default()
            .with_topic(TopicName(topic.into()))
            .with_partitions(partitions.iter().map(|index| index.get()).collect())
    });
    TransactionState::default()
        .with_transaction_state(txn.state.name().into())
        .with_transaction_timeout_ms(txn.timeout_ms)
        .with_transaction_start_time_ms(txn.started_at.map_or(-1, |time| time.0))
        .with_producer_id(ProducerId(txn.producer.id.get()))
        .with_producer_epoch(txn.producer.epoch.get())
        .with_topics(topics.collect())
}
