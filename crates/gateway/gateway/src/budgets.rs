//! The gateway's shared resources, as listed in `docs/reference/limits.md` (guarantee
//! `tenant-fairness`).
//!
//! Memory is capped or charged where it is allocated. An incomplete frame is charged as it arrives,
//! so that a slow client does not hold its whole length. Batches that wait for a slow disk are
//! charged to their topic's owner and not to their request, or one hung disk would take all of a
//! tenant's request memory.

use std::sync::Arc;

use tokio::time::{Instant, timeout_at};

use ottla_broker::ControllerError;
use ottla_budget::Budget;
use ottla_config::NetworkConfig;
use ottla_ledger::{Tenant, Usage};
use ottla_wire::Api;

use crate::connection::MemoryBudget;

/// The memory that one decompression may use.
const DECOMPRESSION_BYTES_MAX: u64 = 256 << 20;
/// A request may decompress to this fraction of the node's memory. Recompression, compaction and the
/// console each hold up to three times the size of a batch's records.
const DECOMPRESSED_DIVISOR: u64 = 32;
/// Enlarged receive buffers may take this fraction of the node's memory.
const RECEIVE_BUFFERS_DIVISOR: u64 = 8;

/// The limited resources that requests and connections acquire and release. Each budget is shared
/// fairly between tenants.
pub(crate) struct Budgets {
    pub(crate) memory: Arc<MemoryBudget>,
    /// The bytes of the receive buffers that the kernel has enlarged.
    pub(crate) receive_buffers: Budget,
    /// Time slices on the network threads, for connections that need more than one slice in a row.
    pub(crate) network_turns: Budget,
    /// Large requests that are decoded or answered on a blocking thread.
    pub(crate) large_requests: Budget,
    /// Produce requests that are decompressed on a blocking thread (guarantee `bounded-resources`).
    pub(crate) decompressions: Budget,
    /// The most that the batches of one Produce request may decompress to on this node.
    pub(crate) decompressed_bytes_max: usize,
    /// Produce requests whose records are validated against schemas on a blocking thread.
    pub(crate) schema_checks: Budget,
    /// TLS handshakes that are computing on a blocking thread.
    pub(crate) handshakes: Budget,
    /// Disk reads for unsent responses whose records have been evicted from the page cache.
    pub(crate) rereads: Budget,
    /// Regular expressions that are evaluated on a blocking thread.
    pub(crate) patterns: Budget,
    /// ListGroups, ListTransactions and DescribeProducers responses that are being built. Each can
    /// have millions of rows.
    listings: Budget,
    /// OffsetFetch requests in progress. They have their own budget, so that consumers do not wait
    /// behind admin clients.
    offset_fetches: Budget,
    /// Admin requests in progress that can name any number of groups, transactions or configs.
    bulk_requests: Budget,
    /// Requests for the diagnosis of groups. Each makes every broker look at all its connections.
    diagnoses: Budget,
    /// Calls to the controller that await a response. The controller accepts 256 calls at a time
    /// from all brokers together.
    pub(crate) controller_calls: Budget,
    /// Lookups by timestamp that are queued for the broker's I/O threads.
    pub(crate) offset_lookups: Budget,
    /// Produce requests that wait for a metadata update.
    pub(crate) metadata_waits: Budget,
    /// Topics that are being created automatically.
    pub(crate) auto_creations: Budget,
}

impl Budgets {
    /// Creates the budgets. Must be called on the Tokio runtime of the network threads, because
    /// some budgets are sized by its number of workers.
    pub(crate) fn new(network: &NetworkConfig) -> Budgets {
        let threads = tokio::runtime::Handle::current().metrics().num_workers();
        let request_bytes = network.queued_max_request_bytes;
        let request_bytes = request_bytes.map(|bytes| bytes.max(network.socket_request_max_bytes));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let memory_bytes = ottla_budget::memory_limit();
        let decompressions = decompressions_max(cores, memory_bytes);
        let decompressed_bytes = memory_bytes.unwrap_or(u64::MAX) / DECOMPRESSED_DIVISOR;
        let receive_bytes = memory_bytes.unwrap_or(u64::MAX) / RECEIVE_BUFFERS_DIVISOR;
        let receive_bytes = usize::try_from(receive_bytes).unwrap_or(usize::MAX);
        let blocking_jobs = (cores / 2).clamp(1, 3);
        Budgets {
            memory: MemoryBudget::new(request_bytes),
            receive_buffers: Budget::new("receive_buffer_bytes", receive_bytes),
            network_turns: slots("network_turns", threads),
            large_requests: slots("large_requests", blocking_jobs),
            decompressions: slots("decompressions", decompressions),
            decompressed_bytes_max: usize::try_from(decompressed_bytes).unwrap_or(usize::MAX),
            schema_checks: slots("schema_checks", blocking_jobs),
            handshakes: slots("tls_handshakes", threads.div_ceil(2)),
            rereads: slots("response_rereads", 3),
            patterns: slots("patterns", 1),
            listings: slots("listing_slots", 1),
            offset_fetches: slots("offset_fetches", 3),
            bulk_requests: slots("bulk_requests", 3),
            diagnoses: slots("diagnoses", 3),
            controller_calls: slots("controller_calls", 12),
            offset_lookups: slots("offset_lookups", 24),
            metadata_waits: slots("metadata_waits", 63),
            auto_creations: slots("auto_creations", 99),
        }
    }

