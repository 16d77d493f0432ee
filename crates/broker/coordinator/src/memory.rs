//! Charges the memory of a coordinator's state to tenants (guarantee `tenant-fairness`).
//!
//! All local partitions of an internal topic share one [`StateBudget`], standbys included. It
//! limits stored state and active state separately, so that a tenant at its limit for stored state
//! can still join groups and run transactions. Only requests are refused: state replayed from the
//! log is always charged, even beyond the limit.

use std::{
    collections::BTreeMap,
    iter::Sum,
    ops::{Add, Sub},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use ottla_ledger::{Exhausted, Ledger, Tenant, Usage};

/// Maximum number of refused tenants that are remembered for the log.
const REFUSED_MAX: usize = 16;

/// Returns the bytes that glibc's allocator uses for a buffer of `len` bytes.
pub(crate) fn heap(len: usize) -> usize {
    match len {
        0 => 0,
        _ => (len + 8).next_multiple_of(16).max(32),
    }
}

/// Returns the memory of one entry of a large B-tree, whose nodes may be half empty.
pub(crate) const fn entry<T>() -> usize {
    2 * size_of::<T>()
}

/// Returns the memory of a B-tree with `len` entries. Its first node always has space for 11.
pub(crate) fn tree<T>(len: usize) -> usize {
    match len {
        0 => 0,
        _ => 32 + 11 * size_of::<T>() + len * entry::<T>(),
    }
}

/// Returns the memory of a set of names.
pub(crate) fn names<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> usize {
    tree::<String>(names.len()) + names.map(|name| heap(name.len())).sum::<usize>()
}

/// An amount of stored and of active memory, in bytes. Subtraction saturates at zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    /// State that stays until it expires or is deleted: groups, offsets and transactional ids.
    pub(crate) stored: usize,
    /// State that ends when its client stops: members and open transactions.
    pub(crate) active: usize,
}

impl Cost {
    pub(crate) fn stored(stored: usize) -> Cost {
        Cost { stored, active: 0 }
    }

    pub(crate) fn active(active: usize) -> Cost {
        Cost { stored: 0, active }
    }
}

impl Add for Cost {
    type Output = Cost;

    fn add(self, other: Cost) -> Cost {
        Cost {
            stored: self.stored.saturating_add(other.stored),
            active: self.active.saturating_add(other.active),
        }
    }
}

impl Sub for Cost {
    type Output = Cost;

    fn sub(self, other: Cost) -> Cost {
        Cost {
            stored: self.stored.saturating_sub(other.stored),
            active: self.active.saturating_sub(other.active),
        }
    }
}

impl Sum for Cost {
    fn sum<I: Iterator<Item = Cost>>(costs: I) -> Cost {
        costs.fold(Cost::default(), Cost::add)
    }
}

#[derive(Debug)]
struct Ledgers {
    stored: Ledger,
    active: Ledger,
    refused: BTreeMap<Tenant, Exhausted>,
}

/// The memory limit of one kind of coordinator on one broker. Clones share it.
#[derive(Clone, Debug)]
pub struct StateBudget(Arc<Mutex<Ledgers>>);

impl Default for StateBudget {
    /// A budget without a limit.
    fn default() -> StateBudget {
        StateBudget::new(["stored", "active"], usize::MAX)
    }
}

