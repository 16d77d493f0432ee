//! AddOffsetsToTxn: registers a group's partition of `__consumer_offsets` with a transaction
//! (transaction version 1).

use ottla_wire::{
    ErrorCode,
    messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse},
};

use super::add_partitions_to_txn::add;
use crate::context::RequestContext;

pub(super) async fn handle(
    cx: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    // Create the offsets topic if needed: clients look up the group coordinator only afterwards.
    let groups = cx.groups();
    let group_id = &request.group_id;
    drop(
        groups
            .find_coordinator(group_id, cx.default_deadline())
            .await,
    );
    let code = match groups.topic().partition_for(&cx.image(), group_id) {
        Some((partition, _)) => {
            let producer_id = request.producer_id.0;
            let epoch = request.producer_epoch;
            add(
                cx,
                &request.transactional_id,
                producer_id,
                epoch,
                vec![partition],
            )
            .await
        }
        None => ErrorCode::CoordinatorLoadInProgress,
    };
    AddOffsetsToTxnResponse::default().with_error_code(code.code())
}
