//! Keeps the remote logs of the partitions that this broker leads up to date
//! (docs/internals/copies.md#remote-logs).
//!
//! # Invariant
//! At most one job per partition runs at a time, and it commits its change of the remote log before
//! the next job begins.

mod compaction;
mod edit;
pub(crate) mod forgotten;
mod retention;

use std::{collections::BTreeMap, pin::pin, time::Duration};

use futures::{
    StreamExt as _,
    future::{Either, select},
    stream::FuturesUnordered,
};

use ottla_broker::{LedLog, TopicSettings};
use ottla_bucket::{CHUNK_BYTES, OBJECT_BYTES, names};
use ottla_budget::{Budget, Lease};
use ottla_metadata::{RemoteCommand, RemoteLog};
use ottla_types::{LeaderEpoch, MonotonicMs, Offset, PartitionId};

use crate::{
    context::{Attempts, Context, RemoteError, owner_of},
    source::{bytes_in, may_miss_tombstones, remote_log},
};
use compaction::Remaining;
use edit::{Edit, may_be_forgotten};

/// The maximum number of concurrent uploads. Each upload holds a segment in memory.
const UPLOADS_MAX: usize = 4;
/// After this many backup intervals without a segment upload, 1 MiB of records is enough for a
/// segment. That keeps the partition's backup tail short.
const TAIL_INTERVALS_MAX: u64 = 300;
/// An audit, which lists a remote log's objects to find lost ones, runs in one of this many
/// maintenance passes.
const PASSES_PER_AUDIT: u32 = 12;

/// What the leader remembers about a partition between its tiering jobs.
#[derive(Clone, Default)]
struct Progress {
    leader_epoch: LeaderEpoch,
    is_running: bool,
    /// The size of the local log when `pending_bytes` was measured.
    measured_at: Option<u64>,
    /// The size of the records below the last stable offset that are not in an uploaded segment
    /// yet.
    pending_bytes: u64,
    uploaded_at: MonotonicMs,
    maintained_at: Option<MonotonicMs>,
    /// The number of consecutive maintenance passes that succeeded.
    passes: u32,
    audits: usize,
    /// The log start offset that the manifest is known to have.
    stored_start: Offset,
    uploads: Attempts,
    maintenance: Attempts,
}

pub(crate) struct Tiering {
    pub(crate) uploads: Budget,
    /// Allows one remote compaction pass at a time, because each pass needs the memory for a key
    /// map.
    compactions: Budget,
}

impl Tiering {
    pub(crate) fn new() -> Tiering {
        Tiering {
            uploads: Budget::new("remote_uploads", UPLOADS_MAX),
            compactions: Budget::new("remote_compactions", 1),
        }
    }

    pub(crate) async fn run(&self, cx: &Context) {
        let mut all = BTreeMap::<PartitionId, Progress>::new();
        let mut jobs = FuturesUnordered::new();
        loop {
            let image = cx.broker.image();
            let now = cx.broker.clock().now();
            let mut logs = cx.broker.led_logs(|_| true);
            logs.retain(|log| log.remote.is_some());
            all.retain(|id, progress| {
                progress.is_running || logs.binary_search_by_key(id, |log| log.id).is_ok()
            });
            let mut starts = Vec::new();
            let mut erasure = Ok(());
            for log in logs {
                let settings = cx.broker.topic_settings(&image, &log.topic);
                erasure = erasure.and_then(|()| check_erasure(&log, &settings));
                starts.extend(
                    retention::local_start(&log, &settings)
                        .map(|start| (log.id, log.leader_epoch, start)),
                );
                let fresh = || Progress {
                    leader_epoch: log.leader_epoch,
                    uploaded_at: now,
                    ..Progress::default()
                };
                let progress = all.entry(log.id).or_insert_with(fresh);
                if progress.leader_epoch != log.leader_epoch && !progress.is_running {
                    *progress = fresh();
                }
                if remote_log(&log).manifest.is_none() && !may_be_forgotten(&log) {
                    progress.maintenance = Attempts::default();
                }
                if !progress.is_running && progress.has_work(cx, &log, &settings) {
                    jobs.push(self.work(cx, log.id, progress.clone()));
                    progress.is_running = true;
                }
            }
            cx.record_result("erasure", erasure);
            let attempts = all
                .values()
                .flat_map(|progress| [&progress.uploads, &progress.maintenance]);
            let problem = attempts
                .filter_map(|attempts| attempts.problem.clone())
                .next();
            cx.record_result(
                "upload",
                problem.map(RemoteError::Refused).map_or(Ok(()), Err),
            );
            let mut tick = pin!(async {
                let trimmed = match starts.is_empty() {
                    true => Ok(()),
                    false => cx.change(RemoteCommand::Trim(starts)).await,
                };
                cx.record_result("retention", trimmed);
                cx.broker
                    .clock()
                    .sleep(Duration::from_millis(cx.config.task_interval_ms))
                    .await;
            });
            loop {
                match select(jobs.next(), tick.as_mut()).await {
                    Either::Left((Some(done), _)) => all.extend([done]),
                    Either::Left((None, _)) => break tick.await,
                    Either::Right(_) => break,
                }
            }
        }
    }

