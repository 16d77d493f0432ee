//! DescribeProducers: returns the producer state of local replicas (KIP-664).

use std::collections::BTreeSet;

use ottla_broker::ActiveProducer;
use ottla_metadata::TopicImage;
use ottla_types::{Offset, PartitionId, PartitionIndex};
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeProducersRequest, DescribeProducersResponse,
        describe_producers_response::{PartitionResponse, ProducerState, TopicResponse},
    },
};

use super::{CountErrors, count};
use crate::{context::RequestContext, error_code};

/// Maximum number of producers in one response, about 40 MB.
const PRODUCERS_MAX: usize = 1_000_000;

/// Why the producers of a partition are not told.
struct Refusal {
    code: ErrorCode,
    message: String,
}

/// Describes the partitions sequentially, to limit the load on the shard threads.
pub(super) async fn handle(
    cx: &RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let image = cx.image();
    let (mut seen, mut room) = (BTreeSet::new(), PRODUCERS_MAX);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let found = image.topic(&topic.name).map(AsRef::as_ref);
        let mut rows = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let row = PartitionResponse::default().with_partition_index(index);
            rows.push(match describe(cx, found, index, &mut seen, room).await {
                Ok(producers) => {
                    room -= producers.len();
                    row.with_active_producers(producers.iter().map(state).collect())
                }
                Err(Refusal { code, message }) => row
                    .with_error_code(code.code())
                    .with_error_message(Some(message.into())),
            });
        }
        let answered = TopicResponse::default().with_name(topic.name);
        topics.push(answered.with_partitions(rows));
    }
    DescribeProducersResponse::default().with_topics(topics)
}

async fn describe(
    cx: &RequestContext,
    topic: Option<&TopicImage>,
    index: i32,
    seen: &mut BTreeSet<PartitionId>,
    room: usize,
) -> Result<Vec<ActiveProducer>, Refusal> {
    let refuse = |code, message: &str| Refusal {
        code,
        message: message.to_owned(),
    };
    let partition = PartitionIndex::new(index);
    let (Some(topic), Some(partition)) = (topic, partition) else {
        let code = ErrorCode::UnknownTopicOrPartition;
        return Err(refuse(code, "there is no such partition"));
    };
    let id = PartitionId {
        topic_id: topic.topic_id,
        partition,
    };
    if !seen.insert(id) {
        let code = ErrorCode::InvalidRequest;
        return Err(refuse(code, "the request names the partition twice"));
    }
    let producers = cx.broker().describe_producers(id).await;
    let producers = producers.map_err(|error| Refusal {
        code: error_code::describe_producers(&error),
        message: error.to_string(),
    })?;
    if producers.len() > room {
        let message = "too many producers for one answer: ask for fewer partitions";
        return Err(refuse(ErrorCode::PolicyViolation, message));
    }
    Ok(producers)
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

impl CountErrors for DescribeProducersResponse {
    fn count_errors(&self) -> usize {
        let partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        count(partitions.map(|partition| partition.error_code))
    }
}
