//! Limits how many requests of a tenant build a response of unknown size at a time (guarantee
//! `tenant-fairness`).
//!
//! Such a request holds copies of stored state, which are not charged to the memory budget until
//! the response is built. So the request takes a slot before it starts, and then runs to its end
//! even if its tenant runs out of response memory. A request that is waiting for response memory
//! neither holds a slot nor queues for one.

use std::task::{Context, Poll, ready};

use ottla_budget::{Budget, Lease};
use ottla_ledger::Tenant;

use super::memory::PendingLease;

pub(super) enum ResponseSlot {
    Unneeded,
    Wanted(Budget, Option<PendingLease>),
    Held { _lease: Lease },
}

impl ResponseSlot {
    pub(super) fn new(slots: Option<&Budget>) -> ResponseSlot {
        slots.map_or(Self::Unneeded, |slots| Self::Wanted(slots.clone(), None))
    }

    /// Waits until the request may be polled. `poll_memory` waits for memory for its response.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        tenant: Option<&Tenant>,
        poll_memory: impl FnOnce(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        let (slots, queued, tenant) = match (&mut *self, tenant) {
            (Self::Held { .. }, _) => return Poll::Ready(()),
            (Self::Unneeded, _) | (_, None) => return poll_memory(cx),
            (Self::Wanted(slots, queued), Some(tenant)) => (slots, queued, tenant),
        };
        if poll_memory(cx).is_pending() {
            *queued = None;
            return Poll::Pending;
        }
        let queued = queued.get_or_insert_with(|| {
            let slots = slots.clone();
            let tenant = tenant.clone();
            Box::pin(async move { slots.acquire(&tenant, 1).await })
        });
        let lease = ready!(queued.as_mut().poll(cx));
        *self = Self::Held { _lease: lease };
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn a_request_takes_a_slot_only_with_response_memory_and_then_runs_to_its_end() {
        let slots = Budget::new("slots", 1);
        let tenant = Tenant::named("a");
        let runs = |slot: &mut ResponseSlot, memory: Poll<()>| {
            let cx = &mut Context::from_waker(Waker::noop());
            slot.poll(cx, Some(&tenant), |_| memory).is_ready()
        };
        let [mut first, mut second] = [(); 2].map(|()| ResponseSlot::new(Some(&slots)));
        assert!(runs(&mut first, Poll::Ready(())));
        assert!(!runs(&mut second, Poll::Ready(())));
        assert!(runs(&mut first, Poll::Pending));
        drop(first);
        assert!(!runs(&mut second, Poll::Pending));
        assert_eq!(slots.usage().used, 0);
        assert!(runs(&mut second, Poll::Ready(())));
        assert!(!runs(&mut ResponseSlot::new(None), Poll::Pending));
    }
}