impl StateBudget {
    /// Creates a budget of `bytes` for stored state, plus half as much for active state.
    /// `resources` has the names of these two limits for metrics and errors.
    pub fn new(resources: [&'static str; 2], bytes: usize) -> StateBudget {
        StateBudget(Arc::new(Mutex::new(Ledgers {
            stored: Ledger::new(resources[0], bytes),
            active: Ledger::new(resources[1], bytes / 2),
            refused: BTreeMap::new(),
        })))
    }

    pub fn usage(&self) -> [Usage; 2] {
        let ledgers = self.lock();
        [ledgers.stored.usage(), ledgers.active.usage()]
    }

    /// Returns the latest refusal of each tenant since the last call, for at most 16 tenants.
    #[must_use]
    pub fn take_refusals(&self) -> Vec<Exhausted> {
        Vec::from_iter(std::mem::take(&mut self.lock().refused).into_values())
    }

    /// Fails if `growth` would take the tenant beyond its share. Charges nothing.
    pub(crate) fn check(&self, tenant: &Tenant, growth: Cost) -> Result<(), Exhausted> {
        if growth == Cost::default() {
            return Ok(());
        }
        let ledgers = &mut *self.lock();
        let result = ledgers.stored.check(tenant, growth.stored);
        let result = result.and_then(|()| ledgers.active.check(tenant, growth.active));
        if let Err(refusal) = &result
            && ledgers.refused.len() < REFUSED_MAX
        {
            ledgers.refused.insert(tenant.clone(), refusal.clone());
        }
        result
    }

    /// Like [`StateBudget::check`], but does not count as a refusal.
    pub(crate) fn admits(&self, tenant: &Tenant, growth: Cost) -> bool {
        let ledgers = self.lock();
        ledgers.stored.admits(tenant, growth.stored) && ledgers.active.admits(tenant, growth.active)
    }

    fn change(&self, tenant: &Tenant, old: Cost, new: Cost) {
        let less = old - new;
        let more = new - old;
        let mut ledgers = self.lock();
        ledgers.stored.release(tenant, less.stored);
        ledgers.active.release(tenant, less.active);
        ledgers.stored.charge(tenant, more.stored);
        ledgers.active.charge(tenant, more.active);
    }

    fn lock(&self) -> MutexGuard<'_, Ledgers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A cost and the tenant that pays for it. The default is no charge.
#[derive(Clone, Copy, Default)]
pub(crate) struct Charge<'a> {
    pub(crate) owner: Option<&'a Tenant>,
    pub(crate) cost: Cost,
}

impl<'a> Charge<'a> {
    pub(crate) fn new(owner: Option<&'a Tenant>, cost: Cost) -> Self {
        Charge { owner, cost }
    }
}

/// The memory that one partition has charged to the broker's budget. Dropping it releases the
/// memory.
#[derive(Debug)]
pub(crate) struct Charges {
    pub(crate) budget: StateBudget,
    held: BTreeMap<Tenant, Cost>,
    /// The placeholder tenant that is charged for state whose records name no owner.
    unknown: Tenant,
}

impl Charges {
    pub(crate) fn new(budget: StateBudget) -> Charges {
        Charges {
            budget,
            held: BTreeMap::new(),
            unknown: Tenant::named("(unknown owner)"),
        }
    }

    pub(crate) fn payer<'a>(&'a self, owner: Option<&'a Tenant>) -> &'a Tenant {
        owner.unwrap_or(&self.unknown)
    }

    /// Replaces one charge by another.
    pub(crate) fn replace(&mut self, old: Charge<'_>, new: Charge<'_>) {
        if old.owner == new.owner {
            self.change(new.owner, old.cost, new.cost);
        } else {
            self.change(old.owner, old.cost, Cost::default());
            self.change(new.owner, Cost::default(), new.cost);
        }
    }

    fn change(&mut self, owner: Option<&Tenant>, old: Cost, new: Cost) {
        if old == new {
            return;
        }
        let tenant = owner.unwrap_or(&self.unknown);
        self.budget.change(tenant, old, new);
        let held = self.held.entry(tenant.clone()).or_default();
        *held = *held + new - old;
        if *held == Cost::default() {
            self.held.remove(tenant);
        }
    }
}

impl Drop for Charges {
    fn drop(&mut self) {
        for (tenant, held) in &self.held {
            self.budget.change(tenant, *held, Cost::default());
        }
    }
}

/// Lets a group check its growth against its owner's share in the middle of a request.
#[derive(Clone, Debug)]
pub(crate) struct Allowance {
    pub(crate) budget: StateBudget,
    pub(crate) tenant: Tenant,
    /// The bytes that are already charged for the group's members.
    pub(crate) charged: usize,
}

impl Allowance {
    /// Fails if growing the members' memory to `bytes` would exceed the owner's share.
    pub(crate) fn check(&self, bytes: usize) -> Result<(), Exhausted> {
        let growth = Cost::active(bytes.saturating_sub(self.charged));
        self.budget.check(&self.tenant, growth)
    }
}
