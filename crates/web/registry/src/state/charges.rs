//! Accounts each tenant's share of the registry's state, which every broker keeps in memory
//! (guarantee `tenant-fairness`).

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use ottla_ledger::{Ledger, Tenant, Usage};

use crate::{
    error::{Code, Result},
    limits::Capacities,
    record::{Key, Record},
};

#[derive(Clone)]
pub(crate) struct Charges {
    pub(crate) ledger: Ledger,
    /// The owner and the charged bytes of each config, mode and NOOP record. A schema version
    /// stores its owner itself.
    records: HashMap<Key, (Tenant, usize)>,
    /// The number of writes that were refused. It is not counted in the ledger, because handlers
    /// only have read access to the state.
    refusals: Arc<AtomicU64>,
}

impl Default for Charges {
    fn default() -> Charges {
        Charges {
            ledger: Ledger::new("registry_stored_bytes", Capacities::default().stored),
            records: HashMap::new(),
            refusals: Arc::default(),
        }
    }
}

impl Charges {
    /// Fails unless `tenant` may store `bytes` more.
    pub(crate) fn check(&self, tenant: &Tenant, bytes: usize) -> Result<()> {
        if self.ledger.admits(tenant, bytes) {
            return Ok(());
        }
        self.refusals.fetch_add(1, Relaxed);
        let Usage { used, capacity, .. } = self.ledger.usage();
        Err(Code::TooLarge.with(format!(
            "{tenant} has used its share of the registry with {} bytes, and all users hold {used} of \
             {capacity} bytes (registry_stored_bytes). Delete versions permanently, or configs. On \
             a broker with less than 2 GiB, more memory raises the limit.",
            self.ledger.held(tenant)
        )))
    }

    /// Fails if writing this config or mode would exceed the quota of `tenant`. The global config
    /// and mode can always be written.
    pub(crate) fn check_record(
        &self,
        tenant: &Tenant,
        Record { key, value }: &Record,
    ) -> Result<()> {
        let own = self.records.get(key).filter(|(owner, _)| owner == tenant);
        let added = record_bytes(key, tenant, value.to_string().len())
            .saturating_sub(own.map_or(0, |(_, bytes)| *bytes));
        self.check(tenant, if key.subject.is_some() { added } else { 0 })
    }

    /// Replaces the charge for a key. `value_bytes` is `None` for a tombstone.
    pub(super) fn set_record(&mut self, key: &Key, owner: &Tenant, value_bytes: Option<usize>) {
        if let Some((owner, bytes)) = self.records.remove(key) {
            self.ledger.release(&owner, bytes);
        }
        if let Some(value_bytes) = value_bytes {
            let bytes = record_bytes(key, owner, value_bytes);
            self.ledger.charge(owner, bytes);
            self.records.insert(key.clone(), (owner.clone(), bytes));
        }
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            refusals: self.refusals.load(Relaxed),
            ..self.ledger.usage()
        }
    }
}

/// Estimates the memory of a record's entries in the two maps that hold it, and in one copy of
/// those maps.
fn record_bytes(key: &Key, owner: &Tenant, value_bytes: usize) -> usize {
    const ENTRY_BYTES: usize = 768;
    let subject_bytes = key.subject.as_ref().map_or(0, String::len);
    ENTRY_BYTES + 4 * subject_bytes + owner.as_str().len() + value_bytes
}
