//! When checkpoints of the bases are read and written, and on which threads.

use std::path::PathBuf;

use tracing::{info, warn};

use ottla_storage::Files;
use ottla_types::{Offset, PartitionId};

use super::{
    checkpoint::{self, Checkpoint, Draft},
    owner::{Owner, Work},
};

/// A disk job is done.
pub(super) enum DiskJob {
    Read(PartitionId, Option<Checkpoint>),
    Written(PartitionId, Offset, std::io::Result<()>),
}

impl DiskJob {
    /// Looks for the partition's checkpoint; waits for the disk.
    pub(super) fn read(files: &dyn Files, dir: Option<PathBuf>, id: PartitionId) -> DiskJob {
        let found = dir.and_then(|dir| checkpoint::read(files, &dir, id));
        DiskJob::Read(id, found)
    }

    /// Writes the partition's checkpoint; waits for the disk.
    pub(super) fn write(
        files: &dyn Files,
        dir: Option<PathBuf>,
        id: PartitionId,
        draft: Draft,
    ) -> DiskJob {
        let offset = draft.offset;
        let written = match dir {
            Some(dir) => checkpoint::write(files, &dir, &draft.finish()),
            None => Ok(()),
        };
        DiskJob::Written(id, offset, written)
    }
}

impl Owner {
    pub(super) fn on_disk_job(&mut self, job: DiskJob) {
        match job {
            DiskJob::Read(id, checkpoint) => self.on_checkpoint_read(id, checkpoint),
            DiskJob::Written(id, offset, written) => {
                self.is_writing = false;
                match written {
                    Ok(()) => info!(partition = %id, %offset, "wrote checkpoint of groups"),
                    Err(error) => warn!(partition = %id, %error, "write checkpoint of groups"),
                }
            }
        }
    }

    fn on_checkpoint_read(&mut self, id: PartitionId, checkpoint: Option<Checkpoint>) {
        let now = self.now;
        let status = (self.status_of)(id);
        let hosted = self.partitions.get_mut(&id.partition);
        let Some(hosted) = hosted.filter(|h| h.id == id && h.is_reading) else {
            return;
        };
        let Some(status) = status else {
            hosted.is_reading = false; // The replica is gone again.
            return;
        };
        hosted.restore(now, &status, checkpoint);
        self.check_tail = true;
        self.refresh_role(id.partition);
    }

    /// Encodes the next slice of the checkpoint that is being made, or begins one that is due.
    pub(super) fn advance_checkpoint(&mut self) {
        if !self.is_drafting {
            let now = self.now.monotonic;
            if self.is_writing || now < self.next_checkpoint {
                return;
            }
            let records_min = self.config.checkpoint_records_min;
            let next = now.plus_ms(self.config.checkpoint_interval_ms);
            let due = self
                .partitions
                .values_mut()
                .filter(|hosted| hosted.checkpoint_after <= now)
                .filter(|hosted| hosted.since_checkpoint() >= records_min)
                .max_by_key(|hosted| hosted.since_checkpoint());
            self.is_drafting = due.is_some_and(|hosted| hosted.begin_checkpoint(next));
            if !self.is_drafting {
                self.next_checkpoint = next;
                return;
            }
        }
        let drafting = self.partitions.values_mut().find(|h| h.draft.is_some());
        let Some(hosted) = drafting else {
            self.is_drafting = false; // Its partition is gone, or began anew.
            return;
        };
        let id = hosted.id;
        let Some(mut draft) = hosted.draft.take() else {
            return;
        };
        match draft.add(hosted.coordinator.committed()) {
            Some(false) => hosted.draft = Some(draft),
            Some(true) => {
                (self.is_drafting, self.is_writing) = (false, true);
                self.work.push(Work::WriteCheckpoint(id, draft));
            }
            None => {
                self.is_drafting = false;
                warn!(partition = %id, "checkpoint of groups cannot be made");
            }
        }
    }

    /// The next checkpoint to be written before the end; `None` if none is due, or one is being
    /// written.
    pub(super) fn last_checkpoint(&mut self) -> Option<Work> {
        self.next_checkpoint = self.now.monotonic;
        for hosted in self.partitions.values_mut() {
            hosted.checkpoint_after = self.now.monotonic; // There is no later.
        }
        self.work.clear();
        loop {
            self.advance_checkpoint();
            let work = self.work.pop();
            let waits = self.is_writing || self.next_checkpoint > self.now.monotonic;
            if work.is_some() || (!self.is_drafting && waits) {
                return work;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_coordinator::Now;
    use ottla_types::{
        BrokerId, LeaderEpoch, MonotonicMs, PartitionId, PartitionIndex, TopicId, WallClockMs,
    };
    use uuid::Uuid;

    use super::super::{
        config::GroupsConfig,
        hosted::Hosted,
        owner::{Event, Owner, Work},
        tail::Chunk,
    };
    use super::DiskJob;

    const INDEX: PartitionIndex = PartitionIndex(0);

    fn at(ms: u64) -> Now {
        Now {
            monotonic: MonotonicMs(ms),
            wall: WallClockMs(1),
        }
    }

    fn owner() -> Owner {
        let (config, status_of) = (GroupsConfig::default(), Box::new(|_| None));
        Owner::new(BrokerId(1), status_of, config, at(1), Arc::default())
    }

    #[test]
    fn the_end_comes_while_a_checkpoint_is_being_written() {
        let mut owner = owner();
        owner.is_writing = true;
        assert!(owner.last_checkpoint().is_none());
    }

    /// More records are folded than a checkpoint is worth.
    fn fold(owner: &mut Owner, now: Now) {
        let hosted = owner.partitions.get_mut(&INDEX).unwrap();
        let first = hosted.position().unwrap().offset;
        let chunk = Chunk {
            first,
            next: first.plus(5_000),
            epoch: LeaderEpoch::new(1),
            entries: Vec::new(),
        };
        hosted.fold(now, vec![chunk]);
    }

    /// The number of checkpoints that a step writes, at once.
    fn written(owner: &mut Owner, now: Now) -> usize {
        let work = owner.step(now, Event::Time);
        let mut count = 0;
        for one in work {
            if let Work::WriteCheckpoint(id, draft) = one {
                count += 1;
                owner.on_disk_job(DiskJob::Written(id, draft.offset, Ok(())));
            }
        }
        count
    }

    #[test]
    fn a_busy_partition_is_written_down_once_an_interval() {
        let mut owner = owner();
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(1)).unwrap(),
            partition: INDEX,
        };
        let mut hosted = Hosted::new(id, owner.config.rules());
        hosted.restore(at(1), &crate::ReplicaStatus::default(), None);
        owner.partitions.insert(INDEX, hosted);
        let interval = owner.config.checkpoint_interval_ms;
        let mut count = 0;
        for second in 1..=10 * interval / 1_000 {
            let now = at(second * 1_000);
            fold(&mut owner, now);
            count += written(&mut owner, now);
        }
        assert!((4..=10).contains(&count), "{count}");
        // What came since the last one is written down before the end.
        let last = owner.last_checkpoint();
        assert!(matches!(last, Some(Work::WriteCheckpoint(..))));
    }

    #[test]
    fn a_partition_that_goes_while_it_is_written_down_makes_no_step_late() {
        let mut owner = owner();
        owner.is_drafting = true;
        let now = at(3_600_000);
        owner.step(now, Event::Time);
        // Sessions are extended by what the next step is late.
        assert!(owner.next_wake() >= now.monotonic);
    }
}
