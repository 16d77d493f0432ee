//! A fixed amount of memory for events. When it is full, the tenant that uses the most loses its
//! oldest event (guarantee `tenant-fairness`).

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use ottla_ledger::{Ledger, Tenant, Usage};

use crate::Event;

pub(crate) const POOL_BYTES: usize = 512 << 10;

pub(crate) struct Entry {
    /// Orders the entries of all pools by arrival.
    pub(crate) sequence: u64,
    pub(crate) bytes: usize,
    pub(crate) event: Arc<Event>,
}

pub(crate) struct Pool {
    ledger: Ledger,
    queues: BTreeMap<Tenant, VecDeque<Entry>>,
    evictions: u64,
}

impl Pool {
    pub(crate) fn new(resource: &'static str) -> Pool {
        Pool {
            ledger: Ledger::new(resource, POOL_BYTES),
            queues: BTreeMap::new(),
            evictions: 0,
        }
    }

    /// Adds an entry. Returns the time of the newest event that it evicted, or zero.
    pub(crate) fn push(&mut self, tenant: &Tenant, entry: Entry) -> i64 {
        self.ledger.charge(tenant, entry.bytes);
        let queue = self.queues.entry(tenant.clone()).or_default();
        queue.push_back(entry);
        let mut evicted_ms = 0;
        while self.ledger.usage().used > POOL_BYTES
            && let Some(largest) = self.ledger.largest().map(|(tenant, _)| tenant.clone())
            && let Some(queue) = self.queues.get_mut(&largest)
            && let Some(oldest) = queue.pop_front()
        {
            if queue.is_empty() {
                self.queues.remove(&largest);
            } else if queue.capacity() > 4 * queue.len() {
                queue.shrink_to_fit();
            }
            self.ledger.release(&largest, oldest.bytes);
            self.evictions += 1;
            evicted_ms = evicted_ms.max(oldest.event.time_ms);
        }
        evicted_ms
    }

    /// Returns the entries above `sequence`, in no order.
    pub(crate) fn after(&self, sequence: u64) -> impl Iterator<Item = (&Tenant, &Entry)> {
        self.queues.iter().flat_map(move |(tenant, queue)| {
            let newest_first = queue.iter().rev();
            let entries = newest_first.take_while(move |entry| entry.sequence > sequence);
            entries.map(move |entry| (tenant, entry))
        })
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            refusals: self.evictions,
            ..self.ledger.usage()
        }
    }
}
