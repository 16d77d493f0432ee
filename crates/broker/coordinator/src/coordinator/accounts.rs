//! Charges each group's memory to its owner, and rejects requests that would exceed the owner's
//! share (guarantee `tenant-fairness`).
//!
//! A group's *owner* is the tenant that created it. While the group has no members, a tenant that
//! joins it or adds offsets becomes the owner, if the group fits into that tenant's share. The
//! owner record is written after the group's first write, and no request waits for it.

use std::collections::BTreeMap;

use ottla_ledger::Tenant;

use crate::{
    GroupError, GroupOwner, OffsetsRecord, PersistToken, StateBudget,
    classic::ClassicGroup,
    committed::CommittedGroup,
    group::Group,
    memory::{Allowance, Charge, Charges, Cost, entry, heap},
    outbox::Purpose,
};

use super::Coordinator;

/// The owner record stores the memory of the group's members. It is rewritten when that value is
/// off by at least a quarter, and by at least this many bytes.
const MEMBER_BYTES_SLACK: usize = 16 << 10;

#[derive(Debug, Default)]
struct Account {
    owner: Option<Tenant>,
    charged: Cost,
    /// The part of `charged` that is for the members of a live group.
    member_bytes: usize,
    /// The part of `charged` that is for writes in flight.
    reserved: Cost,
    is_writing_owner: bool,
}

/// The owner and the charge of every group of one partition.
#[derive(Debug)]
pub(super) struct Accounts {
    charges: Charges,
    groups: BTreeMap<String, Account>,
    reservations: BTreeMap<PersistToken, (String, Cost)>,
    /// The tenant whose request is being served.
    pub(super) caller: Option<Tenant>,
}

impl Accounts {
    pub(super) fn new(budget: StateBudget) -> Accounts {
        Accounts {
            charges: Charges::new(budget),
            groups: BTreeMap::new(),
            reservations: BTreeMap::new(),
            caller: None,
        }
    }

    /// Returns the tenant that is charged for a group, and the bytes charged for its members.
    fn payer(&self, group_id: &str) -> (&Tenant, usize) {
        match self.groups.get(group_id) {
            Some(account) => (
                self.charges.payer(account.owner.as_ref()),
                account.member_bytes,
            ),
            None => (self.charges.payer(self.caller.as_ref()), 0),
        }
    }

    pub(super) fn allowance(&self, group_id: &str) -> Allowance {
        let (tenant, charged) = self.payer(group_id);
        Allowance {
            budget: self.charges.budget.clone(),
            tenant: tenant.clone(),
            charged,
        }
    }
}

/// Returns the memory of a group without members or offsets on the leader. The group id is a key in
/// six maps, and the group's own maps keep their first B-tree node once used.
fn group_cost(group_id: &str) -> Cost {
    let entries = entry::<(String, Group)>()
        + entry::<(String, CommittedGroup)>()
        + entry::<(String, Account)>()
        + 2 * entry::<(String, u64)>();
    Cost::stored(entries + heap(size_of::<ClassicGroup>()) + 1_024 + 6 * heap(group_id.len()))
}

impl Coordinator {
    /// Sets the tenant of the following requests. It becomes the owner of the groups that they
    /// create.
    pub fn set_caller(&mut self, caller: Option<Tenant>) {
        self.accounts.caller = caller;
    }

    /// Returns the tenant that a group is charged to.
    pub fn owner(&self, group_id: &str) -> &Tenant {
        self.accounts.payer(group_id).0
    }

    /// Fails if creating the group, or growing it by `growth`, would exceed its owner's share of
    /// memory. First makes the caller the owner if the group has no members or no owner.
    pub(super) fn admit(&mut self, group_id: &str, growth: Cost) -> Result<(), GroupError> {
        let accounts = &mut self.accounts;
        let growth = match (accounts.groups.get_mut(group_id), &accounts.caller) {
            (None, _) => growth + group_cost(group_id),
            (Some(account), Some(caller)) if account.owner.as_ref() != Some(caller) => {
                let has_members = self.groups.get(group_id).map_or(0, Group::member_count) > 0;
                let charges = &mut accounts.charges;
                let cost = account.charged;
                if (!has_members || account.owner.is_none())
                    && charges.budget.admits(caller, cost + growth)
                {
                    charges.replace(
                        Charge::new(account.owner.as_ref(), cost),
                        Charge::new(Some(caller), cost),
                    );
                    account.owner = Some(caller.clone());
                }
                growth
            }
            (Some(_), _) => growth,
        };
        let (tenant, _) = accounts.payer(group_id);
        Ok(accounts.charges.budget.check(tenant, growth)?)
    }

    /// Checks that a write fits into the owner's share, and returns the memory to reserve for it.
    /// The write adds `growth` for good and takes `write_bytes` while it is in flight. In-flight
    /// bytes up to twice the group's stored size are always allowed, so that a tenant at its limit
    /// can still overwrite its offsets.
    pub(super) fn admit_write(
        &mut self,
        group_id: &str,
        growth: Cost,
        write_bytes: usize,
    ) -> Result<Cost, GroupError> {
        let account = self.accounts.groups.get(group_id);
        let (charged, reserved) = account.map_or_else(Default::default, |account| {
            (account.charged, account.reserved)
        });
        let covered = (2 * (charged.stored + growth.stored)).saturating_sub(reserved.active);
        let checked = growth + Cost::active(write_bytes.saturating_sub(covered));
        if checked != Cost::default() {
            self.admit(group_id, checked)?;
        }
        Ok(growth + Cost::active(write_bytes))
    }

