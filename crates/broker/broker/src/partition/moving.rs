//! Switches a replica to the copy of its log on another disk (ADR 47).
//!
//! The replica keeps its role, its sessions and its pending requests. To them, the switch looks like
//! a flush. The new log has a new generation, so work that began on the old one is ignored.

use std::sync::Arc;

use ottla_storage::{LogCopy, LogDirError};

use super::{FlushState, Health, Now, Partition};
use crate::{disk::Disk, env::Env};

impl Partition {
    /// Completes `copy` and goes on with it. Does nothing if the copy lags or the log is damaged.
    pub(crate) fn move_to(
        &mut self,
        env: &Env,
        now: Now,
        target: Arc<Disk>,
        copy: &mut LogCopy,
    ) -> Result<(), LogDirError> {
        let is_moved = target.number == self.disk.number;
        if is_moved || self.health != Health::Healthy || self.open_log(env).is_err() {
            return Ok(());
        }
        let Some(log) = self.log.as_deref_mut() else {
            return Ok(());
        };
        let (source, high_watermark) = (&*self.disk.log_dir, self.replica.high_watermark());
        let switch = || (target.log_dir).take_over(source, log, copy, high_watermark, now.wall);
        // Either disk can block the shard here, which must count as a stall (P-24).
        let moved = (self.disk.flushes).during(now.at, || target.flushes.during(now.at, switch));
        for disk in [&self.disk, &target]
            .into_iter()
            .filter(|disk| disk.log_dir.failed())
        {
            disk.failed.notify_one();
        }
        let Some(mut log) = moved? else {
            return Ok(());
        };
        log.set_imported_epoch(self.metadata.imported_epoch);
        // Opening a log drops a last leader epoch that has no records yet.
        if let Some((epoch, start)) = self.epochs.last() {
            log.assign_epoch(*epoch, *start);
        }
        let start = log.log_start_offset();
        self.handle.set_disk(target.number);
        (self.log, self.disk) = (Some(Box::new(log)), target);
        self.flush = FlushState::default();
        if let Err(error) = self.persist_reset_log_start(start) {
            self.on_log_error(env, &error);
        }
        self.follower.ack_due = true;
        self.refresh_epochs();
        self.on_log_changed(env, now);
        Ok(())
    }
}