    async fn work(
        &self,
        cx: &Context,
        id: PartitionId,
        mut progress: Progress,
    ) -> (PartitionId, Progress) {
        let mut remaining = Remaining::Nothing;
        if current(cx, id).is_ok_and(|(log, _)| progress.needs_maintenance(cx, &log)) {
            // A pass skips the bucket while this cluster does not own it, and then counts neither
            // as an audit nor as a pass.
            let has_owner_epoch = cx.owner_epoch().is_some();
            let audit = (has_owner_epoch && progress.passes.is_multiple_of(PASSES_PER_AUDIT))
                .then_some(progress.audits);
            let result = self
                .maintain(cx, id, audit)
                .await
                .map(|left| remaining = left);
            progress.audits += usize::from(audit.is_some() && result.is_ok());
            progress.passes = result
                .as_ref()
                .map_or(0, |()| progress.passes.wrapping_add(has_owner_epoch.into()));
            // Repeat a maintenance pass at once after a transient error, but only once.
            let repeats = result.as_ref().is_err_and(RemoteError::is_transient)
                && progress.maintenance.is_clean();
            progress.maintained_at = (!repeats).then(|| cx.broker.clock().now());
            progress.maintenance.record(result);
        }
        let uploads = async {
            while self.upload(cx, id, &mut progress).await? {}
            self.store_start(cx, id, &mut progress).await
        };
        let result = uploads.await;
        progress.uploads.record(result);
        // If the key map was full, compact again at once: `max.compaction.lag.ms` does not allow
        // waiting a whole interval for each pass.
        if remaining == Remaining::Keys {
            progress.maintained_at = None;
        }
        (id, progress)
    }

    async fn slot(&self, cx: &Context, id: PartitionId) -> Lease {
        let tenant = owner_of(&cx.broker.image(), id.topic_id);
        self.uploads.acquire(&tenant, 1).await
    }

    /// Applies retention and compaction to a remote log. If `audit` is set, first checks the log's
    /// objects; the number selects the segment that is sampled.
    async fn maintain(
        &self,
        cx: &Context,
        id: PartitionId,
        audit: Option<usize>,
    ) -> Result<Remaining, RemoteError> {
        let slot = self.slot(cx, id).await;
        let (log, settings) = current(cx, id)?;
        let owner_epoch = cx.owner_epoch();
        let mut lost = None;
        if let Some(owner_epoch) = owner_epoch {
            // Beginning an edit also replaces a manifest that is lost or outdated.
            let mut edit = Edit::begin(cx, owner_epoch, &log).await?;
            if let Some(turn) = audit {
                lost = edit.audit(turn).await?;
                edit.commit().await?;
            }
        }
        let (log, _) = current(cx, id)?;
        retention::expire(cx, &log, &settings).await?;
        let mut remaining = Remaining::Nothing;
        let Some(owner_epoch) = owner_epoch else {
            return Ok(remaining);
        };
        let (log, _) = current(cx, id)?;
        let mut edit = Edit::begin(cx, owner_epoch, &log).await?;
        edit.drop_expired().await?;
        if let Some(pass) = compaction::plan(cx, &edit, &settings).await? {
            drop(slot);
            let tenant = owner_of(&cx.broker.image(), id.topic_id);
            let _turn = self.compactions.acquire(&tenant, 1).await;
            remaining = pass.run(cx, &mut edit).await?;
        }
        edit.commit().await?;
        lost.map_or(Ok(remaining), |error| Err(error.into()))
    }

