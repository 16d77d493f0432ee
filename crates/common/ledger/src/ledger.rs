//! The fairness rule: a tenant may hold at most three times what remains free.
//!
//! One tenant alone gets three quarters of the capacity. Whatever the others hold, a newcomer gets
//! three quarters of the rest. These are the dynamic thresholds of Choudhury and Hahne, "Dynamic
//! queue length thresholds for shared-memory packet switches" (1998), with alpha = 3.
//!
//! The rule needs no list of tenants and never takes anything back, so it also works for stored
//! state, which records its owner. Only a request for something new is refused; loading always
//! succeeds. Configured limits for each principal, like Kafka's quotas, would protect nobody by
//! default.

use std::collections::BTreeMap;

use crate::Tenant;

const ALPHA: usize = 3;

/// What each tenant holds of one resource, in the resource's unit (bytes or slots).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    resource: &'static str,
    capacity: usize,
    used: usize,
    held: BTreeMap<Tenant, usize>,
    refusals: u64,
}

/// A charge that would exceed the tenant's share. The text is safe to show to that tenant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{tenant} has used its share of {resource}: it holds {held} and asked for {amount} more")]
pub struct Exhausted {
    /// The resource's name in `docs/reference/limits.md`, such as `request_bytes`.
    pub resource: &'static str,
    pub tenant: Tenant,
    pub held: usize,
    pub amount: usize,
}

/// A snapshot of how much of one limited resource is in use, in the unit of that resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The resource's name in `docs/reference/limits.md`, such as `request_bytes`.
    pub resource: &'static str,
    pub capacity: usize,
    /// The sum over all tenants. [`Ledger::charge`] can take it beyond the capacity.
    pub used: usize,
    /// The largest amount that a single tenant holds.
    pub largest: usize,
    /// How many requests for the resource were refused or had to wait.
    pub refusals: u64,
}

impl Ledger {
    /// Creates an empty ledger. `resource` is the name in `docs/reference/limits.md`, such as
    /// `request_bytes`.
    pub fn new(resource: &'static str, capacity: usize) -> Ledger {
        Ledger {
            resource,
            capacity,
            used: 0,
            held: BTreeMap::new(),
            refusals: 0,
        }
    }

