//! The memory of requests and unsent responses, shared fairly between tenants (guarantees
//! `bounded-resources`, `tenant-fairness`).
//!
//! A large frame acquires memory for its whole length once [`FREE_BYTES`] of it have arrived. A
//! complete frame then acquires the memory that decoding needs. Large frames, large decoded
//! requests and small requests have separate budgets, so that a tenant's heartbeats never queue
//! behind its own large Produce requests.
//!
//! A response is charged only if the socket does not accept it at once. Its size is unknown until
//! it is built, so a tenant that is over its share of response memory has its requests paused.
//!
//! # Invariants
//! * A request acquires the frame budget before the others, and never waits for a budget while it
//!   holds a part of that budget. So requests cannot deadlock.
//! * A charge is capped at half of its budget. Two such charges never fit together, so each budget
//!   is exceeded by at most one request.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use futures::future::BoxFuture;

use ottla_budget::{Budget, Lease, Tenant, Usage};

/// Bytes of a partial frame that are read without a charge. Longer frames count as large.
pub(crate) const FREE_BYTES: usize = 64 * 1024;
/// A request whose decoded size in bytes exceeds this limit counts as large.
pub(crate) const LARGE_DECODED_BYTES: usize = 1 << 20;
/// The memory of a request besides its frame and decoded form: its header, context and future.
const REQUEST_BYTES: usize = 1024;
/// The capacity of a budget that has no configured limit.
const UNLIMITED_BYTES: usize = usize::MAX >> 4;
/// How often a long poll checks whether other requests wait for its memory. A fetch with the
/// default `fetch.max.wait.ms` of 500 ms ends before the first check.
const LONG_POLL_CHECK: Duration = Duration::from_millis(600);

#[derive(Debug)]
pub(crate) struct MemoryBudget {
    frames: Pool,
    decoded: Pool,
    small: Pool,
    responses: Pool,
    /// The bytes charged to `responses`, in a counter that can be read without that budget's lock.
    unsent: AtomicUsize,
    is_limited: bool,
}

#[derive(Debug)]
struct Pool {
    budget: Budget,
    charge_max: usize,
}

pub(super) type PendingLease = BoxFuture<'static, Lease>;

impl Pool {
    fn new(resource: &'static str, capacity: usize) -> Pool {
        Pool {
            budget: Budget::new(resource, capacity),
            charge_max: capacity / 2,
        }
    }

    fn try_acquire(&self, tenant: &Tenant, bytes: usize) -> Option<Lease> {
        let bytes = bytes.min(self.charge_max);
        self.budget.try_acquire(tenant, bytes).ok()
    }

    fn wait(&self, tenant: &Tenant, bytes: usize) -> PendingLease {
        let budget = self.budget.clone();
        let tenant = tenant.clone();
        let bytes = bytes.min(self.charge_max);
        Box::pin(async move { budget.acquire(&tenant, bytes).await })
    }

    fn acquire(&self, tenant: &Tenant, bytes: usize) -> Result<Lease, PendingLease> {
        self.try_acquire(tenant, bytes)
            .ok_or_else(|| self.wait(tenant, bytes))
    }
}

impl MemoryBudget {
    /// Allows `bytes` for requests, and another `bytes` for responses. `None` means no limit.
    pub(crate) fn new(bytes: Option<usize>) -> Arc<MemoryBudget> {
        let capacity = bytes.unwrap_or(usize::MAX).min(UNLIMITED_BYTES);
        Arc::new(MemoryBudget {
            frames: Pool::new("large_frame_bytes", capacity / 2),
            decoded: Pool::new("large_decoded_bytes", capacity / 4),
            small: Pool::new("small_request_bytes", capacity / 4),
            responses: Pool::new("response_bytes", capacity),
            unsent: AtomicUsize::new(0),
            is_limited: capacity < UNLIMITED_BYTES,
        })
    }