    /// Writes a new log start offset to the manifest.
    async fn store_start(
        &self,
        cx: &Context,
        id: PartitionId,
        progress: &mut Progress,
    ) -> Result<(), RemoteError> {
        let _slot = self.slot(cx, id).await;
        let (log, _) = current(cx, id)?;
        if let Some(owner_epoch) = cx
            .owner_epoch()
            .filter(|_| progress.has_new_start(&log) && !needs_repair(cx, &log))
        {
            let mut edit = Edit::begin(cx, owner_epoch, &log).await?;
            edit.drop_expired().await?;
            edit.commit().await?;
            progress.stored_start = remote_log(&log).start;
        }
        Ok(())
    }

    /// Uploads at most one segment. Returns whether there may be another.
    async fn upload(
        &self,
        cx: &Context,
        id: PartitionId,
        progress: &mut Progress,
    ) -> Result<bool, RemoteError> {
        let _slot = self.slot(cx, id).await;
        let (log, settings) = current(cx, id)?;
        let remote = remote_log(&log);
        if can_drop_remote_log(&log, &settings) {
            let start = remote.start;
            let now = cx.broker.time().timestamp;
            let version = names::next_number(remote.version, cx.owner_epoch().unwrap_or(0), now);
            let log = RemoteLog {
                start,
                end: start,
                version,
                leader_epoch: log.leader_epoch,
                ..RemoteLog::default()
            };
            let replaces = remote.version;
            return cx
                .change(RemoteCommand::Commit { id, replaces, log })
                .await
                .map(|()| false);
        }
        let Some(owner_epoch) = cx.owner_epoch() else {
            return Ok(false);
        };
        if needs_repair(cx, &log) {
            let mut edit = Edit::begin(cx, owner_epoch, &log).await?;
            edit.restore_markers().await?;
            if may_have_foreign_records(cx, &log) {
                edit.drop_foreign().await?;
            }
            return edit.commit().await.map(|()| true);
        }

        let pending = remote.end.max(log.local_start)..log.last_stable_offset;
        if !settings.is_uploaded || pending.is_empty() {
            return Ok(false);
        }
        progress.measured_at = Some(log.reader.size_bytes());
        progress.pending_bytes = bytes_in(cx, &log, pending.clone()).await?;
        let closed = log.reader.closed_offset().min(pending.end);
        let end = match progress.has_enough(cx) {
            true if closed <= pending.start || progress.pending_bytes < OBJECT_BYTES as u64 => {
                pending.end
            }
            _ if closed <= pending.start => return Ok(false),
            _ => closed,
        };
        let mut edit = Edit::begin(cx, owner_epoch, &log).await?;
        let was_full = edit.append(pending.start..end).await?;
        edit.commit().await?;
        progress.measured_at = None;
        progress.uploaded_at = cx.broker.clock().now();
        // Stop uploading if maintenance is due, so that it runs even if the uploads never catch up.
        Ok(was_full && !progress.needs_maintenance(cx, &log))
    }
}

impl Progress {
    /// Decides without I/O whether a job may find something to do.
    fn has_work(&self, cx: &Context, log: &LedLog, settings: &TopicSettings) -> bool {
        let from = remote_log(log).end.max(log.local_start);
        let has_grown = || {
            self.measured_at.is_none_or(|measured_bytes| {
                measured_bytes.abs_diff(log.reader.size_bytes()) >= CHUNK_BYTES as u64
            })
        };
        let may_upload = settings.is_uploaded
            && from < log.last_stable_offset
            && (from < log.reader.closed_offset() || has_grown() || self.has_enough(cx));
        self.needs_maintenance(cx, log)
            || !self.uploads.is_clean()
            || can_drop_remote_log(log, settings)
            || (cx.owner_epoch().is_some()
                && (may_upload || self.has_new_start(log) || needs_repair(cx, log)))
    }