    pub(crate) fn usage(&self) -> Vec<Usage> {
        let slots = [
            &self.receive_buffers,
            &self.network_turns,
            &self.large_requests,
            &self.decompressions,
            &self.schema_checks,
            &self.handshakes,
            &self.rereads,
            &self.patterns,
            &self.listings,
            &self.offset_fetches,
            &self.bulk_requests,
            &self.diagnoses,
            &self.controller_calls,
            &self.offset_lookups,
            &self.metadata_waits,
            &self.auto_creations,
        ];
        let mut all = Vec::from(slots.map(Budget::usage));
        all.extend(self.memory.usage());
        all
    }

    /// Returns the budget that limits concurrent requests of `api`, or `None` if there is no limit.
    /// An API has one if a small request can cause a large response or many coordinator calls.
    pub(crate) fn response_slots(&self, api: Api) -> Option<&Budget> {
        match api {
            Api::OffsetFetch => Some(&self.offset_fetches),
            Api::ListGroups | Api::ListTransactions | Api::DescribeProducers => {
                Some(&self.listings)
            }
            Api::DiagnoseGroups => Some(&self.diagnoses),
            Api::DeleteGroups | Api::DescribeClients => Some(&self.bulk_requests),
            _ => is_bulk_description(api).then_some(&self.bulk_requests),
        }
    }
}

/// Runs a controller call while holding one of `slots`. Times out if no slot is free by `deadline`.
pub(crate) async fn in_slot<T>(
    slots: &Budget,
    tenant: &Tenant,
    deadline: Instant,
    call: impl Future<Output = Result<T, ControllerError>>,
) -> Result<T, ControllerError> {
    let slot = timeout_at(deadline, slots.acquire(tenant, 1)).await;
    let _slot = slot.map_err(|_| ControllerError::TimedOut)?;
    call.await
}

/// Returns whether a request of `api` can name any number of resources, each of which gets a long
/// description in the response.
pub(crate) fn is_bulk_description(api: Api) -> bool {
    matches!(
        api,
        Api::DescribeConfigs
            | Api::DescribeGroups
            | Api::ConsumerGroupDescribe
            | Api::ShareGroupDescribe
            | Api::StreamsGroupDescribe
            | Api::DescribeShareGroupOffsets
            | Api::DescribeTransactions
    )
}

/// Returns the smallest budget in which one tenant gets `share` slots. A tenant may hold three
/// quarters of a budget.
fn slots(resource: &'static str, share: usize) -> Budget {
    Budget::new(resource, (share * 4).div_ceil(3))
}

/// Returns how many decompressions a tenant may run: three for every four cores, as far as a quarter
/// of the memory allows (guarantee `bounded-resources`).
fn decompressions_max(cores: usize, memory_bytes: Option<u64>) -> usize {
    let fitting = memory_bytes.unwrap_or(0) / 4 / DECOMPRESSION_BYTES_MAX;
    let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
    (cores * 3 / 4).min(fitting).clamp(1, 16)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn controller_calls_beyond_a_tenants_share_time_out_and_delay_no_other_tenant() {
        let budget = slots("slots", 1);
        let now = Instant::now();
        let greedy = Tenant::named("greedy");
        let modest = Tenant::named("modest");
        let mut stuck = Box::pin(in_slot::<()>(&budget, &greedy, now, std::future::pending()));
        assert!((&mut stuck).now_or_never().is_none());
        let call = |tenant| in_slot(&budget, tenant, now, async { Ok(()) });
        assert!(matches!(
            call(&greedy).await,
            Err(ControllerError::TimedOut)
        ));
        assert!(call(&modest).await.is_ok());
    }

    #[test]
    fn decompressions_follow_the_cores_and_the_memory() {
        for (cores, mebibytes, expected) in [
            (2, 65_536, 1),
            (8, 32_768, 6),
            (8, 2_048, 2),
            (64, 512, 1),
            (64, 262_144, 16),
        ] {
            assert_eq!(decompressions_max(cores, Some(mebibytes << 20)), expected);
        }
    }

    #[test]
    fn a_tenant_gets_its_slots_and_leaves_one_for_another() {
        for share in 1..100 {
            let budget = slots("slots", share);
            let greedy = Tenant::named("greedy");
            let held = Vec::from_iter(std::iter::from_fn(|| budget.try_acquire(&greedy, 1).ok()));
            assert_eq!(held.len(), share);
            assert!(budget.try_acquire(&Tenant::named("modest"), 1).is_ok());
        }
    }
}
