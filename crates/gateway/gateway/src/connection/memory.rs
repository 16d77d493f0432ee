//! The memory of requests and unsent responses, shared fairly between tenants (guarantees
//! `bounded-resources`, `tenant-fairness`).
//!
//! A large frame is charged for its buffer, which grows with the bytes that have arrived. If that budget
//! is used up, the frame waits for its whole rest from a reserve, so that some frame can always finish.
//! A complete frame then acquires the memory that decoding needs. Large frames, large decoded requests
//! and small requests have separate budgets, so that a tenant's heartbeats never queue behind its own
//! large Produce requests.
//!
//! A response is charged only if the socket does not accept it at once. Its size is unknown until
//! it is built, so a tenant that is over its share of response memory has its requests paused.
//!
//! # Invariants
//! * A request acquires the budgets in the order of [`Leases`], and never waits for a budget while it
//!   holds a part of that budget. So requests cannot deadlock.
//! * A charge that waits is capped at half of its budget. Two such charges never fit together, so each budget
//!   is exceeded by at most one request.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use futures::future::BoxFuture;

use ottla_budget::{Budget, Lease};
use ottla_ledger::{Tenant, Usage};

use super::frame_clock::Pace;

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
    frames: Budget,
    /// What slow frames and read buffers leave of a tenant's share of `frames` to its fast frames.
    headroom_bytes: usize,
    reserve: Pool,
    decoded: Pool,
    small: Pool,
    recompressed: Pool,
    responses: Pool,
    /// The bytes charged to `responses`, in a counter that can be read without that budget's lock.
    unsent: AtomicUsize,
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
            frames: Budget::new("large_frame_bytes", capacity / 8 * 3),
            headroom_bytes: capacity / 16,
            reserve: Pool::new("frame_reserve_bytes", capacity / 8),
            decoded: Pool::new("large_decoded_bytes", capacity / 4),
            small: Pool::new("small_request_bytes", capacity / 4),
            recompressed: Pool::new("recompressed_bytes", capacity / 8),
            responses: Pool::new("response_bytes", capacity),
            unsent: AtomicUsize::new(0),
        })
    }

    /// Waits until the tenant's long polls should respond early, to release their memory.
    pub(crate) async fn reclaiming(&self, tenant: &Tenant) {
        // Poll instead of waiting for a notification, with which any waiting request could wake the
        // long polls of all tenants.
        loop {
            tokio::time::sleep(LONG_POLL_CHECK).await;
            let pools = [&self.small, &self.decoded, &self.reserve];
            if pools.iter().any(|pool| pool.budget.is_reclaiming(tenant)) {
                return;
            }
        }
    }

    /// Waits until a request can also be charged the `bytes` by which recompression has enlarged its
    /// batches. Call it at most once for a request.
    pub(crate) async fn charge_recompressed(
        &self,
        tenant: &Tenant,
        permit: &MemoryPermit,
        bytes: usize,
    ) {
        let lease = self.recompressed.wait(tenant, bytes).await;
        permit.0.recompressed.get_or_init(|| lease);
    }

    /// Leases `bytes` of the frame budget, if that leaves the tenant the headroom that `pace` asks for.
    fn try_acquire_frame(&self, tenant: &Tenant, bytes: usize, pace: Pace) -> Option<Lease> {
        let headroom_bytes = match pace {
            Pace::Fast => 0,
            Pace::Slow => self.headroom_bytes,
        };
        let mut lease = self
            .frames
            .try_acquire(tenant, bytes + headroom_bytes)
            .ok()?;
        lease.resize(bytes);
        Some(lease)
    }

    pub(crate) fn usage(&self) -> Vec<Usage> {
        let pools = [
            &self.reserve,
            &self.decoded,
            &self.small,
            &self.recompressed,
            &self.responses,
        ];
        let budgets = pools
            .map(|pool| &pool.budget)
            .into_iter()
            .chain([&self.frames]);
        budgets.map(Budget::usage).collect()
    }
}

