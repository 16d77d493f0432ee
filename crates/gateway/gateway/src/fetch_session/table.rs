//! The table of a broker's fetch sessions. It tracks each tenant's usage and chooses what to evict.

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use ottla_ledger::{Ledger, Tenant, Usage};

use super::session::Session;

/// A fetch session that has been idle for this long may be evicted.
pub(crate) const EVICTION_AGE: Duration = Duration::from_secs(120);

pub(crate) struct Slot {
    pub(crate) owner: u64,
    pub(crate) tenant: Tenant,
    pub(crate) session: Arc<Mutex<Session>>,
    pub(crate) bytes: usize,
    pub(crate) last_used: Instant,
    /// Ends the long poll of the session's latest fetch when dropped.
    pub(crate) fetch: Option<DropGuard>,
}

pub(crate) struct Table {
    pub(crate) sessions: HashMap<i32, Slot>,
    slots: Ledger,
    slots_max: usize,
    bytes: Ledger,
    bytes_free: usize,
}

impl Table {
    pub(crate) fn new(slots_max: usize, bytes_max: usize) -> Table {
        Table {
            sessions: HashMap::new(),
            slots: Ledger::new("fetch_sessions", slots_max),
            slots_max,
            bytes: Ledger::new("fetch_session_bytes", bytes_max),
            bytes_free: bytes_max,
        }
    }

    /// Adds a session under an unused id, and evicts other sessions if the cache is full. Returns
    /// `false` if the session does not fit and no other session may be evicted.
    pub(crate) fn insert(&mut self, id: i32, slot: Slot) -> bool {
        while self.sessions.len() >= self.slots_max || slot.bytes > self.bytes_free {
            let needs_bytes = slot.bytes > self.bytes_free;
            let victim = self.victim(&slot, needs_bytes);
            if needs_bytes {
                self.bytes.refuse(&slot.tenant, slot.bytes)
            } else {
                self.slots.refuse(&slot.tenant, 1)
            };
            let Some(victim) = victim else { return false };
            self.remove(victim);
        }
        self.slots.charge(&slot.tenant, 1);
        self.bytes.charge(&slot.tenant, slot.bytes);
        self.bytes_free -= slot.bytes;
        self.sessions.insert(id, slot);
        true
    }

    pub(crate) fn remove(&mut self, id: i32) -> Option<Slot> {
        let slot = self.sessions.remove(&id)?;
        self.slots.release(&slot.tenant, 1);
        self.bytes.release(&slot.tenant, slot.bytes);
        self.bytes_free += slot.bytes;
        Some(slot)
    }

    fn victim(&self, new: &Slot, needs_bytes: bool) -> Option<i32> {
        let (id, oldest) = self
            .sessions
            .iter()
            .min_by_key(|(_, slot)| slot.last_used)?;
        if new.last_used.duration_since(oldest.last_used) > EVICTION_AGE {
            return Some(*id);
        }
        let smallest_of = |tenant: &Tenant| {
            let all = self.sessions.iter();
            let held = all.filter(|(_, slot)| slot.tenant == *tenant);
            held.min_by_key(|(_, slot)| slot.bytes)
        };
        let (ledger, amount) = if needs_bytes {
            (&self.bytes, new.bytes)
        } else {
            (&self.slots, 1)
        };
        let (largest, held) = ledger.largest()?;
        let victim = if held > ledger.held(&new.tenant) + amount {
            smallest_of(largest)
        } else {
            smallest_of(&new.tenant).filter(|(_, slot)| !needs_bytes && slot.bytes < new.bytes)
        };
        victim.map(|(id, _)| *id)
    }

    pub(crate) fn usage(&self) -> [Usage; 2] {
        [self.slots.usage(), self.bytes.usage()]
    }
}
