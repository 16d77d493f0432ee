//! The one writer of a disk's journal, which is the write-ahead log through which small appends
//! share one fsync (docs/internals/storage.md#the-journal).
//!
//! Shards hand over their entries and go on. The writer alone decides when a sync begins and how many
//! overlap, so the number of syncs depends on the disk and not on the number of shards.
//!
//! # Invariant
//! No shard waits for a sync, and no sync waits for another disk.

use std::{io, sync::Arc, thread::JoinHandle, time::Duration};

use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;
use tracing::warn;

use ottla_partition::Window;
use ottla_storage::{JournalStep, JournalSyncRequest, JournalWrite, LogDir};
use ottla_types::{MonotonicMs, PartitionId};

use crate::{
    disk::{
        Class, Disk,
        overlap::{Overlap, SYNCS_MAX},
        rounds::{Ended, Rounds},
    },
    mailbox::{Input, Mailbox},
    runtime::clock::Clock,
};

/// Maximum delay between two runs of the journal's maintenance.
const INTERVAL: Duration = Duration::from_millis(500);
/// The bounds of how many segments maintenance syncs at once. Each sync waits in the disk's queue, so
/// one after another they could not keep up.
const BACKGROUND_SYNCS_MIN: usize = 1;
const BACKGROUND_SYNCS_MAX: usize = 64;
/// How long a sync waits at most for the shards that are still appending.
const GROUP_DELAY_MS_MAX: u64 = 2;

/// The entries that wait for the next sync of one disk's journal, and the syncs in flight.
#[derive(Default)]
pub(crate) struct JournalWriter {
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    /// Every shard that has used this journal.
    shards: Vec<ShardRequests>,
    /// When the oldest request in `shards` arrived, or `None` if there is no request.
    queued_since: Option<MonotonicMs>,
    /// The size of the appends in `shards`.
    queued_bytes: u64,
    syncs: Overlap,
    rounds: Rounds,
    /// The time by which a thread that was woken, or has set a timer, will look at the requests.
    attended_at: Option<MonotonicMs>,
    is_closed: bool,
}

/// The requests of one shard that wait for the next sync, oldest first.
struct ShardRequests {
    shard: Arc<Mailbox>,
    requests: Vec<(PartitionId, JournalSyncRequest)>,
}

/// One sync of a disk's journal, which makes the recent appends of all shards durable.
pub(crate) struct JournalSync {
    write: JournalWrite<PartitionId>,
    /// The shards that the requests of `write` came from, with the number of each one's requests.
    shards: Vec<(Arc<Mailbox>, usize)>,
    /// The size of the appends.
    bytes: u64,
    /// Whether this sync began while another was in flight.
    overlaps: bool,
    /// When this sync began, in microseconds of [`Clock::micros`].
    begun: u64,
}

impl State {
    /// Returns the time from which the next sync may begin, or `None` if nothing waits for one or a
    /// sync must end first.
    fn due_time(&self) -> Option<MonotonicMs> {
        let queued_since = self.queued_since?;
        let next_begin = match self.rounds.next_begin(self.queued_bytes) {
            None => self.syncs.next_begin()?,
            // A round overlaps no other sync. Nothing else can end during it, so the mode stays.
            next_round => next_round.filter(|_| self.syncs.is_idle())?,
        };
        // One produce request wakes several shards, which finish one after another.
        let is_expected = |own: &ShardRequests| own.requests.is_empty() && own.shard.has_appends();
        let delay_ms = match self.shards.iter().any(is_expected) {
            true => GROUP_DELAY_MS_MAX,
            false => 0,
        };
        Some(next_begin.max(queued_since.plus_ms(delay_ms)))
    }

    fn begin(&mut self, log_dir: &LogDir, clock: &Clock) -> Option<JournalSync> {
        let due = self.due_time()?;
        let now = clock.now();
        if due > now {
            return None;
        }
        self.queued_since = None;
        let mut shards = Vec::new();
        let mut all = Vec::new();
        for ShardRequests { shard, requests } in &mut self.shards {
            if !requests.is_empty() {
                shards.push((Arc::clone(shard), requests.len()));
                move_all(requests, &mut all);
            }
        }
        Some(JournalSync {
            bytes: std::mem::take(&mut self.queued_bytes),
            write: match self.rounds.are_on() {
                true => log_dir.begin_journal_round(all, now),
                false => log_dir.begin_journal_write(all, now),
            },
            shards,
            overlaps: self.syncs.begin(now),
            begun: clock.micros(),
        })
    }
}

/// Appends the elements of `from` to `to`, without a copy if `to` is empty.
fn move_all<T>(from: &mut Vec<T>, to: &mut Vec<T>) {
    if to.is_empty() {
        std::mem::swap(from, to);
    } else {
        to.append(from);
    }
}

impl JournalWriter {
    /// Takes the `requests` of a shard's round for the next sync. `shard` gets their results as
    /// [`Input::Journaled`]. Call it after every round with appends, even if there are no requests,
    /// because the next sync may wait for that round.
    pub(crate) fn submit(
        &self,
        shard: &Arc<Mailbox>,
        requests: &mut Vec<(PartitionId, JournalSyncRequest)>,
        now: MonotonicMs,
    ) {
        let mut state = self.state.lock();
        if !requests.is_empty() {
            state.queued_since.get_or_insert(now);
            let sizes = requests.iter().map(|(_, request)| request.size_bytes());
            state.queued_bytes += sizes.sum::<usize>() as u64;
            let is_same = |own: &&mut ShardRequests| Arc::ptr_eq(&own.shard, shard);
            match state.shards.iter_mut().find(is_same) {
                Some(own) => move_all(requests, &mut own.requests),
                None => state.shards.push(ShardRequests {
                    shard: Arc::clone(shard),
                    requests: std::mem::take(requests),
                }),
            }
        }
        let is_earlier = |due: &MonotonicMs| state.attended_at.is_none_or(|at| *due < at);
        if let Some(due) = state.due_time().filter(is_earlier) {
            state.attended_at = Some(due);
            drop(state);
            self.wake.notify_one();
        }
    }

