//! The task that runs the owner: it waits for what happens next and does the work of each step.
//!
//! The inbox is drained in batches, so that what many requests want stored becomes one append.

use std::sync::Arc;

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, pending},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::sleep_until,
};
use tokio_util::sync::CancellationToken;

use ottla_storage::OsFiles;

use super::{
    GroupNumbers, GroupsConfig, OffsetsLog,
    checkpoints::DiskJob,
    clock::Clock,
    handle::Request,
    owner::{Event, Owner, Work},
    tail::tail,
    write::{acks, appended},
};

/// Requests taken from the inbox at a time.
const DRAIN_MAX: usize = 512;

/// The owner with everything that it waits for.
pub(super) struct Task {
    owner: Owner,
    log: Arc<dyn OffsetsLog>,
    clock: Clock,
    inbox: mpsc::Receiver<Request>,
    image_changes: watch::Receiver<u64>,
    appends: FuturesUnordered<BoxFuture<'static, Event>>,
    confirmations: FuturesUnordered<BoxFuture<'static, Event>>,
    disk_jobs: FuturesUnordered<BoxFuture<'static, DiskJob>>,
    tail: Option<BoxFuture<'static, Event>>,
}

impl Task {
    pub(super) fn new(
        log: Arc<dyn OffsetsLog>,
        config: GroupsConfig,
        inbox: mpsc::Receiver<Request>,
        numbers: Arc<Mutex<GroupNumbers>>,
    ) -> Task {
        let mut image_changes = log.image_changes();
        image_changes.mark_changed(); // The first image is news too.
        let clock = Clock::new();
        let replicas = Arc::clone(&log);
        let status_of = Box::new(move |id| replicas.replica_status(id));
        Task {
            owner: Owner::new(log.broker_id(), status_of, config, clock.now(), numbers),
            log,
            clock,
            inbox,
            image_changes,
            appends: FuturesUnordered::new(),
            confirmations: FuturesUnordered::new(),
            disk_jobs: FuturesUnordered::new(),
            tail: None,
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        while let Some(event) = self.next_event(&stop).await {
            for work in self.owner.step(self.clock.now(), event) {
                self.begin(work);
            }
        }
        self.inbox.close();
        while self.inbox.try_recv().is_ok() {} // Nobody who asks is left waiting.
        self.owner.shut_down();
        self.write_last_checkpoints().await;
    }

    /// `None` at the end.
    async fn next_event(&mut self, stop: &CancellationToken) -> Option<Event> {
        let wake = self.clock.instant(self.owner.next_wake());
        let mut requests = Vec::new();
        let tail = &mut self.tail;
        let tailed = async {
            match tail {
                Some(answers) => answers.await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => None,
            changed = self.image_changes.changed() => {
                changed.ok().map(|()| Event::Image(self.log.image()))
            }
            Some(appended) = self.appends.next() => Some(appended),
            Some(confirmed) = self.confirmations.next() => Some(confirmed),
            Some(job) = self.disk_jobs.next() => Some(Event::Disk(job)),
            answers = tailed => {
                self.tail = None;
                Some(answers)
            }
            count = self.inbox.recv_many(&mut requests, DRAIN_MAX) => {
                (count > 0).then_some(Event::Requests(requests))
            }
            () = sleep_until(wake) => Some(Event::Time),
        }
    }

    fn begin(&mut self, work: Work) {
        match work {
            Work::Append {
                number,
                entry,
                deadline,
            } => {
                let (id, deadline) = (entry.id, self.clock.instant(deadline));
                let answer = self.log.produce(vec![entry], acks(), deadline);
                let append = answer.map(move |results| appended(id, number, results));
                self.appends.push(append.boxed());
            }
            Work::Confirm {
                id,
                epoch,
                deadline,
            } => {
                let deadline = self.clock.instant(deadline);
                let confirmed = self.log.confirm_leadership(id, epoch, deadline);
                let confirmed = confirmed.map(move |leads| Event::Confirmed(id, epoch, leads));
                self.confirmations.push(confirmed.boxed());
            }
            Work::ReadCheckpoint(id) => {
                let dir = self.log.partition_dir(id);
                let read = spawn_blocking(move || DiskJob::read(&OsFiles, dir, id));
                let read = read.map(move |read| read.unwrap_or(DiskJob::Read(id, None)));
                self.disk_jobs.push(read.boxed());
            }
            Work::WriteCheckpoint(id, draft) => {
                let (log, offset) = (Arc::clone(&self.log), draft.offset);
                let write = spawn_blocking(move || {
                    DiskJob::write(&OsFiles, log.partition_dir(id), id, draft)
                });
                let write = write.map(move |written| {
                    written.unwrap_or_else(|died| DiskJob::Written(id, offset, Err(died.into())))
                });
                self.disk_jobs.push(write.boxed());
            }
            Work::Tail {
                positions,
                deadline,
            } => {
                let answers = tail(self.log.clone(), positions, self.clock.instant(deadline));
                self.tail = Some(answers.map(Event::Tailed).boxed());
            }
            Work::StopTail => self.tail = None,
        }
    }

    /// Writes what is due before the end.
    async fn write_last_checkpoints(&mut self) {
        loop {
            while self.owner.is_writing {
                match self.disk_jobs.next().await {
                    Some(DiskJob::Read(..)) => {} // Nobody needs it any more.
                    Some(written) => self.owner.on_disk_job(written),
                    None => return,
                }
            }
            let Some(work) = self.owner.last_checkpoint() else {
                return;
            };
            self.begin(work);
        }
    }
}
