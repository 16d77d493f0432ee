//! Deleted segments, whose files are kept for `file.delete.delay.ms` because fetches may still be
//! reading them. Large ones are then freed in steps, so that syncs do not wait long for the disk.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use ottla_storage::{DeletedSegment, DiskError, RemovedFile};
use ottla_types::MonotonicMs;

/// A file that should have been deleted this long ago is freed at once instead of in steps.
const OVERDUE_MS: u64 = 10_000;

/// Beyond this many segments, the oldest are freed before they are due. The limit on segments does
/// not count deleted ones, and a tenant chooses its own delay (guarantee `tenant-fairness`).
const SEGMENTS_MAX: usize = 100_000;

#[derive(Default)]
struct Segments {
    /// The deleted segments, by the time at which their files are due for removal and by serial
    /// number.
    by_due_time: BTreeMap<(MonotonicMs, u64), DeletedSegment>,
    /// The due times by serial number, which is the order of deletion.
    by_age: BTreeMap<u64, MonotonicMs>,
}

pub(crate) struct Trash {
    segments: Mutex<Segments>,
    segments_max: usize,
    /// Locked during all disk I/O, so that `empty` returns only when the space is free.
    shrinking: Mutex<Option<RemovedFile>>,
}

impl Default for Trash {
    fn default() -> Trash {
        Trash {
            segments: Mutex::default(),
            segments_max: SEGMENTS_MAX,
            shrinking: Mutex::default(),
        }
    }
}

impl Trash {
    pub(crate) fn put(&self, deleted: Vec<DeletedSegment>, due: MonotonicMs) {
        for segment in deleted {
            let mut all = self.segments.lock();
            let serial = all.by_age.last_key_value().map_or(0, |(last, _)| last + 1);
            all.by_age.insert(serial, due);
            all.by_due_time.insert((due, serial), segment);
        }
    }

    /// Frees a segment that is due by `now`, or a part of one, and returns whether more may be
    /// left. Blocks on disk I/O.
    pub(crate) fn step(&self, now: MonotonicMs) -> bool {
        let mut shrinking = self.shrinking.lock();
        self.remove_due(MonotonicMs(now.0.saturating_sub(OVERDUE_MS)));
        shrinking.take_if(|file| !file.shrink());
        if shrinking.is_none()
            && let Some(segment) = self.take_due(now)
        {
            match segment.unlink() {
                Ok(file) => {
                    *shrinking = file;
                    return true;
                }
                Err(error) => self.retry(segment, &error),
            }
        }
        shrinking.is_some()
    }

    /// Frees all files at once, due or not, and returns whether there were any. Blocks on disk I/O.
    pub(crate) fn empty(&self) -> bool {
        let mut shrinking = self.shrinking.lock();
        shrinking.take().is_some() | self.remove_due(MonotonicMs(u64::MAX))
    }

    fn remove_due(&self, now: MonotonicMs) -> bool {
        let mut has_removed = false;
        while let Some(segment) = self.take_due(now) {
            if let Err(error) = segment.remove() {
                self.retry(segment, &error);
                break;
            }
            has_removed = true;
        }
        has_removed
    }

    /// Queues a segment again after its removal failed, as it can on a full copy-on-write file
    /// system.
    fn retry(&self, segment: DeletedSegment, error: &DiskError) {
        tracing::warn!(%error, "could not remove a deleted segment");
        self.put(vec![segment], MonotonicMs(0));
    }

    /// Takes a segment that is due, or else the oldest if there are too many.
    fn take_due(&self, now: MonotonicMs) -> Option<DeletedSegment> {
        let mut all = self.segments.lock();
        let (mut due, mut serial) = *all.by_due_time.first_key_value()?.0;
        if due > now {
            let oldest = all.by_age.first_key_value();
            let (oldest_serial, oldest_due) =
                oldest.filter(|_| all.by_age.len() > self.segments_max)?;
            serial = *oldest_serial;
            due = *oldest_due;
        }
        all.by_age.remove(&serial);
        all.by_due_time.remove(&(due, serial))
    }
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use ottla_records::BatchBuilder;
    use ottla_storage::{LogConfig, LogDir, testing::MemFiles};
    use ottla_types::{BrokerId, LeaderEpoch, PartitionId, PartitionIndex, TopicId, WallClockMs};

    use super::*;

    #[test]
    fn a_full_trash_frees_its_oldest_segments_early() {
        let files = MemFiles::new();
        let root = Path::new("/data");
        let now = WallClockMs(0);
        let (log_dir, _) = LogDir::open(root, BrokerId(1), Arc::new(files.clone())).unwrap();
        let id = PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
            partition: PartitionIndex(0),
        };
        let config = LogConfig {
            segment_ms: 1,
            ..LogConfig::default()
        };
        let (mut log, _) = log_dir.open_log("t", id, config, now).unwrap();
        let trash = Trash {
            segments_max: 2,
            ..Trash::default()
        };
        for due in [9_000, 9_000, 9_000, 1_000] {
            let mut batch = BatchBuilder::new(0);
            batch.push(0, None, Some(b"value"), &[]);
            log.append_as_leader(batch.build(), LeaderEpoch::ZERO, now)
                .unwrap();
            assert!(log.maybe_roll(WallClockMs(10)).unwrap());
            log.set_log_start_offset(log.log_end_offset()).unwrap();
            let flushed = log.begin_flush().unwrap().run();
            log.on_flushed(flushed).unwrap();
            let deleted = log.set_log_start_offset(log.log_end_offset());
            trash.put(deleted.unwrap(), MonotonicMs(due));
        }
        let kept_at = |now| {
            while trash.step(MonotonicMs(now)) {}
            let path = |offset| root.join(format!("t-0/{offset:020}.log.deleted"));
            Vec::from_iter((0..4).filter(|offset| files.content(&path(*offset)).is_some()))
        };
        assert_eq!(kept_at(0), [2, 3]);
        assert_eq!(kept_at(1_000), [2]);
    }
}
