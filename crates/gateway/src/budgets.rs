//! The gateway's shared resources, as listed in `docs/reference/limits.md`.

use std::sync::Arc;

use ottla_budget::{Budget, Usage};
use ottla_config::NetworkConfig;

use crate::{connection::MemoryBudget, context::Shared};

/// The budgets that requests and connections hold for a while.
pub(crate) struct Budgets {
    pub(crate) memory: Arc<MemoryBudget>,
    /// Busy connections that run on a network thread.
    pub(crate) network_turns: Budget,
    /// Large requests that are decoded or answered on a blocking thread.
    pub(crate) large_requests: Budget,
    /// Produce requests that are decompressed on a blocking thread.
    pub(crate) decompressions: Budget,
    /// Produce requests whose records are validated against schemas on a blocking thread.
    pub(crate) schema_checks: Budget,
    /// Regular expressions that are evaluated on a blocking thread.
    pub(crate) patterns: Budget,
    /// Listings that are being built. Each can have millions of rows.
    pub(crate) listings: Budget,
    /// Lookups by timestamp that are queued for the broker's I/O threads.
    pub(crate) offset_lookups: Budget,
    /// Produce requests that wait for a metadata update.
    pub(crate) metadata_waits: Budget,
    /// Topics that are being created automatically.
    pub(crate) auto_creations: Budget,
}

impl Budgets {
    /// Must be called on the runtime of the network threads.
    pub(crate) fn new(network: &NetworkConfig) -> Budgets {
        let threads = tokio::runtime::Handle::current().metrics().num_workers();
        let request_bytes = network.queued_max_request_bytes;
        let request_bytes = request_bytes.map(|bytes| bytes.max(network.socket_request_max_bytes));
        Budgets {
            memory: MemoryBudget::new(request_bytes),
            network_turns: slots("network_turns", threads),
            large_requests: slots("large_requests", blocking_jobs_max()),
            decompressions: slots("decompressions", blocking_jobs_max()),
            schema_checks: slots("schema_checks", blocking_jobs_max()),
            patterns: slots("patterns", 1),
            listings: slots("listing_slots", 1),
            offset_lookups: slots("offset_lookups", 24),
            metadata_waits: slots("metadata_waits", 63),
            auto_creations: slots("auto_creations", 99),
        }
    }
}

/// Returns the smallest budget in which one tenant gets `share` slots.
fn slots(resource: &'static str, share: usize) -> Budget {
    Budget::new(resource, (share * 4).div_ceil(3))
}

/// Returns how many jobs of one kind a tenant may run on blocking threads: half the cores, but at
/// most three, because a decompression may use 256 MiB.
fn blocking_jobs_max() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores / 2).clamp(1, 3)
}

/// Returns the usage of every resource of the gateway.
pub(crate) fn usage(shared: &Shared) -> Vec<Usage> {
    let budgets = &shared.budgets;
    let slots = [
        &budgets.network_turns,
        &budgets.large_requests,
        &budgets.decompressions,
        &budgets.schema_checks,
        &budgets.patterns,
        &budgets.listings,
        &budgets.offset_lookups,
        &budgets.metadata_waits,
        &budgets.auto_creations,
    ];
    let mut all = Vec::from(slots.map(Budget::usage));
    all.extend(budgets.memory.usage());
    all.extend(shared.connections.usage());
    all.extend(shared.sessions.usage());
    all.extend(shared.shares.session_usage());
    all
}

#[cfg(test)]
mod tests {
    use ottla_budget::Tenant;

    use super::*;

    #[test]
    fn x20_a_tenant_gets_its_slots_and_leaves_one_for_another() {
        for share in 1..100 {
            let (budget, greedy) = (slots("slots", share), Tenant::named("greedy"));
            let held = Vec::from_iter(std::iter::from_fn(|| budget.try_acquire(&greedy, 1).ok()));
            assert_eq!(held.len(), share);
            assert!(budget.try_acquire(&Tenant::named("modest"), 1).is_ok());
        }
    }
}
