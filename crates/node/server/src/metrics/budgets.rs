//! Metrics of the resources that tenants share (guarantee `tenant-fairness`). They name no tenant.

use std::fmt;

use ottla_ledger::Usage;
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::{counter_family, gauge_family};

/// The resources without a count of refusals. The controller refuses these requests, and the
/// metadata keeps no counter.
const UNCOUNTED: [&str; 6] = [
    "acl_bytes",
    "broker_config_bytes",
    "group_config_bytes",
    "partitions",
    "quota_bytes",
    "scram_user_bytes",
];

pub(super) fn encode(encoder: &mut DescriptorEncoder, budgets: &[Usage]) -> fmt::Result {
    let labelled = || {
        budgets
            .iter()
            .map(|usage| ([("resource", usage.resource)], usage))
    };
    gauge_family(
        encoder,
        "ottla_budget_capacity",
        "Limit of a shared resource, in its unit.",
        labelled().map(|(labels, usage)| (labels, usage.capacity)),
    )?;
    gauge_family(
        encoder,
        "ottla_budget_used",
        "What all tenants hold of a shared resource.",
        labelled().map(|(labels, usage)| (labels, usage.used)),
    )?;
    gauge_family(
        encoder,
        "ottla_budget_largest_share",
        "What the largest tenant holds of a shared resource.",
        labelled().map(|(labels, usage)| (labels, usage.largest)),
    )?;
    counter_family(
        encoder,
        "ottla_budget_refusals_total",
        "Requests that were refused or delayed because their tenant had used its share.",
        labelled()
            .filter(|(_, usage)| !UNCOUNTED.contains(&usage.resource))
            .map(|(labels, usage)| (labels, usage.refusals)),
    )
}
