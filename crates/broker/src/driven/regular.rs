//! The regular work of a driven broker: space, checkpoints, deleted files, a disk that stalls.

use std::sync::Arc;

use ottla_storage::PartitionMarks;
use ottla_types::MonotonicMs;
use uuid::Uuid;

use crate::{
    mailbox::Input,
    maintenance::{Floors, published_marks},
    stall::Judge,
};

use super::DrivenBroker;

/// Read at a time by a scrub: batches lie across the edges of pieces.
const SCRUB_PIECE_BYTES: usize = 3_000;

/// What regular work remembers.
pub(super) struct Regular {
    pub(super) floors: Floors,
    pub(super) judge: Judge,
    pub(super) next_checkpoint: MonotonicMs,
    pub(super) written: Vec<PartitionMarks>,
    pub(super) failure_told: bool,
}

/// What a heartbeat says of the broker's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskState {
    /// Log directories that failed.
    pub offline_directories: Vec<Uuid>,
    /// It is full, or does not answer: others should lead.
    pub no_space: bool,
}

impl DrivenBroker {
    /// Does what is due; every half a second is right. `longest_flush_ms` is how long the oldest
    /// flush has been under way.
    pub fn do_regular_work(&mut self, longest_flush_ms: u64) {
        let now = self.clock.now();
        if self.disk.log_dir.failed() {
            if !std::mem::replace(&mut self.regular.failure_told, true) {
                self.router.post_all(|| Input::DirectoryFailed);
            }
            return;
        }
        self.look_at_space(now);
        self.look_at_flushes(now, longest_flush_ms);
        let trash = Arc::clone(&self.disk.trash);
        self.disk.io_pool.submit(move || trash.empty(now));
        if now >= self.regular.next_checkpoint {
            let every_ms = self.config.high_watermark_checkpoint_interval_ms;
            self.regular.next_checkpoint = now.plus_ms(every_ms);
            self.checkpoint();
        }
    }

    /// Has every log read as the scrubber does, one job for each; partitions see by themselves what it
    /// found.
    pub fn scrub(&self) {
        let mut logs: Vec<_> = self.registry.all().values().cloned().collect();
        logs.sort_by_key(|log| log.id);
        for log in logs {
            let view = log.view.load();
            let Some(reader) = view.reader.as_ref() else {
                continue;
            };
            let mut scrub = reader.scrub(view.flushed_offset);
            self.disk.io_pool.submit(move || {
                let mut buffer = vec![0; SCRUB_PIECE_BYTES];
                while matches!(scrub.step(&mut buffer), Ok(Some(_))) {}
            });
        }
    }

    /// The cluster is known, and with it how the last life ended: the directory keeps both.
    pub fn keep_cluster_id(&self) {
        let image = self.image();
        if let Some(cluster_id) = &image.cluster_id {
            let kept = self
                .disk
                .log_dir
                .set_cluster(cluster_id, image.formation_id);
            if let Err(error) = kept.and_then(|()| self.disk.log_dir.confirm_boot()) {
                tracing::warn!(%error, "remember the cluster and the boot");
            }
        }
    }

    /// What the next heartbeat has to say of the disk.
    #[must_use]
    pub fn disk_state(&self) -> DiskState {
        DiskState {
            offline_directories: self.offline_directories(),
            no_space: self.regular.floors.produce_blocked() || self.disk.space.stalled(),
        }
    }

    fn look_at_space(&mut self, now: MonotonicMs) {
        let Ok(found) = self.disk.log_dir.space() else {
            return;
        };
        let floors = &mut self.regular.floors;
        if self.disk.space.replication_blocked() && !floors.replication_blocked() {
            floors.denied(now);
        }
        let before = (floors.produce_blocked(), floors.replication_blocked());
        let minima = (
            self.config.produce_free_bytes_min,
            self.config.replication_free_bytes_min,
        );
        let after = floors.judge(found.usable_bytes, minima, now);
        self.disk.space.set(after.0, after.1);
        if before != after {
            self.router.post_all(|| Input::SpaceChanged);
        }
    }

    fn look_at_flushes(&mut self, now: MonotonicMs, longest_ms: u64) {
        let stalled = self.regular.judge.look(now, longest_ms);
        if stalled != self.disk.space.stalled() {
            self.disk.space.set_stalled(stalled);
            self.router.post_all(|| Input::SpaceChanged);
        }
    }

    fn checkpoint(&mut self) {
        let marks = published_marks(&self.registry);
        if marks == self.regular.written {
            return;
        }
        if self.disk.log_dir.write_checkpoints(&marks).is_ok() {
            self.regular.written = marks;
        }
    }
}