    /// Creates a ledger that charges one unit for each entry of `owners`. A full table uses it to
    /// find the tenant with the most entries, and evicts one of that tenant's.
    pub fn counting<'a>(
        resource: &'static str,
        capacity: usize,
        owners: impl IntoIterator<Item = &'a Tenant>,
    ) -> Ledger {
        let mut ledger = Ledger::new(resource, capacity);
        owners.into_iter().for_each(|owner| ledger.charge(owner, 1));
        ledger
    }

    /// Changes the capacity. A tenant above its new share keeps what it holds, but gets no more.
    pub fn set_capacity(&mut self, capacity: usize) {
        self.capacity = capacity;
    }

    /// The most that one tenant can hold while the others hold nothing.
    pub fn share_max(&self) -> usize {
        (self.capacity - self.capacity.div_ceil(ALPHA + 1)).max(1)
    }

    /// Returns whether the tenant stays within its share with `amount` more. A tenant's first unit
    /// is allowed whenever one is free, so that a pool of one or two slots is usable.
    #[must_use]
    pub fn admits(&self, tenant: &Tenant, amount: usize) -> bool {
        amount == 0 || self.is_within_share(tenant, amount)
    }

    /// Like [`Ledger::admits`], but false for an `amount` of zero if the tenant is already beyond
    /// its share.
    #[must_use]
    pub fn is_within_share(&self, tenant: &Tenant, amount: usize) -> bool {
        let held = self.held(tenant).saturating_add(amount);
        let free = self.capacity.checked_sub(self.used.saturating_add(amount));
        free.is_some_and(|free| held == 1 || held <= free.saturating_mul(ALPHA))
    }

    /// Like [`Ledger::admits`], but counts a refusal. Charges nothing.
    ///
    /// # Errors
    /// If the tenant would exceed its share.
    pub fn check(&mut self, tenant: &Tenant, amount: usize) -> Result<(), Exhausted> {
        if self.admits(tenant, amount) {
            Ok(())
        } else {
            Err(self.refuse(tenant, amount))
        }
    }

    pub fn refuse(&mut self, tenant: &Tenant, amount: usize) -> Exhausted {
        self.refusals += 1;
        Exhausted {
            resource: self.resource,
            tenant: tenant.clone(),
            held: self.held(tenant),
            amount,
        }
    }

    /// Charges `amount` to the tenant, even beyond its share, so that stored state can always be
    /// loaded again after a restart.
    pub fn charge(&mut self, tenant: &Tenant, amount: usize) {
        if let Some(held) = self.held.get_mut(tenant) {
            *held += amount;
        } else if amount > 0 {
            self.held.insert(tenant.clone(), amount);
        }
        self.used += amount;
    }

    /// Gives back `amount`, or all that the tenant holds if that is less.
    pub fn release(&mut self, tenant: &Tenant, amount: usize) {
        let Some(held) = self.held.get_mut(tenant) else {
            return;
        };
        let amount = amount.min(*held);
        *held -= amount;
        self.used -= amount;
        if *held == 0 {
            self.held.remove(tenant);
        }
    }

    /// Returns the amount that a tenant holds, which is zero for an unknown tenant.
    pub fn held(&self, tenant: &Tenant) -> usize {
        self.held.get(tenant).copied().unwrap_or(0)
    }

    /// Returns each tenant that holds anything, with its amount.
    pub fn holders(&self) -> impl Iterator<Item = (&Tenant, usize)> {
        self.held.iter().map(|(tenant, held)| (tenant, *held))
    }

    /// Returns the tenant that holds the most, and its amount. A full cache evicts this tenant's
    /// entries. Takes time linear in the number of tenants.
    pub fn largest(&self) -> Option<(&Tenant, usize)> {
        self.holders().max_by_key(|(_, held)| *held)
    }

    /// Returns the current usage, for metrics. Takes time linear in the number of tenants.
    pub fn usage(&self) -> Usage {
        Usage {
            resource: self.resource,
            capacity: self.capacity,
            used: self.used,
            largest: self.largest().map_or(0, |(_, held)| held),
            refusals: self.refusals,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(ledger: &mut Ledger, tenant: &str) -> usize {
        let tenant = Tenant::named(tenant);
        while ledger.check(&tenant, 1).is_ok() {
            ledger.charge(&tenant, 1);
        }
        ledger.held(&tenant)
    }

    #[test]
    fn each_tenant_gets_at_most_three_quarters_of_the_remaining_capacity() {
        let mut ledger = Ledger::new("bytes", 6400);
        assert_eq!(ledger.share_max(), 4800);
        let shares = ["a", "b", "c"].map(|tenant| fill(&mut ledger, tenant));
        assert_eq!(shares, [4800, 1200, 300]);
        ledger.release(&Tenant::named("a"), usize::MAX);
        assert_eq!((ledger.usage().used, ledger.usage().refusals), (1500, 3));
    }

    #[test]
    fn a_small_pool_is_usable_and_keeps_a_slot_for_another_tenant() {
        for (capacity, expected) in [(1, [1, 0]), (2, [1, 1]), (4, [3, 1])] {
            let mut ledger = Ledger::new("slots", capacity);
            assert_eq!(ledger.share_max(), expected[0]);
            assert_eq!(["a", "b"].map(|name| fill(&mut ledger, name)), expected);
        }
    }

    #[test]
    fn charging_for_stored_state_succeeds_even_beyond_the_capacity() {
        let mut ledger = Ledger::new("bytes", 10);
        let tenant = Tenant::named("a");
        ledger.charge(&tenant, 50);
        assert!(ledger.admits(&tenant, 0) && !ledger.admits(&tenant, 1));
    }
}