/// One request's share of the memory budget, which is released with the last clone. Work on another
/// thread holds a clone, so that its memory stays charged if the connection closes (guarantee
/// `bounded-resources`).
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryPermit(Arc<Leases>);

#[derive(Debug, Default)]
struct Leases {
    /// Covers the buffer of a large frame, or a read buffer in which one is expected.
    frame: Option<Lease>,
    /// Covers all of a large frame that `frame` does not.
    reserve: Option<Lease>,
    /// Covers the decoded request, the fixed overhead and a frame that has neither of the above.
    rest: Option<Lease>,
    recompressed: OnceLock<Lease>,
    /// The size of the decoded request, without the frame.
    decoded_bytes: usize,
}

impl MemoryPermit {
    /// Returns the size of the decoded request, without the frame.
    pub(crate) fn decoded_bytes(&self) -> usize {
        self.0.decoded_bytes
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.0.iter()
    }
}

impl Leases {
    fn iter(&self) -> impl Iterator<Item = &Lease> {
        let frame = self.frame.iter().chain(&self.reserve);
        frame.chain(&self.rest).chain(self.recompressed.get())
    }

    fn frame_bytes(&self) -> usize {
        self.frame.as_ref().map_or(0, Lease::amount)
    }
}

/// Returns the length, with the prefix, of the frame that `inbox` begins with.
fn frame_length(inbox: &[u8]) -> usize {
    let prefix = inbox
        .first_chunk()
        .map(|prefix| u32::from_be_bytes(*prefix));
    4 + prefix.unwrap_or(0) as usize
}

/// Returns the size of the next buffer for the partial frame in `inbox`. A fast frame's buffer grows
/// in larger steps, which saves copies.
fn next_buffer_bytes(inbox: &[u8], pace: Pace) -> usize {
    let bytes = match pace {
        Pace::Fast => inbox.len() * 4,
        Pace::Slow => inbox.len() + inbox.len() / 4,
    };
    bytes.min(frame_length(inbox))
}

/// Moves `inbox` to a buffer of exactly `bytes`. `BytesMut::reserve` may allocate twice as much.
fn reallocate(inbox: &mut BytesMut, bytes: usize) {
    let mut buffer = BytesMut::with_capacity(bytes);
    buffer.extend_from_slice(inbox);
    *inbox = buffer;
}

/// The memory that a connection holds for the incoming frame and for unsent responses. Where a
/// method gets a `tenant` of `None`, the client has not logged in, and `limits.rs` limits it
/// instead.
pub(super) struct ConnectionMemory {
    budget: Arc<MemoryBudget>,
    incoming: Leases,
    unsent: Option<Lease>,
    /// Set while the oldest request waits for memory for its response.
    awaited: Option<PendingLease>,
}

impl ConnectionMemory {
    pub(super) fn new(budget: Arc<MemoryBudget>) -> ConnectionMemory {
        ConnectionMemory {
            budget,
            incoming: Leases::default(),
            unsent: None,
            awaited: None,
        }
    }

