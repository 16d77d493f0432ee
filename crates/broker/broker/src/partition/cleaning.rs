//! Log compaction for one replica: planning a pass and applying the result of each step.

use tracing::{error, info, warn};

use ottla_storage::{CleanError, CleanLimits, CleanPass, CleanPlan, CleanStep};
use ottla_types::{MonotonicMs, Offset};

use super::{Now, Partition};
use crate::{disk::Writer, env::Env, mailbox::RunningPass};

/// After a failed compaction pass, the partition is skipped for this many `log.cleaner.backoff.ms`
/// periods.
const RETRY_BACKOFFS: u64 = 20;
/// The size at which a segment of an internal topic is closed while the disk is full.
const FULL_DISK_SEGMENT_BYTES: u64 = 256 << 10;

/// What a replica remembers of its last compaction pass.
pub(super) struct LastPass {
    /// Earliest time of the next pass, if this one failed.
    retry_at: Option<MonotonicMs>,
    /// Its bound on tombstone removal.
    pub(super) purge_end: Offset,
}

impl LastPass {
    pub(super) const NONE: LastPass = LastPass {
        retry_at: None,
        purge_end: Offset::MAX,
    };
}

impl Partition {
    /// Returns whether the log is compacted and is either corrupt or failed its last compaction
    /// pass.
    pub(crate) fn is_uncleanable(&self) -> bool {
        self.settings.log.compaction.is_some()
            && (self.cleaning.retry_at.is_some() || self.damage.report.is_some())
    }

    /// Plans a compaction pass. Returns `None` if the log is not compacted or cannot be cleaned
    /// now.
    pub(crate) fn plan_cleaning(&mut self, env: &Env, now: Now) -> Option<CleanPlan> {
        self.settings
            .log
            .compaction
            .filter(|_| self.may_apply_policies())?;
        let durable_start = self.persisted_log_start();
        let log = self.log.get_mut()?;
        // Compaction drops records below the log start offset, so that offset must be persisted
        // first.
        if durable_start != log.log_start_offset()
            || self.cleaning.retry_at > Some(now.at)
            || self.disk.space.stalled()
        {
            return None;
        }
        // Removing tombstones under a follower that is copying them would restart its copy.
        let clean = log.cleaner_marks().clean;
        let keep_tombstones = self.leading.sessions.values().any(|session| {
            session.next < clean
                && now.at.ms_since(session.progressed_at)
                    <= env.config.server.replication.replica_lag_time_max_ms
        });
        let time = env.link.time().bounds;
        // Coordinators write into the disk's reserve, and only compaction gives it back (G-11).
        let rolled = if self.metadata.is_internal && self.disk.space.is_blocked(Writer::Producer) {
            log.roll_for_cleaning(FULL_DISK_SEGMENT_BYTES, now.wall)
        } else {
            Ok(())
        };
        let stable = self
            .metadata
            .inherited
            .mirror
            .as_ref()
            .map(|mirror| mirror.stable);
        let high_watermark = (self.replica.high_watermark()).min(stable.unwrap_or(Offset::MAX));
        let plan = rolled.and_then(|()| log.plan_cleaning(time, high_watermark, keep_tombstones));
        if log.has_unflushed_segment() {
            self.start_flush(env);
        }
        let mut plan = plan
            .inspect_err(|error| self.on_log_error(env, error))
            .ok()??;
        plan.purge_end = self.current_purge_end();
        // Tombstones that the last pass had to keep may have expired.
        plan.is_due |= !keep_tombstones && self.cleaning.purge_end < plan.purge_end.min(clean);
        if !plan.is_due {
            self.cleaning.retry_at = None;
        }
        Some(plan)
    }

    pub(crate) fn begin_cleaning(&mut self, env: &Env, now: Now) -> Option<CleanPass> {
        let plan = self.plan_cleaning(env, now).filter(|plan| plan.is_due)?;
        self.cleaning.purge_end = plan.purge_end;
        let settings = env.cleaner.settings();
        let limits = CleanLimits {
            key_map_bytes: settings.dedupe_buffer_bytes / settings.threads.max(1),
            io_buffer_bytes: settings.io_buffer_bytes / settings.threads.max(1),
            // Compaction frees space, so it may use less free space than replication requires
            // (P-23).
            free_bytes_min: env.config.server.storage.replication_free_bytes_min / 2,
        };
        Some(self.log.get()?.begin_cleaning(plan, limits))
    }

    /// Applies the result of a compaction step. Returns whether the pass continues.
    pub(crate) fn on_clean_step(
        &mut self,
        env: &Env,
        now: Now,
        running: &mut RunningPass,
        step: Result<CleanStep, CleanError>,
    ) -> bool {
        // A swap waits for the log's syncs, so a stalled disk ends the pass.
        let Some(log) = self.log.get_mut().filter(|_| !self.disk.space.stalled()) else {
            return false;
        };
        let (topic, partition) = (&self.handle.topic, self.id.partition);
        self.changes.view |= matches!(step, Ok(CleanStep::Swap));
        let step = step.and_then(|step| log.apply_cleaning(&mut running.pass).map(|()| step));
        match step {
            Ok(CleanStep::Continue | CleanStep::Swap) => return true,
            Ok(CleanStep::Done) => {
                let (stats, elapsed_ms) = (running.pass.stats(), now.at.ms_since(running.started));
                self.cleaning.retry_at = None;
                env.metrics.cleaner_passes.inc();
                env.metrics.cleaner_micros.add(elapsed_ms * 1_000);
                env.metrics
                    .cleaner_removed_records
                    .add(stats.removed_records);
                info!(%topic, %partition, clean_offset = %log.cleaner_marks().clean, read_bytes = stats.read_bytes, written_bytes = stats.written_bytes, removed_records = stats.removed_records, elapsed_ms, "log compacted");
            }
            Err(CleanError::Interrupted) => {}
            Err(error) if self.disk.log_dir.failed() => self.fail(env, &error),
            Err(error) => {
                let retry_ms = env
                    .cleaner
                    .settings()
                    .backoff_ms
                    .max(50)
                    .saturating_mul(RETRY_BACKOFFS);
                self.cleaning.retry_at = Some(now.at.plus_ms(retry_ms));
                error!(%topic, %partition, %error, retry_ms, "log compaction failed");
            }
        }
        false
    }

    /// Discards the follower's log and replicates it again, because compaction has made it
    /// impossible to continue (ADR 13).
    pub(super) fn refill(&mut self, env: &Env, now: Now, reason: &str) {
        if self.waits_for_disk(now) {
            return;
        }
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        warn!(topic = %self.handle.topic, partition = %self.id.partition, %end, reason, "refilling compacted replica from its leader");
        env.metrics.cleaner_refills.inc();
        let outcome = log.truncate_fully_and_start_at(start);
        let outcome = outcome.and_then(|()| self.persist_reset_log_start(start));
        self.after_truncation(env, now, outcome);
    }
}