    /// Waits until the tenant's long polls should respond early, to release their memory.
    pub(crate) async fn reclaiming(&self, tenant: &Tenant) {
        // Poll instead of waiting for a notification, with which any waiting request could wake the
        // long polls of all tenants.
        loop {
            tokio::time::sleep(LONG_POLL_CHECK).await;
            let pools = [&self.small, &self.decoded, &self.frames];
            if pools.iter().any(|pool| pool.budget.is_reclaiming(tenant)) {
                return;
            }
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 4] {
        [&self.frames, &self.decoded, &self.small, &self.responses].map(|pool| pool.budget.usage())
    }
}

/// One request's share of the memory budget, released on drop.
#[derive(Debug, Default)]
pub struct MemoryPermit {
    /// Covers a large frame, or a read buffer in which one is expected.
    frame: Option<Lease>,
    /// Covers the decoded request, the fixed overhead and, if `frame` is `None`, the frame.
    rest: Option<Lease>,
    /// The size of the decoded request, without the frame.
    pub(super) decoded_bytes: usize,
}

impl MemoryPermit {
    pub(super) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.frame.iter().chain(&self.rest)
    }
}

/// The memory that a connection holds for the incoming frame and for unsent responses. Where a
/// method gets a `tenant` of `None`, the client has not logged in, and `limits.rs` limits it
/// instead.
pub(super) struct ConnectionMemory {
    budget: Arc<MemoryBudget>,
    incoming: MemoryPermit,
    unsent: Option<Lease>,
    /// Set while the oldest request waits for memory for its response.
    awaited: Option<PendingLease>,
}

impl ConnectionMemory {
    pub(super) fn new(budget: Arc<MemoryBudget>) -> ConnectionMemory {
        ConnectionMemory {
            budget,
            incoming: MemoryPermit::default(),
            unsent: None,
            awaited: None,
        }
    }

    /// Returns the size of a frame's first read: `desired_bytes` if the budget allows it without
    /// waiting, otherwise [`FREE_BYTES`].
    pub(super) fn first_read(&mut self, tenant: Option<&Tenant>, desired_bytes: usize) -> usize {
        self.incoming.frame = None;
        if let Some(tenant) = tenant.filter(|_| desired_bytes > FREE_BYTES) {
            self.incoming.frame = self.budget.frames.try_acquire(tenant, desired_bytes);
        }
        match self.incoming.frame {
            Some(_) => desired_bytes,
            None => desired_bytes.min(FREE_BYTES),
        }
    }

    /// Returns how many of `desired_bytes` may be read of the partial frame in `inbox`.
    pub(super) fn grow(
        &mut self,
        tenant: Option<&Tenant>,
        inbox: &mut BytesMut,
        desired_bytes: usize,
        missing_bytes: usize,
    ) -> Result<usize, PendingLease> {
        let frame_bytes = (inbox.len() + missing_bytes).saturating_sub(4);
        let Some(tenant) = tenant.filter(|_| frame_bytes > FREE_BYTES) else {
            return Ok(desired_bytes);
        };
        if inbox.len() < FREE_BYTES {
            let held = self.incoming.frame.as_ref().map_or(0, Lease::amount);
            let allowed_bytes = if held < frame_bytes { FREE_BYTES } else { held };
            return Ok(desired_bytes.min(allowed_bytes - inbox.len()));
        }
        self.cover_frame(tenant, frame_bytes)?;
        if self.budget.is_limited {
            // Reserving the whole frame costs only address space, and avoids repeated copying as
            // the buffer grows.
            inbox.reserve(missing_bytes);
        }
        Ok(desired_bytes.min(missing_bytes))
    }

    fn cover_frame(&mut self, tenant: &Tenant, bytes: usize) -> Result<(), PendingLease> {
        let frames = &self.budget.frames;
        let held = self.incoming.frame.as_ref().map(Lease::amount);
        if held.is_none_or(|held| held < bytes.min(frames.charge_max)) {
            // Release the smaller lease first. Connections that each held a part of the budget
            // while waiting for more could deadlock.
            self.incoming.frame = None;
            self.incoming.frame = Some(frames.acquire(tenant, bytes)?);
        }
        Ok(())
    }

