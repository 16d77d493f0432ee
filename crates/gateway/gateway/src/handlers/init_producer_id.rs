//! InitProducerId: allocates an id for an idempotent producer, or starts a new epoch of a
//! transactional id (KIP-98, KIP-360).

use ottla_access::{Operation, Resource, ResourceType};
use ottla_coordinator_runtime::transactions::{InitProducer, Producer};
use ottla_types::ProducerEpoch;
use ottla_wire::{
    ErrorCode,
    messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId},
};

use crate::{context::RequestContext, translate::error_code};

pub(super) async fn handle(
    cx: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let (code, id, epoch) = match init(cx, request).await {
        Ok(producer) => (ErrorCode::None, producer.id.get(), producer.epoch.get()),
        Err(code) => (code, -1, -1),
    };
    InitProducerIdResponse::default()
        .with_error_code(code.code())
        .with_producer_id(ProducerId(id))
        .with_producer_epoch(epoch)
}

async fn init(cx: &RequestContext, request: InitProducerIdRequest) -> Result<Producer, ErrorCode> {
    match &request.transactional_id {
        Some(id) => cx.authorize_item(Resource::transactional_id(id))?,
        None if cx.allows_any(Operation::Write, ResourceType::Topic) => {}
        None => cx.authorize(Operation::IdempotentWrite, Resource::CLUSTER)?,
    }
    if (request.producer_id.0 < 0) != (request.producer_epoch < 0) {
        return Err(ErrorCode::InvalidRequest);
    }
    let Some(transactional_id) = request.transactional_id else {
        let id = cx.broker().next_producer_id().await.map_err(|error| {
            tracing::warn!(%error, "allocate producer id");
            // Kafka returns the same retriable error while it waits for a block of producer ids.
            ErrorCode::CoordinatorLoadInProgress
        })?;
        return Ok(Producer {
            id,
            epoch: ProducerEpoch::ZERO,
        });
    };
    let call = InitProducer {
        transactional_id: transactional_id.to_string(),
        timeout_ms: request.transaction_timeout_ms,
        current: Producer::new(request.producer_id.0, request.producer_epoch),
    };
    let coordinator = cx.transactions().coordinator();
    let producer = coordinator.call_as(&cx.peer.tenant, call).await;
    producer.map_err(error_code::transaction)
}
