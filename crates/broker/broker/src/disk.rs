//! The state that all partitions of one log directory share: its journal writer, its free space
//! and the scheduler of its I/O.
//!
//! Two submodules span all disks. `choice.rs` places new replicas, and `cleaner.rs` limits the
//! compaction passes that run at once.

pub(crate) mod choice;
pub(crate) mod cleaner;
mod flushes;
mod for_replicas;
mod high_watermarks;
pub(crate) mod journal;
mod log_starts;
mod overlap;
mod reserves;
mod rounds;
mod scheduler;
mod trash;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ottla_metadata::detector::{DiskLoad, Gauge, Reading};
use ottla_partition::{Reserves, Writer};
use ottla_storage::{DiskSpace, JournalVolumeProblem, LogDir, LogReader, OpenedDir};
use ottla_types::{MonotonicMs, StrayKind};

use crate::{
    config::BrokerConfig,
    mailbox::Router,
    published::metrics::{Counter, MetricsSnapshot},
};

pub(crate) use {
    flushes::Flushes,
    high_watermarks::MovedHighWatermarks,
    log_starts::LogStarts,
    overlap::SYNCS_MAX,
    scheduler::{Class, Scheduler},
    trash::Trash,
};

/// The time from one probe of a disk or of the shards to the next.
pub(crate) const PROBE_INTERVAL_MS: u64 = 400;

/// All disks of a broker, by [`Disk::number`].
pub(crate) type Disks = Vec<Arc<Disk>>;

/// One log directory, with its journal, scheduler, free-space state and pending background writes.
///
/// The directory stays locked while a `Disk` exists.
pub(crate) struct Disk {
    /// The index of this log directory in [`Disks`], which lists only directories that could be
    /// opened.
    pub(crate) number: usize,
    pub(crate) log_dir: Arc<LogDir>,
    pub(crate) opened: OpenedDir,
    /// An empty log reader, shared by all logs on this disk that never had a record.
    pub(crate) empty_reader: LogReader,
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) journal_writer: journal::JournalWriter,
    /// The bytes returned by the jobs of [`Class::Read`].
    pub(crate) read_bytes: Arc<Counter>,
    /// The appended bytes that flushes and journal syncs have covered, for topics with fsync.
    pub(crate) flushed_bytes: Counter,
    pub(crate) space: Space,
    pub(crate) reserves: Reserves,
    pub(crate) moved_high_watermarks: MovedHighWatermarks,
    /// Tracks the operations whose hang means that the disk has stalled: the flushes that
    /// acknowledgements wait for, and the probes of this disk's shards.
    pub(crate) flushes: Arc<Flushes>,
    /// The durations of [`LogDir::probe`].
    pub(crate) gauge: Mutex<Gauge>,
    /// A moving sum of those durations in milliseconds, for the logs and for the journal volume.
    probed_ms: Mutex<[u64; 2]>,
    pub(crate) load: Mutex<DiskLoad>,
    /// The recent rate of the journal's writes.
    pub(crate) journal_bytes_per_s: AtomicU64,
    pub(crate) trash: Arc<Trash>,
    pub(crate) log_starts: Arc<LogStarts>,
    /// Set after a log has published a view, and cleared before the views are checkpointed.
    pub(crate) has_new_views: AtomicBool,
    /// Notified when the journal's maintenance has work.
    pub(crate) journal_work: Notify,
    /// Notified when journaled segments may be due for writeback.
    pub(crate) writeback_work: Notify,
    /// Notified when directories were renamed for deletion.
    pub(crate) purge_due: Notify,
    /// Held while deleted logs are removed, so that this slow work occupies at most one thread.
    pub(crate) purging: tokio::sync::Mutex<()>,
    /// Notified when the log directory fails (guarantee `disk-failure-isolation`).
    pub(crate) failed: Notify,
    /// Set once the log directory has failed and was removed from the broker's future
    /// registrations.
    pub(crate) is_dropped: AtomicBool,
}

