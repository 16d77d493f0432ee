//! Chooses the threads that read for a fetch (docs/internals/storage.md#slow-work).
//!
//! # Invariants
//! * A fetch whose records are all cached never enters the queue of a disk.
//! * Any other fetch gets one time slice on one disk, and stops waiting if that disk hangs
//!   (guarantees `disk-failure-isolation`, `majority-stays-writable`).

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use ottla_partition::{NotServed, PartitionHandle, ReplicaRole};
use ottla_types::PartitionId;

use super::{
    ReadPlan,
    reading::{DiskAccess, Read, ReadLimits, is_inline, read_all},
};
use crate::{
    api::{FetchError, FetchRequest, Reader},
    disk::Class,
    handle::BrokerHandle,
};

/// The plans and limits of one fetch, shared by the pool jobs that read for it.
struct Planned {
    plans: Vec<ReadPlan>,
    limits: ReadLimits,
}

impl Planned {
    fn read(&self, disk: &mut DiskAccess) -> Read {
        read_all(&self.plans, &self.limits, disk)
    }

    /// Returns the result for a read that the pool dropped, as it does during shutdown.
    fn abandoned(&self) -> Read {
        Read {
            results: vec![Err(FetchError::ShuttingDown); self.plans.len()],
            ..Read::default()
        }
    }

    /// Picks pseudo-randomly the partition that is read first in a time slice, so that no partition
    /// starves. Clients rotate their partitions only if a response is cut short by their own
    /// limits.
    fn first_of_slice(&self) -> usize {
        let readable = (0..self.plans.len()).filter(|at| self.plans[*at].reader().is_some());
        let readable = Vec::from_iter(readable);
        let mut hasher = DefaultHasher::new();
        self.limits.partitions.hash(&mut hasher);
        readable[usize::try_from(hasher.finish() % readable.len() as u64).unwrap_or(0)]
    }
}

impl BrokerHandle {
    /// Reads the partitions that have data, within the request's byte limit.
    pub(super) async fn read(
        &self,
        request: &FetchRequest,
        handles: &[Option<Arc<PartitionHandle>>],
        plans: Vec<ReadPlan>,
    ) -> Read {
        let limits = ReadLimits::new(request);
        let planned = Planned { plans, limits };
        if is_inline(&planned.plans, &planned.limits) {
            let read = planned.read(&mut DiskAccess::Forbidden);
            if read.cold.is_empty() {
                return read;
            }
        }
        let planned = Arc::new(planned);
        let own = Arc::clone(&planned);
        let job = move || own.read(&mut DiskAccess::Forbidden);
        match self
            .shared
            .cache_pool
            .run_for(request.tenant.as_ref(), job)
            .await
        {
            Some(cached) if cached.cold.is_empty() => cached,
            Some(cached) => Box::pin(self.read_slice(request, handles, planned, cached)).await,
            None => planned.abandoned(),
        }
    }

    /// Repeats a read with one time slice of a disk. If it gives up waiting for the disk, it
    /// returns the records that the earlier read found in the page cache, which are in `cached`.
    async fn read_slice(
        &self,
        request: &FetchRequest,
        handles: &[Option<Arc<PartitionHandle>>],
        planned: Arc<Planned>,
        mut cached: Read,
    ) -> Read {
        let disks = self.shared.disks();
        let disk_of = |at: usize| disks.get(handles[at].as_ref()?.disk());
        let first = planned.first_of_slice();
        // A disk whose writes hang may still serve reads, so try it if the response would otherwise
        // be empty.
        let has_records = cached
            .results
            .iter()
            .flatten()
            .any(|fetched| !fetched.records.is_empty());
        let chosen = cached
            .cold
            .iter()
            .filter_map(|at| Some((*at, disk_of(*at)?)))
            .filter(|(_, disk)| {
                !disk.space.stalled() || !(has_records || disk.scheduler.has_backlog(Class::Read))
            })
            .min_by_key(|(at, disk)| (disk.space.stalled(), *at < first));
        let Some((_, disk)) = chosen else {
            return cached;
        };
        let mut partitions = std::mem::take(&mut cached.cold);
        partitions.retain(|at| disk_of(*at).is_some_and(|other| other.number == disk.number));
        let mut access = DiskAccess::slice(self.shared.clock.clone(), first, partitions);
        let own = Arc::clone(&planned);
        let read_bytes = Arc::clone(&disk.read_bytes);
        let read = disk
            .scheduler
            .run(Class::Read, request.tenant.as_ref(), move || {
                let read = own.read(&mut access);
                read_bytes.add_len(access.bytes());
                read
            });
        let errors = || {
            let ids = request.partitions.iter().map(|partition| partition.id);
            ids.zip(&planned.plans)
                .map(|(id, plan)| self.moved_error(request, id, plan))
        };
        let give_up = || {
            let is_stalled = disks.len() > 1 && disk.space.stalled();
            match is_stalled || errors().any(|error| error.is_some()) {
                true => Err(()),
                false => Ok(()),
            }
        };
        if let Ok(read) = self.shared.bypass.wait(read, give_up).await {
            return read.unwrap_or_else(|| planned.abandoned());
        }
        for (result, error) in cached.results.iter_mut().zip(errors()) {
            if let Some(error) = error {
                *result = Err(error.into());
            }
        }
        cached
    }

    /// Returns the error for a consumer whose partition has got another leader, or lost this
    /// follower, while the read waited for the disk.
    fn moved_error(
        &self,
        request: &FetchRequest,
        id: PartitionId,
        plan: &ReadPlan,
    ) -> Option<NotServed> {
        let (ReadPlan::Readable { view, .. }, Reader::Consumer { .. } | Reader::LeaderConsumer) =
            (plan, &request.reader)
        else {
            return None;
        };
        let still_serves = || {
            let handle = self.shared.registry.get(id);
            handle.is_some_and(|handle| handle.view.load().read_replicas.serves_from.is_some())
                && self.shared.bypass.check_consumer(id, view).is_ok()
        };
        let moved = self.shared.bypass.moved(id);
        moved.filter(|_| view.role == ReplicaRole::Leader || !still_serves())
    }
}