    /// Returns whether the manifest may have an outdated log start offset. A quorum recovery would
    /// then bring deleted records back.
    fn has_new_start(&self, log: &LedLog) -> bool {
        let remote = remote_log(log);
        remote.manifest.is_some() && self.stored_start < remote.start
    }

    /// Returns whether enough records are pending to upload a segment, even from the active
    /// segment.
    fn has_enough(&self, cx: &Context) -> bool {
        let age_ms = cx.broker.clock().now().ms_since(self.uploaded_at);
        let is_old = cx
            .config
            .backup_interval_ms
            .is_some_and(|ms| age_ms / TAIL_INTERVALS_MAX >= ms);
        self.pending_bytes >= if is_old { CHUNK_BYTES } else { OBJECT_BYTES } as u64
    }

    fn needs_maintenance(&self, cx: &Context, log: &LedLog) -> bool {
        let interval_ms = cx.server.storage.log_retention_check_interval_ms;
        let has_history = remote_log(log).manifest.is_some()
            || ((self.maintained_at.is_none() || !self.maintenance.is_clean())
                && cx.owner_epoch().is_some()
                && may_be_forgotten(log));
        has_history
            && log.remote.is_some_and(|remote| remote.is_verified())
            && self
                .maintained_at
                .is_none_or(|at| cx.broker.clock().now().ms_since(at) >= interval_ms)
    }
}

fn current(
    cx: &Context,
    id: PartitionId,
) -> Result<(LedLog, std::sync::Arc<TopicSettings>), RemoteError> {
    let log = cx.broker.led_log(id).filter(|log| log.remote.is_some());
    let log = log.ok_or_else(|| RemoteError::Interrupted("the leadership has ended".to_owned()))?;
    let settings = cx.broker.topic_settings(&cx.broker.image(), &log.topic);
    Ok((log, settings))
}

/// Fails if `max.compaction.lag.ms` cannot be met for the records in the bucket, because uploads
/// are off and so the newer records that replace them never get there.
fn check_erasure(log: &LedLog, settings: &TopicSettings) -> Result<(), RemoteError> {
    let remote = remote_log(log);
    let has_deadline = settings
        .log
        .compaction
        .is_some_and(|compaction| compaction.max_lag_ms.is_some());
    if has_deadline
        && !settings.is_uploaded
        && remote.start < remote.end
        && remote.end < log.high_watermark
    {
        return Err(RemoteError::Refused(format!(
            "max.compaction.lag.ms of {} does not hold for its records in the bucket while its uploads are off",
            log.topic
        )));
    }
    Ok(())
}

/// Returns whether the remote log can be dropped: uploads are off for good, and the local log has
/// all its records.
fn can_drop_remote_log(log: &LedLog, settings: &TopicSettings) -> bool {
    let remote = remote_log(log);
    let is_paused = settings.config.remote_storage_enable && remote.start < remote.end;
    !settings.is_uploaded
        && !is_paused
        && remote.manifest.is_some()
        && remote.start >= log.local_start
}

/// Returns whether the remote log must be compared with the local one before the next upload.
fn needs_repair(cx: &Context, log: &LedLog) -> bool {
    remote_log(log).may_be_outdated || may_have_foreign_records(cx, log)
}

/// Returns whether the remote log may hold records from a history that the local log does not
/// continue, as after an unclean election.
fn may_have_foreign_records(cx: &Context, log: &LedLog) -> bool {
    let remote = remote_log(log);
    let image = cx.broker.image();
    let is_abandoned = image
        .partition(log.id)
        .is_some_and(|record| remote.predates_unclean_election(record));
    let is_ahead = remote.end > log.log_end_offset.max(remote.start);
    is_abandoned || is_ahead || may_miss_tombstones(log)
}
