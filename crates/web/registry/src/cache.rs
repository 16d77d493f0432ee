//! The cache of parsed schemas. Each schema's memory is charged to the tenant that registered it
//! (guarantee `tenant-fairness`).

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use lru::LruCache;

use ottla_ledger::{Ledger, Tenant, Usage};
use ottla_schema::Schema;

use crate::{
    content::{Content, Version},
    limits::Capacities,
};

pub(crate) struct Cache {
    /// Each tenant's parsed schemas, keyed by the memory address of their [`Content`]. A tenant
    /// without schemas has no entry.
    tenants: BTreeMap<Tenant, LruCache<usize, Entry>>,
    ledger: Ledger,
}

struct Entry {
    schema: Arc<Schema>,
    /// Keeps the content's allocation alive, so that its address, which is the cache key, is not
    /// reused.
    _content: Weak<Content>,
}

impl Default for Cache {
    fn default() -> Cache {
        Cache::new(Capacities::default().cached)
    }
}

impl Cache {
    pub(crate) fn new(capacity_bytes: usize) -> Cache {
        Cache {
            tenants: BTreeMap::new(),
            ledger: Ledger::new("schema_cache_bytes", capacity_bytes),
        }
    }

    pub(crate) fn get(&mut self, version: &Version) -> Option<Arc<Schema>> {
        let entry = self.tenants.get_mut(&version.owner)?.get(&key(version))?;
        Some(Arc::clone(&entry.schema))
    }

    /// Adds a schema. While the cache is over capacity, evicts the least recently used schema of
    /// the tenant that uses the most. Returns the evicted schemas, for the caller to drop outside
    /// its lock.
    pub(crate) fn insert(&mut self, version: &Version, schema: &Arc<Schema>) -> Vec<Arc<Schema>> {
        let entry = Entry {
            schema: Arc::clone(schema),
            _content: Arc::downgrade(&version.content),
        };
        let own = self.tenants.entry(version.owner.clone());
        let own = own.or_insert_with(LruCache::unbounded);
        if !own.contains(&key(version)) {
            own.put(key(version), entry);
            self.ledger.charge(&version.owner, schema.heap_bytes());
        }
        std::iter::from_fn(|| self.evict()).collect()
    }

    pub(crate) fn usage(&self) -> Usage {
        self.ledger.usage()
    }

    /// Evicts and returns one schema, or returns `None` if the cache is within its capacity.
    fn evict(&mut self) -> Option<Arc<Schema>> {
        let Usage { used, capacity, .. } = self.ledger.usage();
        let tenant = self.ledger.largest().filter(|_| used > capacity)?.0.clone();
        let own = self.tenants.get_mut(&tenant)?;
        let (_, Entry { schema, .. }) = own.pop_lru()?;
        if own.is_empty() {
            self.tenants.remove(&tenant);
        }
        self.ledger.release(&tenant, schema.heap_bytes());
        Some(schema)
    }
}

fn key(version: &Version) -> usize {
    Arc::as_ptr(&version.content).addr()
}
