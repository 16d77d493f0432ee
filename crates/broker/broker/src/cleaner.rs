//! The broker-wide queue of partitions that need compaction.
//!
//! Shards submit their partitions, dirtiest first. At most `log.cleaner.threads` are admitted at a
//! time, so the limits on memory and I/O hold for the whole broker. The shard drives the pass of
//! an admitted partition (`shard/cleaning.rs`) and calls [`Cleaner::release`] at the end.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use parking_lot::Mutex;

use ottla_config::CleanerConfig;
use ottla_types::PartitionId;

use crate::{
    mailbox::{Input, Router},
    metrics::CleanerGauges,
    worker_pool::WorkerPool,
};

/// A dynamic `log.cleaner.threads` starts at most this many threads; further passes share them.
const THREADS_MAX: usize = 64;

pub(crate) struct Cleaner {
    /// Thread pool for the I/O and decoding of compaction passes.
    pub(crate) pool: Arc<WorkerPool>,
    router: Arc<Router>,
    state: Mutex<State>,
}

struct State {
    settings: CleanerConfig,
    waiting: VecDeque<PartitionId>,
    /// Partitions that are queued for compaction or being compacted.
    submitted: BTreeSet<PartitionId>,
    gauges_by_shard: BTreeMap<usize, CleanerGauges>,
}

impl Cleaner {
    pub(crate) fn new(
        pool: Arc<WorkerPool>,
        router: Arc<Router>,
        settings: CleanerConfig,
    ) -> Cleaner {
        Cleaner {
            pool,
            router,
            state: Mutex::new(State {
                settings,
                waiting: VecDeque::new(),
                submitted: BTreeSet::new(),
                gauges_by_shard: BTreeMap::new(),
            }),
        }
    }

    pub(crate) fn settings(&self) -> CleanerConfig {
        self.state.lock().settings
    }

    pub(crate) fn configure(&self, settings: CleanerConfig) {
        let threads = settings.threads.min(THREADS_MAX);
        if let Err(error) = self.pool.grow_in_background("cleaner", threads) {
            tracing::warn!(%error, "start cleaner thread");
        }
        self.update(|state| state.settings = settings);
    }

    /// Queues partitions for compaction, skipping those already queued or running.
    pub(crate) fn submit(&self, ids: impl IntoIterator<Item = PartitionId>) {
        self.update(|state| {
            let new = ids.into_iter().filter(|id| state.submitted.insert(*id));
            state.waiting.extend(new);
        });
    }

    /// Frees a partition's compaction slot. With `requeue`, the partition moves to the back of the
    /// queue.
    pub(crate) fn release(&self, id: PartitionId, requeue: bool) {
        self.update(|state| {
            if requeue {
                state.waiting.push_back(id);
            } else {
                state.submitted.remove(&id);
            }
        });
    }

    pub(crate) fn set_gauges(&self, shard: usize, gauges: CleanerGauges) {
        self.state.lock().gauges_by_shard.insert(shard, gauges);
    }

    pub(crate) fn gauges(&self) -> CleanerGauges {
        let state = self.state.lock();
        state
            .gauges_by_shard
            .values()
            .copied()
            .fold(CleanerGauges::default(), CleanerGauges::merge)
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        while state.submitted.len() - state.waiting.len() < state.settings.threads
            && let Some(id) = state.waiting.pop_front()
        {
            self.router.of(id).post(Input::CleanAdmitted(id));
        }
    }
}