    /// Charges `cost` to the group until the write completes.
    pub(super) fn reserve(&mut self, group_id: &str, write: PersistToken, cost: Cost) {
        self.update_charge(group_id);
        if let Some(account) = self.accounts.groups.get_mut(group_id) {
            account.reserved = account.reserved + cost;
            let reservation = (group_id.to_owned(), cost);
            self.accounts.reservations.insert(write, reservation);
            self.update_charge(group_id);
        }
    }

    pub(super) fn release(&mut self, write: PersistToken) {
        if let Some((group_id, cost)) = self.accounts.reservations.remove(&write)
            && let Some(account) = self.accounts.groups.get_mut(&group_id)
        {
            account.reserved = account.reserved - cost;
            self.update_charge(&group_id);
        }
    }

    /// Updates the memory charge of a group whose live members have not changed.
    pub(super) fn update_charge(&mut self, group_id: &str) {
        self.update_account(group_id, None);
    }

    /// Updates the memory charge of a group, including its live members.
    pub(super) fn update_charge_with_members(&mut self, group_id: &str) {
        let member_bytes = self.groups.get(group_id).map(Group::member_bytes);
        self.update_account(group_id, member_bytes);
    }

    /// Recomputes a group's memory charge. A standby charges the memory that the members take on
    /// the leader, because it must load them if it becomes leader.
    fn update_account(&mut self, group_id: &str, member_bytes: Option<usize>) {
        let accounts = &mut self.accounts;
        let live = self.groups.get(group_id);
        let stored = self.committed.group(group_id);
        let pending = self.committed.pending.bytes_of(group_id);
        if live.is_none() && stored.is_none() && pending == 0 {
            if let Some(old) = accounts.groups.remove(group_id) {
                let charged = Charge::new(old.owner.as_ref(), old.charged);
                accounts.charges.replace(charged, Charge::default());
            }
            return;
        }
        let account = match accounts.groups.get_mut(group_id) {
            Some(account) => account,
            None => accounts
                .groups
                .entry(group_id.to_owned())
                .or_insert(Account {
                    owner: accounts.caller.clone(),
                    ..Account::default()
                }),
        };
        let recorded = stored.and_then(|stored| stored.owner.as_ref());
        let owner = match account.owner.as_ref().filter(|_| self.active) {
            Some(owner) => Some(owner.clone()),
            None => recorded.map(|recorded| recorded.tenant.clone()),
        };
        account.member_bytes = match live {
            Some(_) => member_bytes.unwrap_or(account.member_bytes),
            None => recorded.map_or(0, |recorded| recorded.member_bytes),
        };
        let member_records = stored.map_or(0, |stored| stored.member_bytes);
        let cost = group_cost(group_id)
            + stored.map_or_else(Cost::default, |stored| stored.cost)
            + account.reserved
            + Cost::active(account.member_bytes.max(member_records) + pending);
        let charged = Charge::new(account.owner.as_ref(), account.charged);
        accounts
            .charges
            .replace(charged, Charge::new(owner.as_ref(), cost));
        account.owner = owner;
        account.charged = cost;
    }

    /// Updates all charges after the leadership was lost, which releases the memory of live groups
    /// and of writes in flight.
    pub(super) fn update_all_charges(&mut self) {
        self.accounts.reservations.clear();
        for account in self.accounts.groups.values_mut() {
            account.reserved = Cost::default();
            account.is_writing_owner = false;
        }
        for group_id in Vec::from_iter(self.accounts.groups.keys().cloned()) {
            self.update_charge(&group_id);
        }
    }

    /// Writes the owner record of a stored group if that record is missing or outdated.
    pub(super) fn store_owner(&mut self, group_id: &str) {
        let (Some(account), Some(group)) = (
            self.accounts.groups.get_mut(group_id),
            self.groups.get(group_id),
        ) else {
            return;
        };
        let stored = self.committed.group(group_id);
        let (Some(tenant), member_bytes) = (&account.owner, account.member_bytes) else {
            return;
        };
        let is_current = |recorded: &GroupOwner| {
            let slack = MEMBER_BYTES_SLACK.max(member_bytes / 4);
            recorded.tenant == *tenant && recorded.member_bytes.abs_diff(member_bytes) < slack
        };
        let is_due = match stored {
            Some(stored) => !stored.owner.as_ref().is_some_and(is_current),
            None => self.committed.pending.bytes_of(group_id) > 0,
        };
        if is_due && !account.is_writing_owner && !group.is_dead() {
            account.is_writing_owner = true;
            let group_id = group_id.to_owned();
            let tenant = tenant.clone();
            let record = OffsetsRecord::Owner {
                group_id: group_id.clone(),
                value: Some(GroupOwner {
                    tenant,
                    member_bytes,
                }),
            };
            self.outbox
                .persist(vec![record], Purpose::Owner { group_id });
        }
    }

    /// Notes that the write of an owner record has ended. If it failed, the group's next change or
    /// expiry check repeats it.
    pub(super) fn on_owner_persisted(&mut self, group_id: &str) {
        if let Some(account) = self.accounts.groups.get_mut(group_id) {
            account.is_writing_owner = false;
        }
    }

    /// Returns the tombstone for a group's owner record, or `None` if the group has no owner.
    pub(super) fn owner_tombstone(&self, group_id: &str) -> Option<OffsetsRecord> {
        self.accounts.groups.get(group_id)?.owner.as_ref()?;
        Some(OffsetsRecord::Owner {
            group_id: group_id.to_owned(),
            value: None,
        })
    }
}
