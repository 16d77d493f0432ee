//! The request memory budget shared by all connections (`queued.max.request.bytes`, X-12).
//!
//! A small frame acquires memory once it is complete. A large frame acquires memory before each
//! socket read. Memory for the decoded request is acquired before decoding.
//!
//! Large frames may hold at most three quarters of the budget, so they cannot starve small
//! requests. Partially received frames could deadlock waiting for each other's memory, so one frame
//! at a time may overdraw the budget. Under contention, long polls return early
//! ([`MemoryBudget::contended`]) and long-running large requests are disconnected.
//!
//! # Invariant
//! Apart from [`FREE_BYTES`] per connection, request memory exceeds the budget by at most one
//! frame.

use std::sync::Arc;

use bytes::BytesMut;
use futures::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Bytes of request memory represented by one semaphore permit.
const UNIT_BYTES: usize = 1024;
/// Bytes of a partial frame that are read without charging the budget. Longer frames count as
/// large.
pub(crate) const FREE_BYTES: usize = 64 * 1024;

/// A frame also counts as large if its decoded size exceeds this many bytes.
const LARGE_DECODED_BYTES: usize = 1 << 20;

/// Once this many bytes of a frame have arrived, its full length is preallocated. That costs only
/// address space and avoids repeated copying as the buffer grows.
const PREALLOCATE_AFTER_BYTES: usize = 256 << 10;
/// Maximum number of frames preallocated concurrently, which bounds address space usage.
const PREALLOCATED_MAX: usize = 16;

/// The request memory budget shared by all connections.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget {
    bytes: Arc<Semaphore>,
    units: usize,
    /// The part of the memory budget that large frames may hold.
    large: Arc<Semaphore>,
    large_units: usize,
    /// A single permit that lets one frame exceed the budget, to prevent deadlock.
    overdraft: Arc<Semaphore>,
    /// Limits the number of frames whose full length is preallocated.
    preallocation: Arc<Semaphore>,
    /// Number of requests waiting because the whole memory budget is exhausted.
    waiters: Arc<watch::Sender<usize>>,
}

impl MemoryBudget {
    pub(crate) fn new(bytes: usize) -> MemoryBudget {
        let units = (bytes / UNIT_BYTES + 1).min(Semaphore::MAX_PERMITS);
        let large_units = units - units / 4;
        MemoryBudget {
            bytes: Arc::new(Semaphore::new(units)),
            units,
            large: Arc::new(Semaphore::new(large_units)),
            large_units,
            overdraft: Arc::new(Semaphore::new(1)),
            preallocation: Arc::new(Semaphore::new(PREALLOCATED_MAX)),
            waiters: Arc::new(watch::Sender::new(0)),
        }
    }

    /// Returns whether any request is waiting because the memory budget is exhausted.
    pub(crate) fn is_contended(&self) -> bool {
        *self.waiters.borrow() > 0
    }

    /// Waits until a request is blocked on the memory budget. Long polls should then respond early
    /// to release their memory.
    pub(crate) async fn contended(&self) {
        let mut waiters = self.waiters.subscribe();
        // The watch channel cannot close, because `self` owns the sender.
        let _ = waiters.wait_for(|count| *count > 0).await;
    }

    #[cfg(test)]
    pub(super) fn available_bytes(&self) -> usize {
        self.bytes.available_permits() * UNIT_BYTES
    }
}

/// A guard that counts one request as waiting for memory until it is dropped.
struct Waiter(Arc<watch::Sender<usize>>);

impl Waiter {
    fn new(waiters: &Arc<watch::Sender<usize>>) -> Waiter {
        waiters.send_if_modified(|count| {
            *count += 1;
            *count == 1
        });
        Waiter(Arc::clone(waiters))
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        // Do not notify watchers: they only wait for the waiter count to become positive.
        self.0.send_if_modified(|count| {
            *count -= 1;
            false
        });
    }
}

