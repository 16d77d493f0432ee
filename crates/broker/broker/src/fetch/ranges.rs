//! Reads by offset range, with the batch headers, for share groups (KIP-932).

use std::{ops::Range, sync::Arc, time::Duration};

use ottla_ledger::Tenant;
use ottla_partition::{PartitionHandle, View};
use ottla_records::{BatchHeader, batches};
use ottla_storage::without_waiting;
use ottla_types::{LeaderEpoch, Offset, PartitionId};

use super::{
    ReadPlan,
    reading::{Delivery, DiskAccess, ReadLimits, read_all},
};
use crate::{
    api::{FetchError, FetchedPartition, FetchedRecords, Isolation},
    disk::Class,
    handle::BrokerHandle,
    published::view::Waiter,
    runtime::clock::Clock,
};

/// How long a read waits for the bucket. The download continues after the timeout, so that the next
/// read finds it cached.
const DOWNLOAD_WAIT: Duration = Duration::from_millis(500);
/// Maximum number of records that a network thread reads itself instead of using a pool. Each
/// record may be a batch of its own, whose header costs a system call.
const INLINE_RECORDS_MAX: i64 = 64;

/// A snapshot of a log that this broker leads.
#[derive(Clone)]
pub struct LeaderLog {
    pub leader_epoch: LeaderEpoch,
    /// The offsets that the consumer may read: from the log start offset to the high watermark, or
    /// to the last stable offset for `read_committed`.
    pub readable: Range<Offset>,
    id: PartitionId,
    isolation: Isolation,
    view: Arc<View>,
}

/// Consecutive batches and their headers.
pub type RangeRead = (FetchedPartition, Vec<BatchHeader>);

/// Waits for new records or a new role in any of several partitions.
pub struct LogWatch {
    partitions: Vec<Arc<PartitionHandle>>,
    waiter: Arc<Waiter>,
}

impl BrokerHandle {
    /// Returns the broker's clock, for tasks that also run in the simulator.
    pub fn clock(&self) -> &Clock {
        &self.shared.clock
    }

    /// Returns a snapshot of a partition's log.
    ///
    /// # Errors
    /// This broker does not lead the partition, or its log has failed.
    pub fn leader_log(
        &self,
        id: PartitionId,
        isolation: Isolation,
    ) -> Result<LeaderLog, FetchError> {
        let view = self.view_as_leader(id, None, FetchError::Storage)?;
        let end = match isolation {
            Isolation::ReadUncommitted => view.high_watermark,
            Isolation::ReadCommitted => view.last_stable_offset(),
        };
        Ok(LeaderLog {
            leader_epoch: view.leader_epoch,
            readable: view.first_offset()..end,
            id,
            isolation,
            view,
        })
    }

    /// Reads the batches that overlap the non-empty `offsets`, for a consumer. The read ends early
    /// at a segment boundary, at `max_bytes` or when its time slice on the disk ends, but includes
    /// the first batch. The result may be empty if the log has changed since the snapshot, or the
    /// bucket is slow.
    ///
    /// # Errors
    /// The offsets have left the log, or cannot be read.
    pub async fn read_range(
        &self,
        log: LeaderLog,
        offsets: Range<Offset>,
        max_bytes: usize,
        tenant: Option<&Tenant>,
    ) -> Result<RangeRead, FetchError> {
        if offsets.start < log.view.log_start_offset {
            let mut fetched = FetchedPartition::empty(&log.view);
            let read = self.read_remote(log.id, &log.view, offsets.start);
            let deadline = self.clock().instant() + DOWNLOAD_WAIT;
            if let Ok(chunk) = self.clock().timeout_at(deadline, read).await {
                let offsets = offsets.start..offsets.end.min(log.view.log_start_offset);
                chunk?.fill(&mut fetched, offsets, max_bytes, true, log.isolation);
            }
            return with_headers(fetched);
        }
        let cached = move |log: &LeaderLog, offsets: &Range<Offset>| {
            without_waiting(|| log.read(offsets, max_bytes, &mut DiskAccess::Forbidden))
        };
        let is_short_tail = offsets.end >= log.readable.end
            && log.readable.end.since(offsets.start) <= INLINE_RECORDS_MAX
            && log
                .view
                .reader
                .as_ref()
                .is_some_and(|reader| reader.is_newest(offsets.start));
        let read = if is_short_tail {
            cached(&log, &offsets)
        } else {
            let log = log.clone();
            let offsets = offsets.clone();
            let job = move || cached(&log, &offsets);
            self.shared.cache_pool.run_for(tenant, job).await.flatten()
        };
        if let Some(Ok(read)) = read {
            return Ok(read);
        }
        let handle = self
            .shared
            .registry
            .get(log.id)
            .ok_or_else(|| self.not_hosted(log.id))?;
        let disk = self
            .shared
            .disks()
            .get(handle.disk())
            .cloned()
            .ok_or(FetchError::ShuttingDown)?;
        let mut access = DiskAccess::slice(self.clock().clone(), 0, vec![0]);
        let job = move || log.read(&offsets, max_bytes, &mut access);
        let read = disk.scheduler.run(Class::Read, tenant, job).await.flatten();
        let read = read.unwrap_or(Err(FetchError::ShuttingDown))?;
        disk.read_bytes.add_len(read.0.records.len());
        Ok(read)
    }

