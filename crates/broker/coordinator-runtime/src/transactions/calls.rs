//! The calls of the transaction coordinator.

use ottla_coordinator::{
    ReplyToken,
    transaction::{
        AddPartitions, EndTxn, ImportProducer, InitProducer, Producer, TxnCoordinator, TxnError,
        TxnMetadata, TxnReply, TxnRequest,
    },
};
use ottla_types::PartitionId;

use crate::{
    call::{Call, Served},
    machine::Context,
};

/// Returns the state of a transactional id, or fails with `NotFound`.
pub struct DescribeTransaction {
    pub transactional_id: String,
}

/// Implements [`Call`] from a conversion to [`TxnRequest`] and the expected [`TxnReply`] variant.
macro_rules! call {
    ($call:ty, $request:expr, $reply:ident($response:ty)) => {
        impl Call<TxnCoordinator> for $call {
            type Response = $response;
            const CONFIRM_LEADERSHIP: bool = true;

            fn key(&self) -> &str {
                &self.transactional_id
            }

            fn validate(&self) -> Result<(), TxnError> {
                match i16::try_from(self.transactional_id.len()) {
                    Ok(1..) => Ok(()),
                    _ => Err(TxnError::InvalidTransactionalId),
                }
            }

            fn serve(
                self,
                coordinator: &mut TxnCoordinator,
                cx: Context<'_>,
                token: ReplyToken,
            ) -> Served<TxnCoordinator, $response> {
                coordinator.handle(cx.now, &cx, $request(self), token);
                Served::Deferred(|reply| match reply {
                    Ok(TxnReply::$reply(response)) => Some(Ok(response)),
                    Ok(_) => None,
                    Err(error) => Some(Err(error)),
                })
            }
        }
    };
}

call!(InitProducer, TxnRequest::Init, Producer(Producer));
call!(AddPartitions, TxnRequest::Add, Missing(Vec<PartitionId>));
call!(EndTxn, TxnRequest::End, Producer(Producer));
call!(ImportProducer, TxnRequest::Import, Producer(Producer));
call!(DescribeTransaction, describe, Metadata(TxnMetadata));

fn describe(call: DescribeTransaction) -> TxnRequest {
    TxnRequest::Describe(call.transactional_id)
}
