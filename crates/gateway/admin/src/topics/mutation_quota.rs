//! The quota on created and deleted partitions, `controller_mutation_rate` (KIP-599).

use ottla_access::QuotaKind::ControllerMutation;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, reject},
};
use ottla_wire::{Api, ErrorCode};

/// Charges each valid item's partitions, and returns the amounts in submission order.
///
/// Once the quota is exhausted, further items are rejected. API versions that predate
/// THROTTLING_QUOTA_EXCEEDED are only throttled.
pub(super) fn charge<T>(
    cx: &RequestContext,
    items: &mut [Result<T, Rejection>],
    partitions: impl Fn(&T) -> usize,
) -> Vec<f64> {
    let Some(throttle) = &cx.throttle else {
        return Vec::new();
    };
    let may_reject = matches!(
        (cx.header.api, cx.version()),
        (Api::CreateTopics, 6..) | (Api::DeleteTopics, 5..) | (Api::CreatePartitions, 3..)
    );
    let mut charges = Vec::new();
    for item in items {
        let Ok(valid) = item else { continue };
        let amount = partitions(valid) as f64;
        if !may_reject {
            throttle.charge(ControllerMutation, amount);
        } else if amount > 0.0 && throttle.charge(ControllerMutation, 0.0) {
            *item = reject(
                ErrorCode::ThrottlingQuotaExceeded,
                "controller_mutation_rate is exceeded",
            );
            continue;
        } else {
            throttle.record(ControllerMutation, amount);
        }
        charges.push(amount);
    }
    charges
}

/// Refunds the items that the controller rejected. An item that timed out may have been applied.
pub(super) fn refund<T>(cx: &RequestContext, charges: &[f64], results: &[Result<T, Rejection>]) {
    for (amount, result) in charges.iter().zip(results) {
        if let (Some(throttle), Err(Rejection { code, .. })) = (&cx.throttle, result)
            && *code != ErrorCode::RequestTimedOut
        {
            throttle.record(ControllerMutation, -amount);
        }
    }
}