    /// Acquires the memory for a complete frame, or returns the lease to wait for. `bytes` is the
    /// size of the frame plus its decoded request.
    pub(super) fn complete(
        &mut self,
        tenant: Option<&Tenant>,
        frame_bytes: usize,
        bytes: usize,
    ) -> Result<(), PendingLease> {
        let Some(tenant) = tenant else { return Ok(()) };
        self.incoming.decoded_bytes = bytes.saturating_sub(frame_bytes);
        let mut rest_bytes = self.incoming.decoded_bytes + REQUEST_BYTES;
        // A large frame has no lease if it arrived in the same socket read as an earlier frame.
        if frame_bytes <= FREE_BYTES || self.incoming.frame.is_none() {
            self.incoming.frame = None;
            rest_bytes += frame_bytes;
        }
        let pool = if self.incoming.decoded_bytes > LARGE_DECODED_BYTES {
            &self.budget.decoded
        } else {
            &self.budget.small
        };
        self.incoming.rest = Some(pool.acquire(tenant, rest_bytes)?);
        Ok(())
    }

    /// Stores a lease that was granted after a wait. `is_complete` is true if [`Self::complete`]
    /// requested the lease, and false if [`Self::grow`] did.
    pub(super) fn on_granted(&mut self, lease: Lease, is_complete: bool) {
        if is_complete {
            self.incoming.rest = Some(lease);
        } else {
            self.incoming.frame = Some(lease);
        }
    }

    /// Takes the current frame's memory permit, leaving an empty one for the next frame.
    pub(super) fn take(&mut self) -> MemoryPermit {
        std::mem::take(&mut self.incoming)
    }

    /// Waits until the tenant has memory for a response. The response's size is estimated as
    /// `request_bytes`, because most responses are no larger than their request.
    pub(super) fn poll_response_memory(
        &mut self,
        cx: &mut Context<'_>,
        tenant: Option<&Tenant>,
        request_bytes: usize,
    ) -> Poll<()> {
        let responses = &self.budget.responses;
        let bytes = request_bytes.min(responses.charge_max / 2);
        // While half of the budget is free, every tenant is within its share.
        let is_short = || self.budget.unsent.load(Relaxed) + bytes > responses.charge_max;
        while let Some(tenant) = tenant.filter(|_| is_short()) {
            let awaited = self
                .awaited
                .get_or_insert_with(|| responses.wait(tenant, bytes));
            let lease = ready!(awaited.as_mut().poll(cx));
            self.awaited = None;
            // Many waiting connections are granted leases at once. Check again, because the
            // responses of those that ran first may have used up the tenant's share.
            if lease.is_within_share() {
                break;
            }
        }
        self.awaited = None;
        Poll::Ready(())
    }

    pub(super) fn awaits_response_memory(&self) -> bool {
        self.awaited.is_some()
    }

    /// Sets the charge for unsent responses to `bytes`, the memory that the send queue now holds.
    pub(super) fn set_unsent(&mut self, tenant: Option<&Tenant>, bytes: usize) {
        let held = self.unsent.as_ref().map_or(0, Lease::amount);
        if held == bytes {
            return;
        }
        match (&mut self.unsent, tenant) {
            (Some(_), _) if bytes == 0 => self.unsent = None,
            (Some(lease), _) => lease.resize(bytes),
            (None, Some(tenant)) => {
                self.unsent = Some(self.budget.responses.budget.charge(tenant, bytes));
            }
            (None, None) => return,
        }
        self.budget
            .unsent
            .fetch_add(bytes.wrapping_sub(held), Relaxed);
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.incoming.leases().chain(&self.unsent)
    }
}

impl Drop for ConnectionMemory {
    fn drop(&mut self) {
        self.set_unsent(None, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_frame_is_not_copied_while_it_is_received() {
        const FRAME_BYTES: usize = 20 << 20;
        let mut memory = ConnectionMemory::new(MemoryBudget::new(Some(2 * FRAME_BYTES)));
        let mut inbox = BytesMut::new();
        let mut addresses = Vec::new();
        let tenant = Tenant::named("a");
        while inbox.len() < FRAME_BYTES {
            let missing_bytes = FRAME_BYTES - inbox.len();
            let grown = memory.grow(Some(&tenant), &mut inbox, 64 << 10, missing_bytes);
            inbox.resize(inbox.len() + grown.ok().unwrap(), 7);
            if inbox.len() > FREE_BYTES {
                addresses.push(inbox.as_ptr());
            }
        }
        addresses.dedup();
        assert_eq!(addresses.len(), 1);
    }
}
