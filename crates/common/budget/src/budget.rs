//! Leases of a limited resource such as request memory, and a fair queue of waiting tenants.
//!
//! # Invariants
//! * A tenant's waiters are served in order, and tenants take turns.
//! * A request that exceeds its tenant's share does not block other tenants, with one exception: it
//!   blocks a tenant that holds more than the waiting tenant would hold with half of its request.
//!   So small requests cannot starve a large one of up to half the capacity.

use std::{collections::VecDeque, pin::pin, sync::Arc};

use ottla_ledger::{Exhausted, Ledger, Tenant, Usage};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// A limited resource, such as request memory, of which requests or connections lease a part. Like
/// a semaphore that is fair between tenants. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Notified when a tenant starts to wait.
    contended: Notify,
}

#[derive(Debug)]
struct State {
    ledger: Ledger,
    /// The tenants that wait, in the order of their turns. No queue is empty.
    queues: VecDeque<(Tenant, VecDeque<Waiter>)>,
    next_id: u64,
}

#[derive(Debug)]
struct Waiter {
    id: u64,
    amount: usize,
    granted: oneshot::Sender<()>,
}

/// A part of a [`Budget`] that is charged to a tenant until the lease is dropped.
#[derive(Debug)]
#[must_use]
pub struct Lease {
    budget: Budget,
    tenant: Tenant,
    amount: usize,
    /// The id of this lease's entry in the wait queue, until `acquire` has seen the grant.
    waiter: Option<u64>,
}

impl Budget {
    /// Creates a budget. `resource` is its name in `docs/reference/limits.md` and in metrics.
    pub fn new(resource: &'static str, capacity: usize) -> Budget {
        Budget(Arc::new(Shared {
            state: Mutex::new(State {
                ledger: Ledger::new(resource, capacity),
                queues: VecDeque::new(),
                next_id: 0,
            }),
            contended: Notify::new(),
        }))
    }

    /// Leases `amount` for a tenant without waiting.
    ///
    /// # Errors
    /// Fails if the tenant would exceed its share, or already has a request waiting.
    pub fn try_acquire(&self, tenant: &Tenant, amount: usize) -> Result<Lease, Exhausted> {
        let mut state = self.0.state.lock();
        if amount > 0 && (state.position(tenant).is_some() || !state.admits(tenant, amount)) {
            return Err(state.ledger.refuse(tenant, amount));
        }
        state.ledger.charge(tenant, amount);
        Ok(self.lease(tenant, amount))
    }

    /// Waits until `amount` can be leased to the tenant. `amount` is capped at
    /// [`Budget::share_max`]. Cancel safe.
    pub async fn acquire(&self, tenant: &Tenant, amount: usize) -> Lease {
        let (granted, grant) = oneshot::channel();
        let mut lease = {
            let mut state = self.0.state.lock();
            let amount = amount.min(state.ledger.share_max());
            let mut lease = self.lease(tenant, amount);
            if state.position(tenant).is_none() && state.admits(tenant, amount) {
                state.ledger.charge(tenant, amount);
                return lease;
            }
            lease.waiter = Some(state.enqueue(tenant, amount, granted));
            lease
        };
        self.0.contended.notify_waiters();
        // Receiving cannot fail: the sender stays in the queue until the amount is granted or
        // `lease` is dropped.
        let _ = grant.await;
        lease.waiter = None;
        lease
    }

    /// Leases `amount` even beyond the tenant's share, for example for memory that is already in
    /// use.
    pub fn charge(&self, tenant: &Tenant, amount: usize) -> Lease {
        self.0.state.lock().ledger.charge(tenant, amount);
        self.lease(tenant, amount)
    }

    /// Returns whether `tenant` should release its idle leases, such as those of a long poll or an
    /// unread response. That is the case if the tenant has a request waiting, or if a tenant that
    /// holds less is waiting (see [`Lease::is_claimed`]).
    pub fn is_reclaiming(&self, tenant: &Tenant) -> bool {
        let state = self.0.state.lock();
        state.position(tenant).is_some() || state.is_claimed(tenant)
    }

    /// Returns whether a tenant that holds nothing is waiting. Long-running work should then
    /// release its lease and acquire it again.
    pub fn is_starving(&self) -> bool {
        let State { ledger, queues, .. } = &*self.0.state.lock();
        queues.iter().any(|(tenant, _)| ledger.held(tenant) == 0)
    }

