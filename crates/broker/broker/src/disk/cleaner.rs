//! The broker-wide queue of partitions that need compaction.
//!
//! Shards submit their partitions, dirtiest first. At most `log.cleaner.threads` are admitted at a
//! time, so the limits on memory and I/O hold for the whole broker. The shard drives the pass of
//! an admitted partition (`shard/cleaning.rs`) and calls [`Cleaner::release`] at the end.
//!
//! If a pass hangs on a stalled disk of a broker with several disks, it no longer counts against
//! that limit, and an extra thread is started (guarantee `disk-failure-isolation`).

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use parking_lot::Mutex;

use ottla_config::CleanerConfig;
use ottla_types::PartitionId;

use crate::{
    mailbox::{Input, Member, Router},
    published::metrics::CleanerGauges,
    runtime::worker_pool::WorkerPool,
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
    /// The partitions that are being compacted.
    running: Vec<PartitionId>,
    stalled_disks: BTreeSet<usize>,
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
                running: Vec::new(),
                stalled_disks: BTreeSet::new(),
                gauges_by_shard: BTreeMap::new(),
            }),
        }
    }

    pub(crate) fn settings(&self) -> CleanerConfig {
        self.state.lock().settings
    }

    pub(crate) fn configure(&self, settings: CleanerConfig) {
        self.update(|state| state.settings = settings);
    }

    pub(crate) fn set_stalled(&self, disk: usize, is_stalled: bool) {
        self.update(|state| {
            if is_stalled {
                state.stalled_disks.insert(disk);
            } else {
                state.stalled_disks.remove(&disk);
            }
        });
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
            state.running.retain(|running| *running != id);
            if requeue {
                state.waiting.push_back(id);
            } else {
                state.submitted.remove(&id);
            }
        });
    }

    /// Returns whether any partition is queued for compaction.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.state.lock().waiting.is_empty()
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
        let state = &mut *self.state.lock();
        change(state);
        let may_run = |id: &PartitionId| match self.router.of(*id).owner(*id) {
            Member::Home => true,
            Member::Disk(disk) => !state.stalled_disks.contains(&disk),
        };
        let hung = state.running.iter().filter(|id| !may_run(id)).count();
        let places = state.settings.threads.saturating_add(hung);
        if let Err(error) = self
            .pool
            .grow_in_background("cleaner", places.min(THREADS_MAX))
        {
            tracing::warn!(%error, "start cleaner thread");
        }
        while state.running.len() < places
            && let Some(at) = state.waiting.iter().position(may_run)
            && let Some(id) = state.waiting.remove(at)
        {
            state.running.push(id);
            self.router.of(id).post(Input::CleanAdmitted(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{PartitionIndex, TopicId};

    use super::*;
    use crate::mailbox::Mailbox;

    #[test]
    fn a_stalled_disk_delays_only_the_compaction_of_its_own_partitions() {
        let router = Arc::new(Router::new(1, 2, &|| Mailbox::new(1 << 20, 100)));
        let [hung, behind, other] = [(0, 0), (1, 0), (2, 1)].map(|(partition, disk)| {
            let id = PartitionId {
                topic_id: TopicId::new(uuid::Uuid::from_u128(9)).unwrap(),
                partition: PartitionIndex(partition),
            };
            let topic = "t".into();
            router.of(id).post(Input::Unopened { disk, id, topic });
            id
        });
        let settings = CleanerConfig {
            threads: 1,
            backoff_ms: 0,
            dedupe_buffer_bytes: 0,
            io_buffer_bytes: 0,
            io_bytes_per_second_max: None,
        };
        let cleaner = Cleaner::new(Arc::new(WorkerPool::manual()), router, settings);
        let running = || cleaner.state.lock().running.clone();
        cleaner.submit([hung, behind, other]);
        assert_eq!(running(), [hung]);
        cleaner.set_stalled(0, true);
        assert_eq!(running(), [hung, other]);
        cleaner.set_stalled(0, false);
        cleaner.release(hung, false);
        assert_eq!(running(), [other]);
        cleaner.release(other, false);
        assert_eq!(running(), [behind]);
    }
}
