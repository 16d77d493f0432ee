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
const WHOLE_FROM_BYTES: usize = 256 << 10;
/// Maximum number of frames preallocated concurrently, which bounds address space usage.
const WHOLE_MAX: usize = 16;

/// The request memory budget shared by all connections.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    bytes: Arc<Semaphore>,
    units: usize,
    /// The part of the memory budget that large frames may hold.
    large: Arc<Semaphore>,
    large_units: usize,
    /// A single permit that lets one frame exceed the budget, to prevent deadlock.
    exception: Arc<Semaphore>,
    /// Limits the number of frames whose full length is preallocated.
    whole: Arc<Semaphore>,
    /// Number of requests waiting because the whole memory budget is exhausted.
    missing: Arc<watch::Sender<usize>>,
}

impl Budget {
    pub(crate) fn new(bytes: usize) -> Budget {
        let units = (bytes / UNIT_BYTES + 1).min(Semaphore::MAX_PERMITS);
        let large_units = units - units / 4;
        Budget {
            bytes: Arc::new(Semaphore::new(units)),
            units,
            large: Arc::new(Semaphore::new(large_units)),
            large_units,
            exception: Arc::new(Semaphore::new(1)),
            whole: Arc::new(Semaphore::new(WHOLE_MAX)),
            missing: Arc::new(watch::Sender::new(0)),
        }
    }

    /// Returns whether any request is waiting because the memory budget is exhausted.
    pub(crate) fn is_missed(&self) -> bool {
        *self.missing.borrow() > 0
    }

    /// Waits until a request is blocked on the memory budget. Long polls should then respond early
    /// to release their memory.
    pub(crate) async fn missed(&self) {
        let mut missing = self.missing.subscribe();
        // The watch channel cannot close, because `self` owns the sender.
        let _ = missing.wait_for(|missing| *missing > 0).await;
    }

    #[cfg(test)]
    pub(super) fn available_bytes(&self) -> usize {
        self.bytes.available_permits() * UNIT_BYTES
    }
}

/// A guard that counts one request as waiting for memory until it is dropped.
struct Missing(Arc<watch::Sender<usize>>);

impl Missing {
    fn new(missing: &Arc<watch::Sender<usize>>) -> Missing {
        missing.send_if_modified(|count| {
            *count += 1;
            *count == 1
        });
        Missing(Arc::clone(missing))
    }
}

impl Drop for Missing {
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
pub(crate) struct Room {
    bytes: Option<OwnedSemaphorePermit>,
    /// The request's share of the sub-budget for large frames.
    large: Option<OwnedSemaphorePermit>,
    is_exception: Option<OwnedSemaphorePermit>,
}

impl Room {
    fn add(&mut self, more: Room) {
        merge(&mut self.bytes, more.bytes);
        merge(&mut self.large, more.large);
        self.is_exception = self.is_exception.take().or(more.is_exception);
    }

    fn units(&self) -> usize {
        self.bytes.as_ref().map_or(0, |held| held.num_permits())
    }

