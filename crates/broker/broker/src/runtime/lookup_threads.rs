//! Shares between tenants the threads of the I/O pool that may search logs and directories (guarantee
//! `tenant-fairness`).

use ottla_budget::{Budget, Lease};
use ottla_ledger::{Tenant, Usage};

/// Permits for half of the I/O pool's threads, and for one more that a second tenant gets at once.
pub(crate) struct LookupThreads(Budget);

impl LookupThreads {
    pub(crate) fn new(io_threads: usize) -> LookupThreads {
        LookupThreads(Budget::new("lookup_threads", (io_threads / 2).max(1) + 1))
    }

    /// Waits for a thread for a client's lookup.
    pub(crate) async fn acquire(&self, tenant: &Tenant) -> Lease {
        self.0.acquire(tenant, 1).await
    }

    /// Waits for a thread for the broker's own work, which counts as one tenant.
    pub(crate) async fn acquire_own(&self) -> Lease {
        self.acquire(&Tenant::named("broker")).await
    }

    pub(crate) fn usage(&self) -> Usage {
        self.0.usage()
    }
}