impl Disk {
    pub(crate) fn new(
        number: usize,
        log_dir: LogDir,
        opened: OpenedDir,
        scheduler: Arc<Scheduler>,
        router: Arc<Router>,
        flush_slots: usize,
        config: &BrokerConfig,
    ) -> Disk {
        let log_dir = Arc::new(log_dir);
        Disk {
            log_starts: Arc::new(LogStarts::new(&log_dir, Arc::clone(&scheduler), router)),
            empty_reader: log_dir.empty_reader(),
            reserves: reserves::reserves(&config.server.storage, log_dir.volume_bytes()),
            moved_high_watermarks: MovedHighWatermarks::default(),
            number,
            log_dir,
            opened,
            scheduler,
            journal_writer: journal::JournalWriter::default(),
            flushed_bytes: Counter::default(),
            read_bytes: Arc::default(),
            space: Space::default(),
            flushes: Arc::new(Flushes::new(flush_slots.max(1))),
            gauge: Mutex::new(Gauge::new(PROBE_INTERVAL_MS)),
            probed_ms: Mutex::default(),
            load: Mutex::default(),
            journal_bytes_per_s: AtomicU64::new(0),
            trash: Arc::default(),
            has_new_views: AtomicBool::new(false),
            journal_work: Notify::new(),
            writeback_work: Notify::new(),
            purge_due: Notify::new(),
            purging: tokio::sync::Mutex::default(),
            failed: Notify::new(),
            is_dropped: AtomicBool::new(false),
        }
    }

    /// Names the directories that this disk's probes and syncs wait for.
    pub(crate) fn describe(&self) -> String {
        let path = self.log_dir.path().display();
        let has_failed =
            self.log_dir.journal_volume_problem() == Some(JournalVolumeProblem::Failed);
        match self.log_dir.journal_volume_path().and_then(Path::parent) {
            Some(volume) if !has_failed => {
                format!("{path} or its journal volume {}", volume.display())
            }
            Some(_) | None => path.to_string(),
        }
    }

    /// Records how long a probe took on the volume of the logs, and on the journal volume.
    pub(crate) fn on_probed(&self, ms: [u64; 2]) {
        for (sum, ms) in self.probed_ms.lock().iter_mut().zip(ms) {
            *sum = *sum * 3 / 4 + ms;
        }
    }

    /// Names the directory whose volume is the slower one.
    pub(crate) fn slowest_volume(&self) -> String {
        let [logs_ms, journal_ms] = *self.probed_ms.lock();
        match self.log_dir.journal_volume_path().and_then(Path::parent) {
            Some(volume) if journal_ms > logs_ms => {
                format!("the journal volume {}", volume.display())
            }
            Some(_) | None => self.log_dir.path().display().to_string(),
        }
    }

    /// Returns what would let this disk take more load, as a lowercase clause.
    pub(crate) fn remedy(&self) -> String {
        let journal_per_s = self.journal_bytes_per_s.load(Ordering::Relaxed);
        // A journal volume helps only if a good part of the records goes through the journal.
        let is_journaled = journal_per_s * 4 > self.load.lock().bytes.per_s;
        if is_journaled && self.log_dir.journal_volume_path().is_none() {
            format!(
                "its journal writes another {} MiB/s, which a second volume as ottla.journal.dir would take",
                journal_per_s.div_ceil(1 << 20)
            )
        } else {
            "a volume with higher limits, or more brokers, would help".to_owned()
        }
    }

    /// Runs the journal's maintenance at once, if it has new work.
    pub(crate) fn wake_journal(&self) {
        if self.log_dir.take_journal_request() {
            self.journal_work.notify_one();
            self.writeback_work.notify_one();
        }
    }

    /// Returns the disk's latency. Flushes count only while they are in flight, because the
    /// duration of a completed flush mostly reflects its size.
    pub(crate) fn reading(&self, now: MonotonicMs) -> Reading {
        let mut reading = self.gauge.lock().read(now);
        let waiting_ms = reading.waiting_ms.max(self.flushes.longest_ms(now));
        reading.waiting_ms = self.scheduler.unexplained_ms(waiting_ms, now);
        reading
    }

    /// Returns whether the disk is too full or too slow for leaders (guarantees
    /// `full-disk-tolerance`, `slow-nodes-demoted`).
    pub(crate) fn is_degraded(&self) -> bool {
        self.space.is_low.load(Ordering::Relaxed) || self.space.is_demoted()
    }

    /// Returns whether the disk is healthy enough for new replicas. The caller must also check that
    /// it is not cordoned.
    pub(crate) fn accepts_logs(&self) -> bool {
        !self.log_dir.failed()
            && !self.space.stalled()
            && !self.space.is_demoted()
            && !self.space.is_blocked(Writer::Producer)
    }