    /// Waits until `tenant` should release its idle leases ([`Budget::is_reclaiming`]). The
    /// condition is checked whenever a request starts to wait.
    pub async fn reclaiming(&self, tenant: &Tenant) {
        loop {
            let contended = pin!(self.0.contended.notified());
            if self.is_reclaiming(tenant) {
                return;
            }
            contended.await;
        }
    }

    /// Returns the most that one tenant can hold while the others hold nothing.
    pub fn share_max(&self) -> usize {
        self.0.state.lock().ledger.share_max()
    }

    /// Returns the current usage, for metrics. Takes time linear in the number of tenants.
    pub fn usage(&self) -> Usage {
        self.0.state.lock().ledger.usage()
    }

    fn lease(&self, tenant: &Tenant, amount: usize) -> Lease {
        Lease {
            budget: self.clone(),
            tenant: tenant.clone(),
            amount,
            waiter: None,
        }
    }
}

impl Lease {
    /// Returns the leased amount in the budget's unit, such as bytes or slots.
    pub fn amount(&self) -> usize {
        self.amount
    }

    pub fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    /// Returns whether this lease should be released if idle. See [`Budget::is_reclaiming`].
    pub fn is_reclaiming(&self) -> bool {
        self.budget.is_reclaiming(&self.tenant)
    }

    /// Returns whether a tenant with a better right to the resource is waiting: even with half of
    /// its request granted, it would hold no more than this lease's tenant holds.
    pub fn is_claimed(&self) -> bool {
        self.budget.0.state.lock().is_claimed(&self.tenant)
    }

    /// Returns whether the tenant holds at most its share. [`Budget::charge`] can exceed the share.
    pub fn is_within_share(&self) -> bool {
        let state = self.budget.0.state.lock();
        state.ledger.is_within_share(&self.tenant, 0)
    }

    /// Changes the leased amount without waiting. Growing may exceed the tenant's share.
    pub fn resize(&mut self, amount: usize) {
        let held = std::mem::replace(&mut self.amount, amount);
        if held != amount {
            let mut state = self.budget.0.state.lock();
            state
                .ledger
                .charge(&self.tenant, amount.saturating_sub(held));
            state.release(&self.tenant, held.saturating_sub(amount));
        }
    }

    /// Adds the amount of another lease of the same budget and tenant to this lease.
    pub fn merge(&mut self, mut other: Lease) {
        debug_assert!(Arc::ptr_eq(&self.budget.0, &other.budget.0) && self.tenant == other.tenant);
        self.amount += std::mem::take(&mut other.amount);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.amount == 0 && self.waiter.is_none() {
            return;
        }
        let mut state = self.budget.0.state.lock();
        let was_waiting = self
            .waiter
            .is_some_and(|id| state.dequeue(&self.tenant, id));
        state.release(&self.tenant, if was_waiting { 0 } else { self.amount });
    }
}

impl State {
    fn position(&self, tenant: &Tenant) -> Option<usize> {
        self.queues.iter().position(|(other, _)| other == tenant)
    }

    /// Returns the lowest claim among the other waiting tenants. A tenant's claim is what it holds
    /// plus half of its oldest waiting request.
    fn lowest_claim(&self, tenant: &Tenant) -> Option<usize> {
        let others = self.queues.iter().filter(|(other, _)| other != tenant);
        let claims = others
            .filter_map(|(other, queue)| Some(self.ledger.held(other) + queue.front()?.amount / 2));
        claims.min()
    }

    fn is_claimed(&self, tenant: &Tenant) -> bool {
        self.lowest_claim(tenant)
            .is_some_and(|claim| claim <= self.ledger.held(tenant))
    }

    fn admits(&self, tenant: &Tenant, amount: usize) -> bool {
        self.ledger.admits(tenant, amount)
            && self
                .lowest_claim(tenant)
                .is_none_or(|claim| self.ledger.held(tenant) <= claim)
    }

    fn enqueue(&mut self, tenant: &Tenant, amount: usize, granted: oneshot::Sender<()>) -> u64 {
        self.ledger.refuse(tenant, amount);
        let id = self.next_id;
        self.next_id += 1;
        let position = self.position(tenant).unwrap_or_else(|| {
            self.queues.push_back((tenant.clone(), VecDeque::new()));
            self.queues.len() - 1
        });
        self.queues[position].1.push_back(Waiter {
            id,
            amount,
            granted,
        });
        id
    }

    /// Removes a waiter from its queue. Returns `false` if its request has already been granted.
    fn dequeue(&mut self, tenant: &Tenant, id: u64) -> bool {
        let Some(position) = self.position(tenant) else {
            return false;
        };
        let queue = &mut self.queues[position].1;
        let found = queue.binary_search_by_key(&id, |waiter| waiter.id);
        let removed = found.ok().and_then(|index| queue.remove(index));
        if queue.is_empty() {
            self.queues.remove(position);
        }
        removed.is_some()
    }

