//! Removes partitions that are no longer assigned to this broker.
//!
//! # Invariant
//! A log is deleted only if the metadata records that its topic was deleted or this replica was
//! reassigned. Absence from the metadata is not enough, because the controllers may have been
//! restored from a backup (S-20).

use std::sync::Arc;

use ottla_storage::{Disposal, FinalState, LogDirError};
use ottla_types::{Offset, PartitionId};
use tracing::{info, warn};

use super::{Location, Shard};
use crate::{api::ProduceError, disk::Disk, partition::Now, view::LogCounts};

impl Shard {
    /// Removes a partition whose topic was deleted or whose replica was reassigned.
    pub(super) fn delete(&mut self, now: Now, id: PartitionId) {
        self.incomplete.remove(&id);
        let Some(mut partition) = self.partitions.remove(&id) else {
            if let Some(location) = self.missing.remove(&id) {
                // The log was never opened, but its directory may exist and would block a
                // re-created topic.
                self.pending_deletions.insert(id, location);
                self.retry_deletions();
            }
            return;
        };
        let location = Location {
            topic: Arc::clone(&partition.handle().topic),
            disk: Arc::clone(partition.disk()),
        };
        let Location { topic, disk } = &location;
        self.touched.remove(&id);
        self.removed.push(id);
        let counts = partition.handle().counts();
        self.registry
            .log_totals
            .replace(counts, LogCounts::default());
        // If the partition returns, its subscription ids must not match late frames for the old
        // replica.
        self.first_subscription = self.first_subscription.max(partition.last_subscription());
        // Appended records survive on other replicas, unless the topic is deleted.
        let error = match self.image.partition(id) {
            Some(_) => ProduceError::OutcomeUnknown,
            None => ProduceError::DeletedAfterAppend,
        };
        self.readded.remove(&id);
        let is_retained = self.image.retained_topics.contains_key(&id.topic_id);
        // A purge that this process did not see coming may be that of a forgotten undelete.
        let mut outlived_deletion = !partition.has_metadata()
            && self.image.deleted_topics.contains(&id.topic_id)
            && disk.log_dir.was_undeleted(topic, id.partition);
        if is_retained && partition.is_unwritten() {
            let state = FinalState {
                high_watermark: Offset::ZERO,
                keep_ms_max: u64::MAX,
            };
            self.final_states.insert(id, state);
        }
        let marks = partition.marks().filter(|_| is_retained);
        if let Some(mut log) = partition.end(&self.env, &error) {
            let last_state = self.image.retained_partition(id);
            outlived_deletion |= last_state.is_some_and(|last| {
                let log_dir = &disk.log_dir;
                // A deletion counts as a removal in the epoch that an undelete begins.
                let removal = last.leader_epoch.next();
                let disposal = log_dir.disposal_after(log.topic(), id.partition, removal);
                log.latest_epoch() > Some(last.leader_epoch)
                    || disposal.is_ok_and(|it| it == Disposal::KeepAsStray)
            });
            let final_state = marks.map(|marks| FinalState {
                high_watermark: marks.high_watermark,
                keep_ms_max: log.ms_until_overdue(now.wall).unwrap_or(u64::MAX),
            });
            self.final_states
                .extend(final_state.map(|state| (id, state)));
            disk.log_dir.release_log(*log);
        }
        if disk.log_dir.failed() {
            return;
        }
        // Controllers that were restored to a time before an undelete must not purge its log.
        if outlived_deletion
            && disk
                .log_dir
                .dispose(topic, id, Disposal::KeepAsStray)
                .is_ok_and(|done| done)
        {
            return;
        }
        if is_retained {
            self.pending_deletions.insert(id, location);
            return;
        }
        let disposed = self.dispose(&location, id).unwrap_or_else(|error| {
            warn!(%topic, partition = %id.partition, %error, "log removal failed");
            false
        });
        if disposed {
            self.purge_due = true;
        } else {
            self.pending_deletions.insert(id, location);
        }
    }

    /// Sets aside the closed logs of topics that may be undeleted. This runs concurrently, because
    /// each log needs several fsyncs. Failures are retried at the next tick.
    pub(super) fn retain_logs(&mut self) {
        for disk in Arc::clone(&self.disks).iter() {
            self.retain_logs_on(disk);
        }
    }

