//! EndTxn: commits or aborts a transaction. Responds once the decision is durable. The transaction
//! markers are written afterwards.

use ottla_coordinator_runtime::transactions::{EndTxn, TxnError};
use ottla_wire::messages::{EndTxnRequest, EndTxnResponse, ProducerId};

use crate::{
    abandoned::Sender,
    context::RequestContext,
    translate::{error_code, lookup},
};

pub(super) async fn handle(cx: &RequestContext, request: EndTxnRequest) -> EndTxnResponse {
    let bump_epoch = cx.version() >= 5;
    let ended = async {
        let call = EndTxn {
            transactional_id: request.transactional_id.to_string(),
            producer: lookup::producer(request.producer_id.0, request.producer_epoch)?,
            commit: request.committed,
            bump_epoch,
        };
        if !bump_epoch && cx.is_stale(Sender::TransactionControl(call.producer)) {
            return Err(TxnError::Concurrent);
        }
        cx.transactions().coordinator().call(call).await
    };
    let response = EndTxnResponse::default();
    match ended.await {
        Ok(next) if bump_epoch => response
            .with_producer_id(ProducerId(next.id.get()))
            .with_producer_epoch(next.epoch.get()),
        Ok(_) => response,
        Err(error) => response.with_error_code(error_code::transaction(error).code()),
    }
}