    fn split_off(&mut self, units: usize) {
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
pub(super) struct Arriving {
    budget: Option<Budget>,
    room: Room,
    /// Held while the frame's full length is preallocated.
    whole: Option<OwnedSemaphorePermit>,
}

/// A future that yields a memory permit once other requests release enough memory.
pub(super) type Waiting = BoxFuture<'static, Room>;

impl Arriving {
    pub(super) fn new(budget: Option<Budget>) -> Arriving {
        Arriving {
            budget,
            room: Room::default(),
            whole: None,
        }
    }

    /// Returns the size of a frame's first read: `desired_bytes` if the budget allows it without
    /// waiting, otherwise [`FREE_BYTES`].
    pub(super) fn first_read(&mut self, wished_bytes: usize) -> usize {
        if wished_bytes <= FREE_BYTES || self.ask(wished_bytes, true, false).is_ok() {
            wished_bytes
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
    ) -> Result<(), Waiting> {
        let bytes = inbox.len() + more_bytes;
        if bytes > FREE_BYTES {
            self.ask(bytes, true, true)?;
            self.reserve_whole(inbox, missing_bytes);
        }
        Ok(())
    }

    fn reserve_whole(&mut self, inbox: &mut BytesMut, missing_bytes: usize) {
        if self.whole.is_none() && inbox.len() >= WHOLE_FROM_BYTES {
            let budget = self.budget.as_ref();
            self.whole = budget.and_then(|budget| try_acquire(&budget.whole, 1));
        }
        if self.whole.is_some() {
            inbox.reserve(missing_bytes);
        }
    }

    /// Acquires the remaining memory needed to decode a complete frame, or returns a future to wait
    /// on.
    pub(super) fn complete(&mut self, frame_bytes: usize, bytes: usize) -> Result<(), Waiting> {
        self.whole = None;
        // Release memory that was acquired for reading beyond the end of this frame.
        let surplus = self.room.units().saturating_sub(bytes.div_ceil(UNIT_BYTES));
        if surplus > 0 {
            self.room.split_off(surplus);
        }
        let large = frame_bytes > FREE_BYTES || bytes > LARGE_DECODED_BYTES;
        if !large {
            self.room.large = None;
        }
        // Only a frame that already holds memory can deadlock, so only such a frame may overdraw.
        self.ask(bytes, large, self.room.units() > 0)
    }

    fn ask(&mut self, bytes: usize, large: bool, may_be_exception: bool) -> Result<(), Waiting> {
        let Some(budget) = &self.budget else {
            return Ok(());
        };
        // Cap the request at the budget's capacity, or it would wait forever.
        let most = if large {
            budget.large_units
        } else {
            budget.units
        };
        let wanted = bytes.div_ceil(UNIT_BYTES).min(most);
        let missing = wanted.saturating_sub(self.room.units());
        if missing == 0 || self.room.is_exception.is_some() {
            return Ok(());
        }
        let missing = u32::try_from(missing).unwrap_or(u32::MAX);
        if let Some(room) = budget.try_take(missing, large) {
            self.room.add(room);
            return Ok(());
        }
        let budget = budget.clone();
        Err(Box::pin(async move {
            let exception = Arc::clone(&budget.exception);
            let enough = budget.take(missing, large);
            if !may_be_exception {
                return enough.await;
            }
            tokio::select! {
                room = enough => room,
                exception = exception.acquire_owned() => Room {
                    is_exception: exception.ok(),
                    ..Room::default()
                },
            }
        }))
    }

    /// Returns whether `permit` belongs to a large frame while the large-frame budget is exhausted.
    pub(super) fn is_missed(&self, room: &Room) -> bool {
        let holds = room.large.is_some() || room.is_exception.is_some();
        let budget = self.budget.as_ref();
        holds && budget.is_some_and(|budget| budget.large.available_permits() == 0)
    }

    /// Adds memory that was acquired after waiting to the current frame's permit.
    pub(super) fn add(&mut self, more: Room) {
        self.room.add(more);
    }

    /// Takes the current frame's memory permit, leaving an empty one for the next frame.
    pub(super) fn take(&mut self) -> Room {
        std::mem::take(&mut self.room)
    }
}

impl Budget {
    fn try_take(&self, units: u32, large: bool) -> Option<Room> {
        let held = if large {
            Some(try_acquire(&self.large, units)?)
        } else {
            None
        };
        Some(Room {
            bytes: Some(try_acquire(&self.bytes, units)?),
            large: held,
            is_exception: None,
        })
    }

    async fn take(self, units: u32, large: bool) -> Room {
        let large = if large {
            self.large.acquire_many_owned(units).await.ok()
        } else {
            None
        };
        let mut bytes = try_acquire(&self.bytes, units);
        if bytes.is_none() {
            let _missing = Missing::new(&self.missing);
            bytes = self.bytes.acquire_many_owned(units).await.ok();
        }
        Room {
            bytes,
            large,
            is_exception: None,
        }
    }
}

fn try_acquire(of: &Arc<Semaphore>, units: u32) -> Option<OwnedSemaphorePermit> {
    Arc::clone(of).try_acquire_many_owned(units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x6_a_large_frame_is_not_copied_while_it_comes_in() {
        const FRAME_BYTES: usize = 20 << 20;
        let mut arriving = Arriving::new(Some(Budget::new(2 * FRAME_BYTES)));
        let (mut inbox, mut places) = (BytesMut::new(), Vec::new());
        while inbox.len() < FRAME_BYTES {
            let missing_bytes = FRAME_BYTES - inbox.len();
            let grown = arriving.grow(&mut inbox, 64 << 10, missing_bytes);
            assert!(grown.is_ok());
            inbox.resize(inbox.len() + (64 << 10), 7);
            if inbox.len() > 2 * WHOLE_FROM_BYTES {
                places.push(inbox.as_ptr());
            }
        }
        places.dedup();
        assert_eq!(places.len(), 1);
    }
}
