//! Moves replicas between the broker's disks, on request and to balance them
//! (docs/internals/storage.md#several-disks).
//!
//! The log is copied on the target disk's flush threads while the replica serves as usual. The
//! replica's shard then copies the last records and switches to the copy in one step, so the
//! replica never leaves the ISR.

mod balance;
mod leftovers;
mod progress;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use self::{leftovers::Leftover, progress::Progress};
use tokio::sync::oneshot;
use tracing::{error, info, warn};

use ottla_access::RateMeter;
use ottla_partition::PartitionHandle;
use ottla_storage::{LogCopy, LogDirError, LogReader};
use ottla_types::{MonotonicMs, PartitionId};

use crate::{
    background::moves::balance::{DiskUse, next_move},
    disk::{
        Class, Disk, Disks,
        choice::{Move, is_cordoned},
    },
    handle::Shared,
    mailbox::{Input, Switch},
    replication::throttle,
};

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const AUTOMATIC_BYTES_PER_SECOND: usize = 32 << 20;
const STEP_BYTES: usize = 1 << 20;
/// The number of moves that copy at the same time. It is above one so that a log which grows faster
/// than it is copied does not delay all other moves.
const CONCURRENT_MAX: usize = 2;
const PAUSE: Duration = Duration::from_millis(200);
/// A move is abandoned after this many consecutive errors. A single error may only mean that the
/// log was truncated during the copy.
const FAILURES_MAX: u32 = 25;
/// How long a moved replica's old files are kept after the switch, for fetches that still read
/// them.
const PURGE_DELAY_MS: u64 = 2_000;
/// How long no move must have run before the usage of the disks is compared again. The delay lets
/// the measured free space catch up with the last move.
const BALANCE_DELAY_MS: u64 = 10_000;

struct Running {
    target: Arc<Disk>,
    /// The copy on the target disk. It is `None` only if the pool job that held the copy panicked
    /// or was dropped.
    copy: Option<LogCopy>,
    failures: u32,
    progress: Progress,
}

struct Mover {
    shared: Arc<Shared>,
    disks: Arc<Disks>,
    running: BTreeMap<PartitionId, Running>,
    /// The partial copies of ended or interrupted moves, by partition and disk number.
    leftovers: BTreeMap<(PartitionId, usize), Leftover>,
    /// The bytes that all moves have copied under a throttle.
    meter: RateMeter,
    /// When to delete the old directories of completed moves, by the number of the source disk.
    purges: BTreeMap<usize, MonotonicMs>,
    balance_at: MonotonicMs,
}

/// Runs the moves between disks until the broker stops. `unfinished` lists the partial copies that
/// an earlier process left, each with its disk number, topic name and partition.
pub(crate) async fn run(
    shared: Arc<Shared>,
    disks: Arc<Disks>,
    unfinished: Vec<(usize, String, PartitionId)>,
) {
    shared.controller_client.fed().await;
    shared.wait_for_shards().await;
    let mut mover = Mover {
        balance_at: shared.clock.now().plus_ms(BALANCE_DELAY_MS),
        shared,
        disks,
        running: BTreeMap::new(),
        leftovers: BTreeMap::new(),
        meter: RateMeter::default(),
        purges: BTreeMap::new(),
    };
    for (target, topic, id) in unfinished {
        let disk = &mover.disks[target];
        let copy = disk.log_dir.begin_copy(&topic, id);
        mover
            .leftovers
            .insert((id, target), Leftover::interrupted(copy));
    }
    loop {
        let mut is_busy = false;
        for (handle, request) in mover.reconcile().await {
            is_busy |= mover.advance(&handle, request).await;
        }
        mover.purge_sources();
        mover.balance();
        if !is_busy {
            let Shared {
                clock, disk_choice, ..
            } = &*mover.shared;
            let pause = if mover.running.is_empty() {
                5 * PAUSE
            } else {
                PAUSE
            };
            let changed = disk_choice.requests_changed.notified();
            let _ = clock.timeout_at(clock.next_tick(pause), changed).await;
        }
    }
}

