//! DescribeProducers: returns the producer state of local replicas (KIP-664).

use std::collections::BTreeSet;

use ottla_broker::ActiveProducer;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, error_code, lookup, reject},
};
use ottla_types::{Offset, PartitionId};
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeProducersRequest, DescribeProducersResponse,
        describe_producers_response::{PartitionResponse, ProducerState, TopicResponse},
    },
};

/// Describes the partitions sequentially, to limit the load on the shard threads. A duplicate
/// partition is rejected, so the broker's limit on producer state also bounds the response.
pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let image = cx.image();
    let mut seen = BTreeSet::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut rows = Vec::with_capacity(topic.partition_indexes.len());
        let found = ottla_types::validate_topic_name(&topic.name)
            .map_err(error_code::topic_name)
            .and_then(|()| cx.topic_by_name(&image, &topic.name));
        for index in topic.partition_indexes {
            let row = PartitionResponse::default().with_partition_index(index);
            let id = found.and_then(|topic| lookup::partition(topic, index));
            rows.push(match describe(cx, id, &mut seen).await {
                Ok(producers) => row.with_active_producers(producers.iter().map(state).collect()),
                Err(Rejection { code, message }) => row
                    .with_error_code(code.code())
                    .with_error_message(Some(message.into())),
            });
        }
        let result = TopicResponse::default().with_name(topic.name);
        topics.push(result.with_partitions(rows));
    }
    DescribeProducersResponse::default().with_topics(topics)
}

async fn describe(
    cx: &RequestContext,
    id: Result<PartitionId, ErrorCode>,
    seen: &mut BTreeSet<PartitionId>,
) -> Result<Vec<ActiveProducer>, Rejection> {
    let id = id.or_else(|code| match code {
        ErrorCode::TopicAuthorizationFailed => Err(denial(code)),
        code => reject(code, "the partition does not exist"),
    })?;
    if !seen.insert(id) {
        return reject(ErrorCode::InvalidRequest, "duplicate partition in request");
    }
    let producers = cx.broker().describe_producers(id).await;
    producers.map_err(|error| Rejection::new(error_code::describe_producers(&error), error))
}

fn state(producer: &ActiveProducer) -> ProducerState {
    ProducerState::default()
        .with_producer_id(producer.producer_id.get().into())
        .with_producer_epoch(producer.producer_epoch.get().into())
        .with_last_sequence(producer.last_sequence.unwrap_or(-1))
        .with_last_timestamp(producer.last_timestamp)
        .with_coordinator_epoch(producer.coordinator_epoch.unwrap_or(-1))
        .with_current_txn_start_offset(producer.transaction_start_offset.map_or(-1, Offset::get))
}