    /// Returns whether a move can add `bytes` and still leave twice the produce reserve free. That
    /// margin keeps the move from blocking producers or causing an early purge of deleted topics.
    /// Returns true if the free space is unknown.
    pub(crate) fn has_space_for(&self, bytes: u64) -> bool {
        let needed = bytes.saturating_add(self.reserves.produce_bytes.saturating_mul(2));
        !self.space.is_blocked(Writer::Producer)
            && self
                .space
                .measured
                .lock()
                .is_none_or(|space| space.usable_bytes >= needed)
    }

    pub(crate) fn count_in(&self, sum: &mut MetricsSnapshot) {
        let log_dir = &self.log_dir;
        let journal = self.log_dir.journal_stats();
        sum.offline_log_directories += usize::from(log_dir.failed());
        sum.stray_partitions += log_dir.stray_count();
        sum.possible_losses += log_dir.stray_count_of(StrayKind::PossibleLoss);
        sum.soft_deleted_bytes +=
            log_dir.with_soft_deleted(|logs| logs.values().map(|log| log.size_bytes).sum::<u64>());
        sum.journal.size_bytes += journal.size_bytes;
        sum.journal.writes += journal.writes;
        sum.journal.written_bytes += journal.written_bytes;
        sum.journal.overflows += journal.overflows;
        sum.journal.in_place_bytes += journal.in_place_bytes;
    }
}

/// The state of a full or stalled disk (guarantee `slow-nodes-demoted`). Metadata writes are never
/// blocked (guarantee `full-disk-tolerance`).
#[derive(Debug, Default)]
pub(crate) struct Space {
    /// For each [`Writer`], the value of `appended_bytes` at which it is blocked. The bits are
    /// inverted, so that the default is no limit.
    inverted_limits: [AtomicU64; 3],
    /// All bytes appended so far, so that fast writers cannot use up the reserve between two
    /// checks.
    appended_bytes: AtomicU64,
    stalled: AtomicBool,
    is_demoted: AtomicBool,
    became_full: Notify,
    /// The result of the last check of the file system.
    pub(crate) measured: Mutex<Option<DiskSpace>>,
    /// Whether the last check of the file system found too little free space for producers.
    pub(crate) is_low: AtomicBool,
}

impl Space {
    /// Blocks all appends after a write failed with a disk-full error, until a space check unblocks
    /// them.
    pub(crate) fn mark_full(&self) {
        self.set([0; 3]);
        self.became_full.notify_one();
    }

    pub(crate) async fn became_full(&self) {
        self.became_full.notified().await;
    }

    /// Returns whether a call to the disk hangs right now, so that a shard must not make another.
    pub(crate) fn stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stalled(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::Relaxed);
    }

    /// Returns whether the controller has demoted this disk, as opposed to the whole broker. Its
    /// replicas then give up their leaderships (guarantee `disk-failure-isolation`).
    pub(crate) fn is_demoted(&self) -> bool {
        self.is_demoted.load(Ordering::Relaxed)
    }

    pub(crate) fn set_demoted(&self, is_demoted: bool) {
        self.is_demoted.store(is_demoted, Ordering::Relaxed);
    }

    pub(crate) fn is_blocked(&self, writer: Writer) -> bool {
        let limit = !self.inverted_limits[writer as usize].load(Ordering::Relaxed);
        self.appended_bytes.load(Ordering::Relaxed) >= limit
    }

    /// Returns whether a mirror or a restore may append. They stop a quarter of the reserve before
    /// producers do, so that their bulk copying never blocks a producer.
    pub(crate) fn has_space_for_copy(&self, produce_free_bytes_min: u64) -> bool {
        let limit = !self.inverted_limits[Writer::Producer as usize].load(Ordering::Relaxed);
        let room = limit.saturating_sub(self.appended_bytes.load(Ordering::Relaxed));
        room > produce_free_bytes_min / 4
    }

    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn on_appended(&self, bytes: usize) {
        self.appended_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Sets how many more bytes may be appended before each [`Writer`] is blocked.
    pub(crate) fn set(&self, allowed_bytes: [u64; 3]) {
        let appended = self.appended_bytes.load(Ordering::Relaxed);
        for (limit, allowed) in self.inverted_limits.iter().zip(allowed_bytes) {
            limit.store(!appended.saturating_add(allowed), Ordering::Relaxed);
        }
    }
}

/// Returns the free space needed to unblock writes that were blocked below `bytes`: 25% more, for
/// hysteresis.
pub(crate) fn with_slack(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 4)
}
