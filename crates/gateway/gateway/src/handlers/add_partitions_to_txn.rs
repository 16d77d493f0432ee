//! AddPartitionsToTxn: registers partitions with a transaction (transaction version 1).
//!
//! Versions 4 and later are for calls between Kafka brokers. Ottla's brokers use gRPC for those.

use ottla_coordinator_runtime::transactions::{AddPartitions, TxnError};
use ottla_types::PartitionId;
use ottla_wire::{
    ErrorCode,
    messages::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        add_partitions_to_txn_response::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
        },
    },
};

use super::denied::Deny;
use crate::{
    abandoned::Sender,
    context::RequestContext,
    translate::{error_code, lookup},
};

pub(super) async fn handle(
    cx: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let image = cx.image();
    let topics = &request.v3_and_below_topics;
    let found = Vec::from_iter(
        topics
            .iter()
            .map(|topic| cx.topic_by_name(&image, &topic.name)),
    );
    let resolve = |position: usize, index| lookup::partition(found[position]?, index);
    let partitions: Result<Vec<_>, _> = topics
        .iter()
        .enumerate()
        .flat_map(|(position, topic)| {
            topic
                .partitions
                .iter()
                .map(move |index| resolve(position, *index))
        })
        .collect();
    let code = match partitions {
        Ok(partitions) => {
            add(
                cx,
                &request.v3_and_below_transactional_id,
                request.v3_and_below_producer_id.0,
                request.v3_and_below_producer_epoch,
                partitions,
            )
            .await
        }
        Err(_) => ErrorCode::OperationNotAttempted,
    };
    respond(&request, |position, index| {
        resolve(position, index).err().unwrap_or(code)
    })
}

/// Builds the response. `code_of` takes a topic's position in the request and a partition index.
fn respond(
    request: &AddPartitionsToTxnRequest,
    code_of: impl Fn(usize, i32) -> ErrorCode,
) -> AddPartitionsToTxnResponse {
    let topics = request.v3_and_below_topics.iter().enumerate();
    let rows = topics.map(|(position, topic)| {
        let partitions = topic.partitions.iter().map(|index| {
            let code = code_of(position, *index);
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code.code())
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(partitions.collect())
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(rows.collect())
}

/// Adds partitions to a transaction that this broker coordinates, for AddPartitionsToTxn or
/// AddOffsetsToTxn.
pub(super) async fn add(
    cx: &RequestContext,
    transactional_id: &str,
    producer_id: i64,
    producer_epoch: i16,
    partitions: Vec<PartitionId>,
) -> ErrorCode {
    let added = async {
        let call = AddPartitions {
            transactional_id: transactional_id.to_owned(),
            producer: lookup::producer(producer_id, producer_epoch)?,
            partitions,
            verify_only: false,
        };
        if cx.is_stale(Sender::TransactionControl(call.producer)) {
            return Err(TxnError::Concurrent);
        }
        cx.transactions().coordinator().call(call).await
    };
    match added.await {
        Ok(_) => ErrorCode::None,
        Err(error) => error_code::transaction(error),
    }
}

impl Deny for AddPartitionsToTxnRequest {
    fn deny(self, _: i16, code: ErrorCode) -> AddPartitionsToTxnResponse {
        respond(&self, |_, _| code)
    }
}