    /// Returns the time from which the next sync may begin. Only for a writer without threads.
    pub(crate) fn due_time(&self) -> Option<MonotonicMs> {
        self.state.lock().due_time()
    }

    /// Begins a sync if one is due. Only for a writer without threads.
    pub(crate) fn begin(&self, log_dir: &LogDir, clock: &Clock) -> Option<JournalSync> {
        self.state.lock().begin(log_dir, clock)
    }

    /// Starts one thread for each sync of `disk` that can be in flight. They end after
    /// [`JournalWriter::close`].
    pub(crate) fn spawn(disk: &Arc<Disk>, clock: &Clock) -> io::Result<Vec<JoinHandle<()>>> {
        let spawn = |number| {
            let disk = Arc::clone(disk);
            let clock = clock.clone();
            let run = move || {
                while let Some(sync) = disk.journal_writer.wait_for_sync(&disk.log_dir, &clock) {
                    sync.run(&disk, &clock);
                }
            };
            let name = format!("journal-sync-{number}");
            std::thread::Builder::new().name(name).spawn(run)
        };
        (0..SYNCS_MAX).map(spawn).collect()
    }

    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.wake.notify_all();
    }

    /// Waits until a sync is due and begins it. Returns `None` once the writer is closed.
    fn wait_for_sync(&self, log_dir: &LogDir, clock: &Clock) -> Option<JournalSync> {
        let mut state = self.state.lock();
        while !state.is_closed {
            let sync = state.begin(log_dir, clock);
            state.attended_at = state.due_time();
            match (sync, state.attended_at) {
                (Some(sync), _) => return Some(sync),
                (None, Some(due)) => _ = self.wake.wait_for(&mut state, clock.until(due)),
                (None, None) => self.wake.wait(&mut state),
            }
        }
        None
    }
}

impl JournalSync {
    /// Writes and syncs the journal of `disk`, and posts the results to the shards.
    pub(crate) fn run(self, disk: &Disk, clock: &Clock) {
        let now = clock.now();
        disk.scheduler.on_awaited_sync(self.begun);
        let sync = || disk.log_dir.sync_journal(self.write);
        let mut results = disk.flushes.during(now, sync).into_iter();
        let micros = clock.micros().saturating_sub(self.begun);
        for (shard, count) in self.shards {
            let done = results.by_ref().take(count).collect();
            shard.post(Input::Journaled { done, micros });
        }
        disk.wake_journal();
        let mut state = disk.journal_writer.state.lock();
        state.syncs.end(self.overlaps, micros);
        if let Some(bytes_min) = disk.log_dir.in_place_bytes_min() {
            let ended = Ended {
                micros,
                bytes: self.bytes,
                is_large: self.bytes >= bytes_min as u64,
            };
            // A record that is only in the journal has had half of its writes.
            let progress = || {
                let owed = disk.log_dir.journal_unwritten_bytes() / 2;
                disk.flushed_bytes.get().saturating_sub(owed)
            };
            state.rounds.on_ended(clock.now(), ended, progress);
        }
    }
}

/// Maintains the journal from the end of log recovery until the log directory fails.
pub(crate) async fn maintain(
    disk: Arc<Disk>,
    clock: Clock,
    mut is_recovered: watch::Receiver<bool>,
) {
    if is_recovered.wait_for(|done| *done).await.is_err() {
        return;
    }
    // Every other sync of the volume waits behind these, including the controller's. So the window,
    // which counts segments here, keeps a step short.
    let mut window = Window::new(BACKGROUND_SYNCS_MIN).up_to(BACKGROUND_SYNCS_MAX);
    while !disk.log_dir.failed() {
        let log_dir = Arc::clone(&disk.log_dir);
        let now = clock.now();
        let syncs_max = window.bytes();
        let step = move || log_dir.maintain_journal(now, syncs_max);
        match disk.scheduler.run(Class::Journal, None, step).await {
            Some(Ok(JournalStep::Synced(count))) => {
                window.on_durable(count, clock.now().ms_since(now));
                continue;
            }
            Some(Ok(JournalStep::Other)) => continue,
            Some(Ok(JournalStep::Idle)) | None => {}
            Some(Err(error)) => {
                warn!(%error, "maintain the journal");
                clock.sleep(INTERVAL).await;
            }
        }
        let _ = clock
            .timeout_at(clock.next_tick(INTERVAL), disk.journal_work.notified())
            .await;
    }
}

/// Starts the writeback of journaled segments as they grow. The journal's maintenance cannot do that: on a
/// busy disk its syncs take so long that a backlog would build up, and then delay acknowledgements.
pub(crate) async fn write_back(disk: Arc<Disk>) {
    while !disk.log_dir.failed() {
        let log_dir = Arc::clone(&disk.log_dir);
        let step = move || log_dir.write_back_journaled();
        if disk.scheduler.run(Class::Journal, None, step).await != Some(true) {
            disk.writeback_work.notified().await;
        }
    }
}