    fn release(&mut self, tenant: &Tenant, amount: usize) {
        self.ledger.release(tenant, amount);
        while let Some((tenant, mut queue)) = self.take_next_turn() {
            if let Some(waiter) = queue.pop_front() {
                self.ledger.charge(&tenant, waiter.amount);
                // Sending fails if `acquire` was cancelled. Dropping its lease releases the amount.
                let _ = waiter.granted.send(());
            }
            if !queue.is_empty() {
                self.queues.push_back((tenant, queue));
            }
        }
    }

    /// Removes and returns the queue of the first tenant whose oldest request can be granted now.
    fn take_next_turn(&mut self) -> Option<(Tenant, VecDeque<Waiter>)> {
        let mut queues = self.queues.iter();
        let position = queues.position(|(tenant, queue)| {
            let oldest = queue.front();
            oldest.is_some_and(|waiter| self.admits(tenant, waiter.amount))
        })?;
        self.queues.remove(position)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    fn poll<F: Future + ?Sized>(future: &mut Pin<Box<F>>) -> Option<F::Output> {
        match future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[test]
    fn tenants_take_turns_for_a_single_slot() {
        let budget = Budget::new("slots", 1);
        let greedy = Tenant::named("greedy");
        let modest = Tenant::named("modest");
        let mut held = budget.try_acquire(&greedy, 1).unwrap();
        let mut waiting = Vec::from([&greedy, &greedy, &greedy, &modest].map(|tenant| {
            let mut future = Box::pin(budget.acquire(tenant, 1));
            assert!(poll(&mut future).is_none());
            future
        }));
        let mut order = Vec::new();
        while !waiting.is_empty() {
            drop(held);
            let mut polled = waiting.iter_mut().map(poll).enumerate();
            let (index, lease) = polled.find(|(_, lease)| lease.is_some()).unwrap();
            drop(waiting.remove(index));
            held = lease.unwrap();
            order.push(held.tenant().to_string());
        }
        assert_eq!(order, ["greedy", "modest", "greedy", "greedy"]);
    }

    #[test]
    fn a_tenant_over_its_share_delays_no_other_and_is_asked_to_release_its_leases() {
        let budget = Budget::new("bytes", 100);
        let greedy = Tenant::named("greedy");
        let modest = Tenant::named("modest");
        let mut held = budget.try_acquire(&greedy, 75).unwrap();
        let mut reclaiming = Box::pin(budget.reclaiming(&greedy));
        assert!(poll(&mut reclaiming).is_none());
        let mut more = Box::pin(budget.acquire(&greedy, 10));
        assert!(poll(&mut more).is_none());
        let _small = budget.try_acquire(&modest, 10).unwrap();
        assert!(poll(&mut reclaiming).is_some() && !budget.is_reclaiming(&modest));
        held.resize(20);
        assert_eq!(poll(&mut more).unwrap().amount(), 10);
    }

    #[test]
    fn small_requests_do_not_starve_a_large_one() {
        let budget = Budget::new("bytes", 100);
        let busy = Tenant::named("busy");
        let large = Tenant::named("large");
        let mut held = budget.try_acquire(&busy, 50).unwrap();
        let mut waiting = Box::pin(budget.acquire(&large, 50));
        assert!(poll(&mut waiting).is_none() && held.is_claimed());
        assert!(budget.try_acquire(&busy, 1).is_err());
        let modest = budget.try_acquire(&Tenant::named("modest"), 5).unwrap();
        assert!(!modest.is_claimed());
        held.resize(25);
        assert!(poll(&mut waiting).is_some());
    }

    #[test]
    fn a_cancelled_acquire_holds_nothing_whether_or_not_it_was_granted() {
        let budget = Budget::new("slots", 1);
        let tenant = Tenant::named("a");
        let held = budget.try_acquire(&tenant, 1).unwrap();
        let mut waiting = [(); 2].map(|()| Box::pin(budget.acquire(&tenant, 1)));
        assert!(waiting.iter_mut().all(|future| poll(future).is_none()));
        drop(held);
        let [granted, queued] = waiting;
        drop(queued);
        assert_eq!(budget.usage().used, 1);
        drop(granted);
        assert_eq!(budget.usage().used, 0);
        assert!(!budget.is_reclaiming(&tenant));
    }
}