    /// Returns the size of a frame's first read: `desired_bytes` if the budget allows it without
    /// waiting, otherwise [`FREE_BYTES`].
    pub(super) fn first_read(&mut self, tenant: Option<&Tenant>, desired_bytes: usize) -> usize {
        self.incoming.frame = None;
        if let Some(tenant) = tenant.filter(|_| desired_bytes > FREE_BYTES) {
            self.incoming.frame = self
                .budget
                .try_acquire_frame(tenant, desired_bytes, Pace::Slow);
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
        pace: Pace,
        desired_bytes: usize,
        missing_bytes: usize,
    ) -> Result<usize, PendingLease> {
        let length = inbox.len() + missing_bytes;
        let Some(tenant) = tenant.filter(|_| length > 4 + FREE_BYTES) else {
            return Ok(desired_bytes);
        };
        if inbox.len() >= self.covered_bytes() && !self.try_grow(tenant, inbox, pace) {
            let rest_bytes = length - self.incoming.frame_bytes();
            self.incoming.reserve = Some(self.budget.reserve.acquire(tenant, rest_bytes)?);
        }
        let buffer_bytes = self.covered_bytes().min(length);
        if inbox.capacity() < buffer_bytes {
            reallocate(inbox, buffer_bytes);
        }
        Ok(desired_bytes.min(buffer_bytes - inbox.len()))
    }

    /// Returns how much of a large frame may be read with the present leases.
    fn covered_bytes(&self) -> usize {
        match self.incoming.reserve {
            Some(_) => usize::MAX,
            None => self.incoming.frame_bytes().max(FREE_BYTES),
        }
    }

    /// Charges the next buffer for the partial frame in `inbox`. Returns false if the budget lacks it.
    pub(super) fn try_grow(&mut self, tenant: &Tenant, inbox: &[u8], pace: Pace) -> bool {
        let bytes = next_buffer_bytes(inbox, pace).saturating_sub(self.incoming.frame_bytes());
        let Some(mut lease) = self.budget.try_acquire_frame(tenant, bytes, pace) else {
            return false;
        };
        if let Some(held) = self.incoming.frame.take() {
            lease.merge(held);
        }
        self.incoming.frame = Some(lease);
        true
    }

    /// Shrinks the buffer of a slow frame, and its charge, to little more than what has arrived.
    pub(super) fn trim(&mut self, inbox: &mut BytesMut) {
        let bytes = next_buffer_bytes(inbox, Pace::Slow).max(inbox.len());
        if let (Some(lease), None) = (&mut self.incoming.frame, &self.incoming.reserve)
            && lease.amount() > bytes
        {
            reallocate(inbox, bytes);
            lease.resize(bytes);
        }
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
        if frame_bytes <= FREE_BYTES || self.incoming.iter().next().is_none() {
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
            self.incoming.reserve = Some(lease);
        }
    }

    /// Takes the memory of the complete frame, which leaves none for the next frame.
    pub(super) fn take_permit(&mut self) -> MemoryPermit {
        MemoryPermit(Arc::new(std::mem::take(&mut self.incoming)))
    }

    /// Releases the memory of the incoming frame, whose buffer was freed.
    pub(super) fn release_frame(&mut self) {
        self.incoming = Leases::default();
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
        self.incoming.iter().chain(&self.unsent)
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
    fn a_frame_is_charged_for_its_buffer_which_grows_with_what_has_arrived() {
        const FRAME_BYTES: usize = 20 << 20;
        for (pace, quarters_max, copied_max) in [
            (Pace::Fast, 16, 4 * FRAME_BYTES / 3),
            (Pace::Slow, 5, 5 * FRAME_BYTES),
        ] {
            let mut memory = ConnectionMemory::new(MemoryBudget::new(Some(8 * FRAME_BYTES)));
            let prefix = u32::try_from(FRAME_BYTES - 4).unwrap().to_be_bytes();
            let mut inbox = BytesMut::from(&prefix[..]);
            let mut copied = 0;
            let tenant = Tenant::named("a");
            while inbox.len() < FRAME_BYTES {
                let missing_bytes = FRAME_BYTES - inbox.len();
                let address = inbox.as_ptr();
                let grown = memory.grow(Some(&tenant), &mut inbox, pace, 64 << 10, missing_bytes);
                copied += if inbox.as_ptr() == address {
                    0
                } else {
                    inbox.len()
                };
                let charged = memory.leases().map(Lease::amount).sum::<usize>();
                assert!(charged * 4 <= inbox.len() * quarters_max);
                assert!(inbox.capacity() <= charged.max(FREE_BYTES));
                inbox.resize(inbox.len() + grown.ok().unwrap(), 7);
            }
            assert!(copied <= copied_max, "{copied}");
        }
    }
}