/// One request's share of the memory budget, released on drop.
#[derive(Debug, Default)]
pub(crate) struct MemoryPermit {
    bytes: Option<OwnedSemaphorePermit>,
    /// The request's share of the sub-budget for large frames.
    large: Option<OwnedSemaphorePermit>,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl MemoryPermit {
    fn add(&mut self, more: MemoryPermit) {
        merge(&mut self.bytes, more.bytes);
        merge(&mut self.large, more.large);
        self.overdraft = self.overdraft.take().or(more.overdraft);
    }

    fn units(&self) -> usize {
        self.bytes.as_ref().map_or(0, |held| held.num_permits())
    }

    fn release(&mut self, units: usize) {
        for held in [&mut self.bytes, &mut self.large].into_iter().flatten() {
            drop(held.split(units));
        }
    }
}

fn merge(held: &mut Option<OwnedSemaphorePermit>, more: Option<OwnedSemaphorePermit>) {
    let Some(more) = more else { return };
    match held {
        Some(held) => held.merge(more),
        None => *held = Some(more),
    }
}

/// Tracks the memory acquired for the frame that a connection is receiving.
#[derive(Debug)]
pub(super) struct IncomingFrame {
    budget: Option<MemoryBudget>,
    permit: MemoryPermit,
    /// Held while the frame's full length is preallocated.
    preallocation: Option<OwnedSemaphorePermit>,
}

/// A future that yields a memory permit once other requests release enough memory.
pub(super) type PendingPermit = BoxFuture<'static, MemoryPermit>;

impl IncomingFrame {
    pub(super) fn new(budget: Option<MemoryBudget>) -> IncomingFrame {
        IncomingFrame {
            budget,
            permit: MemoryPermit::default(),
            preallocation: None,
        }
    }

    /// Returns the size of a frame's first read: `desired_bytes` if the budget allows it without
    /// waiting, otherwise [`FREE_BYTES`].
    pub(super) fn first_read(&mut self, desired_bytes: usize) -> usize {
        if desired_bytes <= FREE_BYTES || self.acquire(desired_bytes, true, false).is_ok() {
            desired_bytes
        } else {
            FREE_BYTES
        }
    }

    /// Acquires memory to read `more_bytes` of a partial frame, or returns a future to wait on.
    pub(super) fn grow(
        &mut self,
        inbox: &mut BytesMut,
        more_bytes: usize,
        missing_bytes: usize,
    ) -> Result<(), PendingPermit> {
        let bytes = inbox.len() + more_bytes;
        if bytes > FREE_BYTES {
            self.acquire(bytes, true, true)?;
            self.preallocate(inbox, missing_bytes);
        }
        Ok(())
    }

    fn preallocate(&mut self, inbox: &mut BytesMut, missing_bytes: usize) {
        if self.preallocation.is_none() && inbox.len() >= PREALLOCATE_AFTER_BYTES {
            let budget = self.budget.as_ref();
            self.preallocation = budget.and_then(|budget| try_acquire(&budget.preallocation, 1));
        }
        if self.preallocation.is_some() {
            inbox.reserve(missing_bytes);
        }
    }

    /// Acquires the remaining memory needed to decode a complete frame, or returns a future to wait
    /// on.
    pub(super) fn complete(
        &mut self,
        frame_bytes: usize,
        bytes: usize,
    ) -> Result<(), PendingPermit> {
        self.preallocation = None;
        // Release memory that was acquired for reading beyond the end of this frame.
        let surplus = self
            .permit
            .units()
            .saturating_sub(bytes.div_ceil(UNIT_BYTES));
        if surplus > 0 {
            self.permit.release(surplus);
        }
        let large = frame_bytes > FREE_BYTES || bytes > LARGE_DECODED_BYTES;
        if !large {
            self.permit.large = None;
        }
        // Only a frame that already holds memory can deadlock, so only such a frame may overdraw.
        self.acquire(bytes, large, self.permit.units() > 0)
    }

