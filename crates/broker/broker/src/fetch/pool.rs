//! Runs the reads of a fetch on an I/O pool, and stops waiting for a disk that hangs (P-60, P-66).

use std::sync::Arc;

use ottla_types::PartitionId;

use super::{
    ReadPlan,
    reading::{self, Read, ReadLimits, ReadMode},
};
use crate::{
    api::{FetchError, FetchRequest, NotServed, Reader, ReplicaRole},
    disk::Disk,
    handle::BrokerHandle,
    view::PartitionHandle,
};

impl BrokerHandle {
    /// Reads the partitions that have data. Returns no records if it gives up waiting.
    pub(super) async fn read_on_pool(
        &self,
        request: &FetchRequest,
        handles: &[Option<Arc<PartitionHandle>>],
        mut plans: Vec<ReadPlan>,
        limits: ReadLimits,
        mode: ReadMode,
    ) -> Read {
        let shared = &self.shared;
        let has_several = shared.config.log_dirs.len() > 1;
        let disk = has_several.then(|| self.choose_disk(handles, &mut plans));
        let disk = disk.flatten();
        let pool = disk.as_ref().map_or(&shared.io_pool, |disk| &disk.io_pool);
        let plans = Arc::new(plans);
        let errors = || {
            let ids = request.partitions.iter().map(|partition| partition.id);
            (ids.zip(plans.iter())).map(|(id, plan)| self.sends_back(request, id, plan))
        };
        let give_up = || {
            let is_stalled = match &disk {
                Some(disk) => disk.space.stalled(),
                None => has_several && shared.any_disk(|disk| disk.space.stalled()),
            };
            match is_stalled || errors().any(|error| error.is_some()) {
                true => Err(()),
                false => Ok(()),
            }
        };
        let own = Arc::clone(&plans);
        let read = pool.run(move || reading::read_all(&own, &limits, mode));
        let results = match shared.bypass.wait(read, give_up).await {
            Ok(Some(Some(read))) => return read,
            Ok(_) => Vec::from_iter(plans.iter().map(|_| Err(FetchError::ShuttingDown))),
            Err(()) => Vec::from_iter(errors().zip(plans.iter()).map(|(error, plan)| {
                error.map_or_else(|| plan.clone().without_records(), |error| Err(error.into()))
            })),
        };
        Read {
            results,
            has_more: false,
        }
    }

    /// Returns the disk whose own pool should read, if one has all the records. While a disk is
    /// stalled, the shared pool may be stuck on it, so the other disks' records wait for the next fetch.
    fn choose_disk(
        &self,
        handles: &[Option<Arc<PartitionHandle>>],
        plans: &mut [ReadPlan],
    ) -> Option<Arc<Disk>> {
        let disks = self.shared.disks();
        let disk_of = |handle: &Option<Arc<PartitionHandle>>, plan: &ReadPlan| match plan {
            ReadPlan::Readable { .. } => disks.get(handle.as_ref()?.disk()),
            ReadPlan::Done(_) | ReadPlan::Empty(_) | ReadPlan::Remote { .. } => None,
        };
        let mut read = (handles.iter().zip(&*plans)).filter_map(|(at, plan)| disk_of(at, plan));
        if !disks.iter().any(|disk| disk.space.stalled()) {
            let first = read.next()?;
            return read
                .all(|disk| disk.number == first.number)
                .then(|| Arc::clone(first));
        }
        let chosen = read
            .filter(|disk| !disk.space.stalled() || !disk.io_pool.has_backlog())
            .min_by_key(|disk| disk.space.stalled());
        for (handle, plan) in handles.iter().zip(plans) {
            if disk_of(handle, plan).map(|disk| disk.number) != chosen.map(|disk| disk.number)
                && let ReadPlan::Readable { response, .. } = plan
            {
                *plan = ReadPlan::Empty(response.clone());
            }
        }
        chosen.cloned()
    }

    /// Returns the error for a consumer whose read has been overtaken by the metadata.
    fn sends_back(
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