    /// Counts the records of a [`BrokerHandle::read_range`] that a consumer receives.
    pub fn count_bytes_out(&self, id: PartitionId, bytes: usize) {
        self.shared.metrics.bytes_out.add_len(bytes);
        if let Some(partition) = self.shared.registry.get(id) {
            partition.topic_metrics.bytes_out.add_len(bytes);
        }
    }

    /// Runs a job that may block on the disk. Returns `None` if the broker is shutting down.
    pub async fn on_io_pool<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.shared.io_pool.run(job).await
    }

    /// Creates a watch on the partitions in `ids`, ignoring any without a local replica.
    pub fn watch_logs(&self, ids: &[PartitionId]) -> LogWatch {
        LogWatch {
            partitions: ids
                .iter()
                .filter_map(|id| self.shared.registry.get(*id))
                .collect(),
            waiter: Arc::default(),
        }
    }
}

impl LeaderLog {
    /// Returns `None` if the read needs the disk and may not wait for it.
    fn read(
        &self,
        offsets: &Range<Offset>,
        max_bytes: usize,
        disk: &mut DiskAccess,
    ) -> Option<Result<RangeRead, FetchError>> {
        let mut upper = self.readable.end;
        if offsets.end < upper {
            match self
                .view
                .reader
                .as_ref()?
                .locate(offsets.end.plus(-1), upper, 0, true)
            {
                Ok(last) if !last.is_empty() => upper = last.next_offset,
                Err(error) if error.needs_disk() => return None,
                Ok(_) | Err(_) => {}
            }
        }
        let plan = ReadPlan::Readable {
            response: FetchedPartition::empty(&self.view),
            view: Arc::clone(&self.view),
            upper,
        };
        let limits = ReadLimits {
            partitions: vec![(offsets.start, max_bytes)],
            max_bytes,
            isolation: self.isolation,
            delivery: Delivery::Sent,
        };
        let mut read = read_all(&[plan], &limits, disk);
        let fetched = read.results.pop().filter(|_| read.cold.is_empty())?;
        Some(fetched.and_then(with_headers))
    }
}

fn with_headers(fetched: FetchedPartition) -> Result<RangeRead, FetchError> {
    let headers = match &fetched.records {
        FetchedRecords::Empty => Some(Vec::new()),
        FetchedRecords::Memory(bytes) => batches(bytes).map(|batch| Some(batch.ok()?.0)).collect(),
        FetchedRecords::File(slice) => slice.headers(),
    };
    Ok((fetched, headers.ok_or(FetchError::Storage)?))
}

impl LogWatch {
    /// Returns a future that completes when any watched partition changes after this call. It may
    /// also complete spuriously.
    pub fn changed(&self) -> impl Future<Output = ()> {
        self.waiter.register(self.partitions.iter());
        self.waiter.notify.notified()
    }
}