    fn acquire(
        &mut self,
        bytes: usize,
        large: bool,
        may_overdraw: bool,
    ) -> Result<(), PendingPermit> {
        let Some(budget) = &self.budget else {
            return Ok(());
        };
        // Cap the request at the budget's capacity, or it would wait forever.
        let capacity = if large {
            budget.large_units
        } else {
            budget.units
        };
        let wanted = bytes.div_ceil(UNIT_BYTES).min(capacity);
        let missing = wanted.saturating_sub(self.permit.units());
        if missing == 0 || self.permit.overdraft.is_some() {
            return Ok(());
        }
        let missing = u32::try_from(missing).unwrap_or(u32::MAX);
        if let Some(permit) = budget.try_take(missing, large) {
            self.permit.add(permit);
            return Ok(());
        }
        let budget = budget.clone();
        Err(Box::pin(async move {
            let overdraft = Arc::clone(&budget.overdraft);
            let acquired = budget.take(missing, large);
            if !may_overdraw {
                return acquired.await;
            }
            tokio::select! {
                permit = acquired => permit,
                overdraft = overdraft.acquire_owned() => MemoryPermit {
                    overdraft: overdraft.ok(),
                    ..MemoryPermit::default()
                },
            }
        }))
    }

    /// Returns whether `permit` belongs to a large frame while the large-frame budget is exhausted.
    pub(super) fn blocks_large_frames(&self, permit: &MemoryPermit) -> bool {
        let holds = permit.large.is_some() || permit.overdraft.is_some();
        let budget = self.budget.as_ref();
        holds && budget.is_some_and(|budget| budget.large.available_permits() == 0)
    }

    /// Adds memory that was acquired after waiting to the current frame's permit.
    pub(super) fn add(&mut self, more: MemoryPermit) {
        self.permit.add(more);
    }

    /// Takes the current frame's memory permit, leaving an empty one for the next frame.
    pub(super) fn take(&mut self) -> MemoryPermit {
        std::mem::take(&mut self.permit)
    }
}

impl MemoryBudget {
    fn try_take(&self, units: u32, large: bool) -> Option<MemoryPermit> {
        let held = if large {
            Some(try_acquire(&self.large, units)?)
        } else {
            None
        };
        Some(MemoryPermit {
            bytes: Some(try_acquire(&self.bytes, units)?),
            large: held,
            overdraft: None,
        })
    }

    async fn take(self, units: u32, large: bool) -> MemoryPermit {
        let large = if large {
            self.large.acquire_many_owned(units).await.ok()
        } else {
            None
        };
        let mut bytes = try_acquire(&self.bytes, units);
        if bytes.is_none() {
            let _waiter = Waiter::new(&self.waiters);
            bytes = self.bytes.acquire_many_owned(units).await.ok();
        }
        MemoryPermit {
            bytes,
            large,
            overdraft: None,
        }
    }
}

fn try_acquire(semaphore: &Arc<Semaphore>, units: u32) -> Option<OwnedSemaphorePermit> {
    Arc::clone(semaphore).try_acquire_many_owned(units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x6_a_large_frame_is_not_copied_while_it_comes_in() {
        const FRAME_BYTES: usize = 20 << 20;
        let mut incoming = IncomingFrame::new(Some(MemoryBudget::new(2 * FRAME_BYTES)));
        let (mut inbox, mut addresses) = (BytesMut::new(), Vec::new());
        while inbox.len() < FRAME_BYTES {
            let missing_bytes = FRAME_BYTES - inbox.len();
            let grown = incoming.grow(&mut inbox, 64 << 10, missing_bytes);
            assert!(grown.is_ok());
            inbox.resize(inbox.len() + (64 << 10), 7);
            if inbox.len() > 2 * PREALLOCATE_AFTER_BYTES {
                addresses.push(inbox.as_ptr());
            }
        }
        addresses.dedup();
        assert_eq!(addresses.len(), 1);
    }
}