impl Mover {
    /// Starts and stops copies to match the requested moves. Returns the moves that may copy now.
    async fn reconcile(&mut self) -> Vec<(Arc<PartitionHandle>, Move)> {
        let wanted = self.wanted();
        let is_wanted = |(id, running): &(PartitionId, Running)| {
            wanted
                .get(id)
                .is_some_and(|(_, request)| request.target == running.target.number)
        };
        let (continuing, ended): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut self.running)
                .into_iter()
                .partition(is_wanted);
        self.running = continuing;
        for (id, Running { target, copy, .. }) in ended {
            self.leftovers
                .extend(copy.map(|copy| ((id, target.number), Leftover::ended(copy))));
        }
        leftovers::sweep(&mut self.leftovers, &self.shared, &self.disks).await;
        for disk in self.disks.iter() {
            let incoming = wanted
                .iter()
                .filter(|(_, (_, request))| request.target == disk.number);
            if disk
                .log_dir
                .set_moving_in(incoming.map(|(id, _)| *id).collect())
            {
                let log_dir = Arc::clone(&disk.log_dir);
                // Ignore errors: a failed count only leaves the stray partition gauge out of date.
                disk.scheduler.submit(Class::Housekeeping, None, move || {
                    drop(log_dir.recount_strays())
                });
            }
        }
        for (id, (handle, request)) in &wanted {
            if !self.running.contains_key(id) {
                let target = Arc::clone(&self.disks[request.target]);
                self.leftovers.remove(&(*id, request.target));
                let mut copy = target.log_dir.begin_copy(&handle.topic, *id);
                info!(topic = %handle.topic, partition = %id.partition, to = %target.log_dir.path().display(),
                    automatic = request.is_automatic, "moving replica");
                // Create the copy's directory now, so that the move resumes after a restart. If
                // that fails, the first copy step reports the error.
                let log_dir = Arc::clone(&target.log_dir);
                let create = move || {
                    let _ = log_dir.create_copy(&mut copy);
                    copy
                };
                let copy = target.scheduler.run(Class::Flush, None, create).await;
                self.running.insert(
                    *id,
                    Running {
                        target,
                        copy,
                        failures: 0,
                        progress: Progress::default(),
                    },
                );
            }
        }
        let is_responsive = |(handle, request): &(Arc<PartitionHandle>, Move)| {
            !self.disks[handle.disk()].space.stalled()
                && !self.disks[request.target].space.stalled()
        };
        wanted
            .into_values()
            .filter(is_responsive)
            .take(CONCURRENT_MAX)
            .collect()
    }

    /// Drops the move requests that are complete or impossible, and returns the remaining requests.
    fn wanted(&self) -> BTreeMap<PartitionId, (Arc<PartitionHandle>, Move)> {
        let shared = &self.shared;
        let image = self.shared.image.load_full();
        let requests = &mut *shared.disk_choice.requests.lock();
        requests.awaited.retain(|(topic, partition), target| {
            let id = image.topic_ids.get(topic).map(|&topic_id| PartitionId {
                topic_id,
                partition: *partition,
            });
            let arrived = id.filter(|id| shared.registry.contains(*id));
            requests
                .moves
                .extend(arrived.map(|id| (id, Move::to(*target))));
            requests.pinned.extend(arrived);
            arrived.is_none()
        });
        let mut wanted = BTreeMap::new();
        requests.moves.retain(|id, request| {
            let handle = shared.registry.get(*id);
            let Some(handle) = handle.filter(|handle| handle.disk() != request.target) else {
                return false;
            };
            let target = &self.disks[request.target];
            let view = handle.view.load();
            let missing_bytes = view.size_bytes().saturating_sub(request.size_bytes);
            let running = self.running.get(id);
            let segments = view.reader.as_ref().map_or(0, LogReader::segment_count);
            let reason = if target.log_dir.failed() || view.failed {
                "a log directory has failed"
            } else if target.space.stalled() || self.disks[handle.disk()].space.stalled() {
                // The final switch syncs both disks on the shard's thread, which would hang.
                "a log directory has stalled"
            } else if segments > shared.config.moved_segments_max {
                "the log has too many segments"
            } else if !target.has_space_for(missing_bytes) {
                "the replica does not fit on the target"
            } else if is_cordoned(&shared.config, &image, target.log_dir.path()) {
                "the target is cordoned"
            } else if running.is_some_and(|running| running.failures >= FAILURES_MAX) {
                "the log cannot be copied"
            } else if running.is_some_and(|running| running.progress.is_stuck()) {
                "the log is damaged, or grows faster than it is copied"
            } else {
                wanted.insert(*id, (handle, *request));
                return true;
            };
            error!(topic = %handle.topic, partition = %id.partition, reason, "gave up moving replica");
            shared.metrics.abandoned_moves.inc();
            if request.is_automatic {
                requests.pinned.insert(*id);
            }
            false
        });
        wanted
    }

    /// Waits for the throttle, or does one step of a move. Returns false if nothing progressed.
    async fn advance(&mut self, handle: &PartitionHandle, request: Move) -> bool {
        let shared = Arc::clone(&self.shared);
        let id = handle.id;
        let rate = throttle::rate(&shared.image.load(), shared.config.broker_id, RATE);
        let rate = rate.or(request.is_automatic.then_some(AUTOMATIC_BYTES_PER_SECOND));
        if rate == Some(0) {
            return false;
        }
        let wait = self.charge(rate, 0);
        if !wait.is_zero() {
            // Wait in short steps, so that a new rate or a cancellation applies at once.
            shared.clock.sleep(wait.min(PAUSE)).await;
            if wait > PAUSE {
                return true;
            }
        }
        let Some(mut running) = self.running.remove(&id) else {
            return false;
        };
        let source = handle.disk();
        let result = self.step(handle, &mut running, rate).await;
        if handle.disk() != source {
            info!(topic = %handle.topic, partition = %id.partition,
                to = %running.target.log_dir.path().display(), "moved replica");
            shared.metrics.completed_moves.inc();
            self.purges
                .entry(source)
                .or_insert(shared.clock.now().plus_ms(PURGE_DELAY_MS));
            return true;
        }
        let copied_bytes = running.copy.as_ref().map_or(0, LogCopy::size_bytes);
        let missing_bytes = handle.view.load().size_bytes().saturating_sub(copied_bytes);
        running.progress.on_step(shared.clock.now(), missing_bytes);
        running.failures = if result.is_ok() {
            0
        } else {
            running.failures + 1
        };
        if let (Err(error), 1 | FAILURES_MAX) = (&result, running.failures) {
            warn!(topic = %handle.topic, partition = %id.partition, ?error, "copy replica");
        }
        self.running.insert(id, running);
        if result.is_err() {
            shared.clock.sleep(PAUSE).await;
        }
        result.unwrap_or(false)
    }

    /// Charges `bytes` to the throttle, if there is one, and returns how long it pauses the
    /// copying.
    fn charge(&mut self, rate: Option<usize>, bytes: u64) -> Duration {
        let now = Duration::from_micros(self.shared.clock.micros());
        rate.map_or(Duration::ZERO, |rate| {
            self.meter.record(now, rate as f64, bytes as f64);
            self.meter.time_left(now)
        })
    }

    /// Copies the next part of the log. If the copy has caught up, asks the shard to switch to it.
    /// Returns whether more is left to copy.
    async fn step(
        &mut self,
        handle: &PartitionHandle,
        running: &mut Running,
        rate: Option<usize>,
    ) -> Result<bool, LogDirError> {
        let bytes_max = rate.map_or(STEP_BYTES, |rate| rate.div_ceil(5).min(STEP_BYTES)) as u64;
        let shared = Arc::clone(&self.shared);
        let id = handle.id;
        let target = Arc::clone(&running.target);
        let begin = || target.log_dir.begin_copy(&handle.topic, id);
        let mut copy = running.copy.take().unwrap_or_else(begin);
        let view = handle.view.load();
        if let Some(log) = view.reader.clone().filter(|_| !view.is_unwritten) {
            let step = move || (copy.step(&log, bytes_max), copy.end_offset(&log), copy);
            let Some((stepped, end_offset, returned)) =
                target.scheduler.run(Class::Flush, None, step).await
            else {
                return Ok(false);
            };
            if let Some(request) = shared.disk_choice.requests.lock().moves.get_mut(&id) {
                request.size_bytes = returned.size_bytes();
                request.end_offset = end_offset;
            }
            let (bytes, is_complete) = stepped.as_ref().map_or((0, false), |outcome| *outcome);
            self.charge(rate, bytes);
            shared.metrics.moved_bytes.add(bytes);
            target
                .space
                .on_appended(usize::try_from(bytes).unwrap_or(0));
            if !is_complete {
                running.copy = Some(returned);
                return Ok(stepped.map(|_| true)?);
            }
            copy = returned;
        }
        let (reply, response) = oneshot::channel();
        let switch = Switch {
            id,
            target: target.number,
            copy,
            reply,
        };
        shared.router.of(id).post(Input::Switch(Box::new(switch)));
        let Ok((copy, result)) = response.await else {
            return Ok(false);
        };
        running.copy = Some(copy);
        result.map(|()| false)
    }

    fn purge_sources(&mut self) {
        let now = self.shared.clock.now();
        self.purges.retain(|number, due| {
            if *due <= now {
                self.disks[*number].purge_due.notify_one();
            }
            *due > now
        });
    }

    /// Starts one move if the disks are used unevenly and no other move is under way.
    fn balance(&mut self) {
        let shared = &self.shared;
        let now = self.shared.clock.now();
        let is_moving = !self.running.is_empty() || !self.purges.is_empty();
        if !is_moving && now < self.balance_at {
            return;
        }
        self.balance_at = now.plus_ms(BALANCE_DELAY_MS);
        if is_moving {
            return;
        }
        let image = shared.image.load_full();
        let all = shared.registry.all();
        let mut requests = shared.disk_choice.requests.lock();
        requests.pinned.retain(|id| all.contains_key(id));
        requests.rebuilds.retain(|id, _| !all.contains_key(id));
        let describe = |disk: &Arc<Disk>| {
            let is_usable = !disk.log_dir.failed() && !disk.space.stalled();
            let space = disk.space.measured.lock().filter(|_| is_usable)?;
            let replicas = all.values().filter(|handle| {
                handle.disk() == disk.number && !requests.pinned.contains(&handle.id)
            });
            // Skip replicas outside the ISR: they are still catching up, so their size is not
            // final. On a full disk include them, because they can only catch up on another disk.
            let is_full = disk.space.is_low.load(Ordering::Relaxed);
            let is_in_sync = |id| {
                image
                    .partition(id)
                    .is_some_and(|record| record.isr().contains(&shared.config.broker_id))
            };
            let replicas = replicas.filter(|handle| is_full || is_in_sync(handle.id));
            Some(DiskUse {
                number: disk.number,
                space,
                is_full,
                accepts_logs: disk.accepts_logs()
                    && !is_cordoned(&shared.config, &image, disk.log_dir.path()),
                replicas: replicas
                    .map(|handle| (handle.view.load().size_bytes(), handle.id))
                    .collect(),
            })
        };
        let disks = Vec::from_iter(self.disks.iter().filter_map(describe));
        if let Some((id, target)) =
            next_move(&disks, shared.config.server.storage.imbalance_percent_max)
        {
            let request = Move {
                is_automatic: true,
                ..Move::to(target)
            };
            requests.moves.entry(id).or_insert(request);
            shared.disk_choice.requests_changed.notify_one();
        }
    }
}
