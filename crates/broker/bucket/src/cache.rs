//! The in-memory cache of the objects and chunks that clients read from the bucket.
//!
//! # Invariants
//! * Half of the memory is for downloads in flight, which tenants share (guarantee
//!   `tenant-fairness`), and half for completed downloads. Read-ahead may fill at most half of the
//!   latter, so that its data is not evicted before it is used.
//! * A download runs to its end, so a client makes progress even if each of its fetches times out.

use std::{any::Any, fmt, sync::Arc};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared, ready},
};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use ottla_budget::{Budget, Lease};
use ottla_ledger::Tenant;
use ottla_metadata::ObjectId;

use crate::store::{BucketError, Store};

/// An object, and the position in it.
pub(crate) type Key = (ObjectId, u64);
/// A value with the bytes of memory that it takes.
pub(crate) type Loaded<T> = Result<(T, usize), BucketError>;
pub(crate) type Value = Arc<dyn Any + Send + Sync>;
pub(crate) type Download = Shared<BoxFuture<'static, Result<Value, BucketError>>>;

/// The minimum number of bytes that a download is charged, which also bounds the number of requests
/// in flight.
const ENTRY_BYTES: usize = 64 << 10;
/// The newest entries that are never evicted. One read needs four (a manifest, a page, an index and
/// a chunk), and they must not evict each other if the cache is small.
const ENTRIES_KEPT: usize = 4;

struct Entry {
    download: Download,
    /// The entry's size in memory. Zero while its download is in flight.
    bytes: usize,
    /// The entry's expected size if it was read ahead and no reader has asked for it yet, otherwise
    /// zero.
    ahead_bytes: usize,
}

struct State {
    entries: LruCache<Key, Entry>,
    bytes: usize,
    ahead_bytes: usize,
    /// The last error that was logged. It is not logged again, because clients retry at once.
    logged: Option<BucketError>,
}

pub(crate) struct Cache {
    store: Arc<dyn Store>,
    capacity: usize,
    pub(crate) downloads: Budget,
    state: Mutex<State>,
}

impl Cache {
    pub(crate) fn new(store: Arc<dyn Store>, bytes: usize) -> Cache {
        let state = State {
            entries: LruCache::unbounded(),
            bytes: 0,
            ahead_bytes: 0,
            logged: None,
        };
        Cache {
            store,
            capacity: bytes / 2,
            downloads: Budget::new("remote_downloads", bytes / 2),
            state: Mutex::new(state),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Returns a cached value, or downloads it once `tenant` can reserve `bytes` of download
    /// memory.
    pub(crate) async fn get<T: Any + Send + Sync>(
        self: &Arc<Self>,
        key: Key,
        tenant: &Tenant,
        bytes: usize,
        load: impl FnOnce() -> BoxFuture<'static, Loaded<T>>,
    ) -> Result<Arc<T>, BucketError> {
        let known = self.state.lock().take(key);
        let download = match known {
            Some(download) => download,
            None => {
                let amount = bytes.max(ENTRY_BYTES).min(self.downloads.share_max());
                let lease = self.downloads.acquire(tenant, amount).await;
                self.begin(key, lease, 0, load())
            }
        };
        download
            .await?
            .downcast()
            .map_err(|_| BucketError::corrupt("a manifest", "it names an object twice"))
    }

    pub(crate) fn contains(&self, key: Key) -> bool {
        self.state.lock().entries.contains(&key)
    }

    /// Returns leases for as many downloads of these sizes as can be read ahead now.
    pub(crate) fn reserve_ahead(
        &self,
        tenant: &Tenant,
        sizes: impl Iterator<Item = usize>,
    ) -> Vec<Lease> {
        let mut free_bytes = (self.capacity / 2).saturating_sub(self.state.lock().ahead_bytes);
        let reserve = |bytes: usize| {
            free_bytes = free_bytes.checked_sub(bytes)?;
            self.downloads
                .try_acquire(tenant, bytes.max(ENTRY_BYTES))
                .ok()
        };
        sizes.map_while(reserve).collect()
    }

    /// Caches an object that this process has just uploaded.
    pub(crate) fn insert<T: Any + Send + Sync>(&self, key: Key, value: T, bytes: usize) {
        let download = ready(Ok(Arc::new(value) as Value)).boxed().shared();
        let mut state = self.state.lock();
        state.remove(key);
        state.entries.put(
            key,
            Entry {
                download,
                bytes: 0,
                ahead_bytes: 0,
            },
        );
        state.charge(key, bytes, self.capacity);
    }

    /// Starts a download unless `key` is cached or in flight. `ahead_bytes` is the expected size
    /// for a read-ahead, and zero if a reader is waiting.
    pub(crate) fn begin<T: Any + Send + Sync>(
        self: &Arc<Self>,
        key: Key,
        lease: Lease,
        ahead_bytes: usize,
        load: BoxFuture<'static, Loaded<T>>,
    ) -> Download {
        let mut state = self.state.lock();
        if let Some(entry) = state.entries.peek(&key) {
            return entry.download.clone();
        }
        let (sender, receiver) = oneshot::channel();
        let stopped = |_| {
            Err(BucketError::unavailable(
                "an object",
                "the broker is stopping",
            ))
        };
        let download = receiver
            .map(move |received| received.unwrap_or_else(stopped))
            .boxed()
            .shared();
        state.ahead_bytes += ahead_bytes;
        state.entries.put(
            key,
            Entry {
                download: download.clone(),
                bytes: 0,
                ahead_bytes,
            },
        );
        drop(state);
        let cache = Arc::clone(self);
        self.store.spawn(Box::pin(async move {
            let loaded = load.await;
            let mut state = cache.state.lock();
            state.charge(
                key,
                loaded.as_ref().map_or(0, |&(_, bytes)| bytes),
                cache.capacity,
            );
            if let Err(error) = &loaded
                && state.logged.replace(error.clone()).as_ref() != Some(error)
            {
                tracing::warn!(%error, "read from the bucket failed");
            }
            // Do not cache a failure, so that the next reader tries again.
            if loaded.is_err() {
                state.remove(key);
            }
            drop((state, lease));
            drop(sender.send(loaded.map(|(value, _)| Arc::new(value) as Value)));
        }));
        download
    }
}

impl State {
    /// Returns an entry for a reader, and marks it as used.
    fn take(&mut self, key: Key) -> Option<Download> {
        let entry = self.entries.get_mut(&key)?;
        self.ahead_bytes -= std::mem::take(&mut entry.ahead_bytes);
        Some(entry.download.clone())
    }

    fn remove(&mut self, key: Key) {
        if let Some(entry) = self.entries.pop(&key) {
            self.bytes -= entry.bytes;
            self.ahead_bytes -= entry.ahead_bytes;
        }
    }

    /// Sets the size of a completed entry, and evicts the least recently used entries until the
    /// cache fits in `capacity`.
    fn charge(&mut self, key: Key, bytes: usize, capacity: usize) {
        if let Some(entry) = self.entries.get_mut(&key) {
            let bytes = bytes + 256;
            self.bytes = self.bytes + bytes - std::mem::replace(&mut entry.bytes, bytes);
        }
        while self.bytes > capacity {
            let evictable = self.entries.len().saturating_sub(ENTRIES_KEPT);
            let mut oldest = self.entries.iter().rev().take(evictable);
            let evicted = oldest.find(|(other, entry)| entry.bytes > 0 && **other != key);
            let Some(evicted) = evicted.map(|(key, _)| *key) else {
                return;
            };
            self.remove(evicted);
        }
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cache")
    }
}