    fn retain_logs_on(&mut self, disk: &Disk) {
        let is_retained = |id: &PartitionId| self.image.retained_topics.contains_key(&id.topic_id);
        let logs = self
            .pending_deletions
            .iter()
            .filter(|(id, at)| at.disk.number == disk.number && is_retained(id));
        let logs = logs.map(|(id, at)| {
            (
                *id,
                Arc::clone(&at.topic),
                self.final_states.get(id).copied(),
            )
        });
        let logs: Vec<_> = logs.collect();
        if logs.is_empty() || disk.log_dir.failed() {
            return;
        }
        let (log_dir, count) = (Arc::clone(&disk.log_dir), logs.len());
        let (done, all_done) = std::sync::mpsc::channel();
        disk.flush_pool.for_each(count, move |number| {
            let (id, topic, state) = &logs[number];
            match log_dir.dispose(topic, *id, Disposal::Retain(*state)) {
                Ok(true) => drop(done.send(*id)),
                Ok(false) => {}
                Err(error) => {
                    warn!(%topic, partition = %id.partition, %error, "log removal failed")
                }
            }
        });
        for id in all_done.try_iter() {
            self.pending_deletions.remove(&id);
            self.retry_open_at.clear();
        }
        self.final_states
            .retain(|id, _| self.pending_deletions.contains_key(id));
    }

    /// Deletes a closed log, or keeps it as a stray directory. Returns false if the operation must
    /// be retried.
    fn dispose(&self, location: &Location, id: PartitionId) -> Result<bool, LogDirError> {
        let Location { topic, disk } = location;
        if self.image.retained_topics.contains_key(&id.topic_id) {
            return Ok(false); // See `retain_logs`.
        }
        if self.is_assigned(&self.image, id) {
            return Ok(true); // The partition came back before its log was removed.
        }
        let log_dir = &disk.log_dir;
        let disposal = if self.image.deleted_topics.contains(&id.topic_id) {
            Disposal::Delete
        } else if let Some(removal) = self.image.last_removal(id, self.env.config.broker_id) {
            log_dir.disposal_after(topic, id.partition, removal)?
        } else {
            Disposal::KeepAsStray
        };
        let disposed = log_dir.dispose(topic, id, disposal)?;
        if disposed && disposal == Disposal::Delete {
            info!(%topic, partition = %id.partition, "deleting partition");
        }
        Ok(disposed)
    }

    /// Records on disk that an earlier removal does not apply to this assigned partition's log. A
    /// failure is retried when the partition next changes, as it does when the replica joins the ISR.
    pub(super) fn record_readded(&mut self, id: PartitionId) {
        if let Some(removal) = self.image.last_removal(id, self.env.config.broker_id)
            && self.readded.get(&id) != Some(&removal)
            && let Some(partition) = self.partitions.get(&id)
        {
            let (topic, disk) = (&partition.handle().topic, partition.disk());
            match disk.log_dir.record_readded(topic, id.partition, removal) {
                Ok(()) => drop(self.readded.insert(id, removal)),
                Err(error) => {
                    warn!(%topic, partition = %id.partition, %error, "could not record the re-added replica")
                }
            }
        }
    }

    /// Retries failed log deletions. A directory's name cannot be reused until its deletion
    /// succeeds.
    pub(super) fn retry_deletions(&mut self) {
        let is_offline = |at: &Location| at.disk.log_dir.failed();
        if self.pending_deletions.values().all(is_offline) {
            return;
        }
        let mut pending_deletions = std::mem::take(&mut self.pending_deletions);
        let before = pending_deletions.len();
        pending_deletions
            .retain(|id, at| is_offline(at) || !matches!(self.dispose(at, *id), Ok(true)));
        self.pending_deletions = pending_deletions;
        if self.pending_deletions.len() < before {
            // Retry failed opens now, because the deleted directory may have blocked a re-created
            // topic.
            self.retry_open_at.clear();
        }
        self.purge_due = true;
    }

    /// Has the directories that were renamed for deletion removed in the background.
    pub(super) fn purge_deleted(&mut self) {
        if std::mem::take(&mut self.purge_due) {
            self.disks.iter().for_each(|it| it.purge_due.notify_one());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use ottla_metadata::Record;

    use super::*;
    use crate::{
        maintenance,
        shard::testing::{Rig, id, on, topic},
    };

    #[test]
    fn x20_purges_take_one_thread_of_the_io_pool() {
        let mut rig = Rig::new(|_| {});
        let (shared, disk) = (Arc::clone(&rig.parts.shared), Arc::clone(&rig.parts.disks[0]));
        let mut purge = maintenance::purge(shared, Arc::clone(&disk)).boxed();
        let mut new_jobs = || {
            assert!((&mut purge).now_or_never().is_none());
            Vec::from_iter(std::iter::from_fn(|| disk.io_pool.take()))
        };
        let mut jobs = Vec::new();
        for number in 1..=5 {
            rig.apply(&topic(number, "t", 1, &on(1)));
            let topic_id = id(number, 0).topic_id;
            rig.apply(&[Record::RemoveTopic { topic_id }]);
            jobs.extend(new_jobs());
        }
        assert_eq!((jobs.len(), rig.directories("-delete")), (1, 5));
        jobs.remove(0)();
        assert_eq!(rig.directories(""), 0);
        assert_eq!(new_jobs().len(), 1, "it may have missed later deletions");
    }
}
