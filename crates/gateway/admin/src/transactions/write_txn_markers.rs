//! WriteTxnMarkers: lets an operator abort a hanging transaction on a partition (KIP-664).
//!
//! Ottla's coordinators send their markers over gRPC. A commit marker is rejected here, because
//! only a coordinator may decide to commit (guarantee `atomic-transactions`). A marker of
//! transaction version 2 (KIP-1228) is rejected too, because only Kafka's coordinators send it.

use ottla_access::{Operation, Resource};
use ottla_broker::{Acks, AppendCondition, ProduceEntry};
use ottla_coordinator_runtime::transactions::Producer;
use ottla_events::Subject;
use ottla_gateway::{
    RequestContext,
    translate::{error_code, lookup},
};
use ottla_records::EndTransaction;
use ottla_wire::{
    ErrorCode,
    messages::{
        WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        write_txn_markers_request::WritableTxnMarker,
        write_txn_markers_response::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
        },
    },
};

use crate::audit::audit;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let access = if cx.allows(Operation::Alter, Resource::CLUSTER) {
        Ok(())
    } else {
        cx.authorize_item(Resource::CLUSTER)
    };
    let mut response = WriteTxnMarkersResponse::default();
    for marker in &request.markers {
        let mut marker_row =
            WritableTxnMarkerResult::default().with_producer_id(marker.producer_id);
        for topic in &marker.topics {
            let mut topic_row =
                WritableTxnMarkerTopicResult::default().with_name(topic.name.clone());
            for index in &topic.partition_indexes {
                let error = match access {
                    Ok(()) => abort(cx, marker, &topic.name, *index).await.err(),
                    Err(code) => Some(code),
                };
                let row = WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(error.unwrap_or(ErrorCode::None).code());
                topic_row.partitions.push(row);
            }
            marker_row.topics.push(topic_row);
        }
        response.markers.push(marker_row);
    }
    response
}

async fn abort(
    cx: &RequestContext,
    marker: &WritableTxnMarker,
    topic: &str,
    partition: i32,
) -> Result<(), ErrorCode> {
    let id = lookup::partition_by_name(&cx.image(), topic, partition)?;
    let producer = Producer::new(marker.producer_id.0, marker.producer_epoch)
        .filter(|_| !marker.transaction_result && marker.transaction_version < 2)
        .ok_or(ErrorCode::InvalidRequest)?;
    let end = EndTransaction {
        commit: false,
        coordinator_epoch: marker.coordinator_epoch,
    };
    let entry = ProduceEntry::marker(
        id,
        producer.id,
        producer.epoch,
        end,
        cx.broker().time().timestamp,
        AppendCondition::None,
    );
    let audit = audit(
        cx,
        format!(
            "abort the transaction of producer {} on {topic}-{partition}",
            producer.id
        ),
    )
    .about(Subject::Topic(topic.to_owned()));
    let results = cx
        .broker()
        .produce(vec![entry], Acks::All, cx.default_deadline())
        .await;
    let error = results
        .iter()
        .find_map(|result| result.as_ref().err())
        .map(error_code::produce);
    audit.finish(error);
    error.map_or(Ok(()), Err)
}
