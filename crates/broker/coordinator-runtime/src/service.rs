//! The tokio driver: one task that feeds events to the runtime and performs its work.

use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::spawn_blocking,
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;

use ottla_broker::{Acks, BrokerHandle, FetchRequest, FetchResult, ProduceEntry, ProduceError};
use ottla_coordinator::Now;
use ottla_storage::OsFiles;
use ottla_tasks::{Task, TaskGroup};
use ottla_types::{ClusterTime, LeaderEpoch, MonotonicMs};

use crate::{
    call::Request,
    checkpoint::DiskJob,
    handle::{Handle, PauseRequest},
    machine::StateMachine,
    replay_read::{ReplayRead, is_large},
    runtime::Runtime,
    topic::InternalTopic,
    work::{Event, Ticket, Work},
};

/// Capacity of the request inbox. The requests' memory is charged to their client connections.
const INBOX_REQUESTS_MAX: usize = 2_048;
/// Maximum number of requests served in one step of the runtime. The records that these requests
/// write are appended together.
const STEP_REQUESTS_MAX: usize = 512;

/// A running coordinator service (groups or transactions) on one broker. It owns the service's
/// tasks and provides the handle for calls.
pub struct Service<S: StateMachine> {
    handle: Handle<S>,
    tasks: TaskGroup,
}

impl<S: StateMachine> Service<S> {
    /// Starts a coordinator that has no outbound requests, on the current tokio runtime.
    #[must_use]
    pub fn start(broker: BrokerHandle, config: S::Config, shutdown: CancellationToken) -> Service<S>
    where
        S: StateMachine<Outbound = Infallible>,
    {
        Service::start_with_sender(broker, config, shutdown, |never| match never {})
    }

    /// Starts a coordinator whose outbound requests are performed by `send`. The futures that
    /// `send` returns keep running after a leadership change, so each needs its own timeout.
    #[must_use]
    pub fn start_with_sender(
        broker: BrokerHandle,
        config: S::Config,
        shutdown: CancellationToken,
        send: impl FnMut(S::Outbound) -> BoxFuture<'static, S::Completion> + Send + 'static,
    ) -> Service<S> {
        let clock = Clock::new();
        let runtime = Runtime::on_broker(&broker, config, clock.now(broker.time()));
        let (pauses, pause_requests) = mpsc::channel(1);
        let (handle, requests) = Handle::new(broker.clone(), &runtime);
        let handle = Handle { pauses, ..handle };
        let tasks = TaskGroup::new(broker.supervisor(), shutdown.child_token());
        let driver = Driver {
            image_changes: broker.image_changes(),
            broker,
            clock,
            requests,
            pause_requests,
            send: Box::new(send),
            metrics: Arc::clone(&handle.metrics),
            in_flight: FuturesUnordered::new(),
            disk_reads: VecDeque::new(),
            disk_writes: FuturesUnordered::new(),
            reading: None,
        };
        // The driver also ends when the last handle is dropped.
        let driving = driver.run(runtime, tasks.token().clone());
        tasks.spawn(Task::vital_until_done(S::NAME, driving).stops_itself());
        Service { handle, tasks }
    }

    pub fn handle(&self) -> Handle<S> {
        self.handle.clone()
    }

    /// Runs a task until the service stops.
    pub(crate) fn spawn(&self, task: Task) {
        self.tasks.spawn(task);
    }

    /// Fails all outstanding calls, writes the final checkpoints and waits for the task to end.
    /// Call this before stopping the broker.
    pub async fn stop(self) {
        self.tasks.stop().await;
    }
}

impl<S: StateMachine> Runtime<S> {
    /// Creates the runtime for the replicas of `broker`.
    pub fn on_broker(broker: &BrokerHandle, config: S::Config, now: Now) -> Runtime<S> {
        let replicas = broker.clone();
        let settings = broker.clone();
        Runtime::new(
            broker.broker_id(),
            move |id| replicas.replica_status(id),
            config,
            now,
        )
        .hold_expiry(move || settings.retention_hold().is_some())
    }
}

impl Ticket {
    /// Performs [`Work::Append`]. The batch is enqueued before this returns, so appends keep their
    /// order.
    pub fn append<S: StateMachine>(
        self,
        broker: &BrokerHandle,
        entry: ProduceEntry,
        acks: Acks,
        deadline: Instant,
    ) -> BoxFuture<'static, Event<S>> {
        broker
            .produce(vec![entry], acks, deadline)
            .map(move |mut results| {
                Event::Appended(self, results.pop().unwrap_or(Err(ProduceError::TimedOut)))
            })
            .boxed()
    }

    /// Performs [`Work::Confirm`].
    pub fn confirm<S: StateMachine>(
        self,
        broker: &BrokerHandle,
        epoch: LeaderEpoch,
        deadline: Instant,
    ) -> BoxFuture<'static, Event<S>> {
        let broker = broker.clone();
        Box::pin(async move {
            let leads = broker
                .confirm_leadership(self.partition, epoch, deadline)
                .await;
            Event::Confirmed(self, leads)
        })
    }
}

impl<S: StateMachine> Handle<S> {
    /// Creates a handle and the receiver of its requests, for a custom driver such as the
    /// simulator's. The driver must pass the requests to `runtime`. [`Handle::pause`] has no effect
    /// on this handle.
    pub fn new(
        broker: BrokerHandle,
        runtime: &Runtime<S>,
    ) -> (Handle<S>, mpsc::Receiver<Request<S>>) {
        let (inbox, requests) = mpsc::channel(INBOX_REQUESTS_MAX);
        let handle = Handle {
            inbox,
            pauses: mpsc::channel(1).0,
            topic: Arc::new(InternalTopic::new(broker, runtime.topic().clone())),
            metrics: Arc::default(),
            budget: runtime.budget().clone(),
        };
        (handle, requests)
    }
}

type Sender<Outbound, Completion> =
    Box<dyn FnMut(Outbound) -> BoxFuture<'static, Completion> + Send>;

struct Driver<S: StateMachine> {
    broker: BrokerHandle,
    clock: Clock,
    requests: mpsc::Receiver<Request<S>>,
    pause_requests: mpsc::Receiver<PauseRequest>,
    image_changes: watch::Receiver<u64>,
    send: Sender<S::Outbound, S::Completion>,
    metrics: Arc<Mutex<S::Metrics>>,
    /// Appends, leadership confirmations and outbound requests in flight.
    in_flight: FuturesUnordered<BoxFuture<'static, Event<S>>>,
    /// Queued checkpoint reads, of which only the one at the front runs. Reading all checkpoints at
    /// once would take several times the memory of the state, and the allocator would keep much of
    /// that memory.
    disk_reads: VecDeque<BoxFuture<'static, Event<S>>>,
    disk_writes: FuturesUnordered<BoxFuture<'static, Event<S>>>,
    reading: Option<BoxFuture<'static, Event<S>>>,
}

impl<S: StateMachine> Driver<S> {
    async fn run(mut self, mut runtime: Runtime<S>, stop: CancellationToken) {
        self.image_changes.mark_changed(); // Deliver the current image as the first event.
        while let Some(event) = self.next_event(runtime.next_wake(), &stop).await {
            for work in runtime.step(self.clock.now(self.broker.time()), event) {
                self.start(work);
            }
        }
        drop(self.requests);
        let checkpoints = runtime.shut_down();
        while self.disk_writes.next().await.is_some() {}
        for job in checkpoints {
            run_disk_job::<S>(self.broker.clone(), job).await;
        }
    }

    /// Waits for the next event. Returns `None` at shutdown.
    async fn next_event(
        &mut self,
        wake: MonotonicMs,
        stop: &CancellationToken,
    ) -> Option<Event<S>> {
        let mut requests = Vec::new();
        tokio::select! {
            biased;
            () = stop.cancelled() => None,
            changed = self.image_changes.changed() => {
                changed.ok().map(|()| Event::Image(self.broker.image()))
            }
            Some((until, reply)) = self.pause_requests.recv() => {
                let (resume, resumed) = oneshot::channel();
                drop(reply.send(resume));
                drop(timeout_at(until, resumed).await);
                Some(Event::Time)
            }
            Some(event) = self.in_flight.next() => Some(event),
            Some(event) = self.disk_writes.next() => Some(event),
            Some(event) = OptionFuture::from(self.disk_reads.front_mut()) => {
                self.disk_reads.pop_front();
                Some(event)
            }
            Some(event) = OptionFuture::from(self.reading.as_mut()) => {
                self.reading = None;
                Some(event)
            }
            count = self.requests.recv_many(&mut requests, STEP_REQUESTS_MAX) => {
                let image = self.broker.image();
                (count > 0).then_some(Event::Requests { requests, image })
            }
            () = sleep_until(self.clock.instant(wake)) => Some(Event::Time),
        }
    }

    fn start(&mut self, work: Work<S>) {
        let broker = &self.broker;
        match work {
            Work::Append(ticket, entry, acks, deadline) => {
                let deadline = self.clock.instant(deadline);
                self.in_flight
                    .push(ticket.append(broker, entry, acks, deadline));
            }
            Work::Confirm(ticket, epoch, deadline) => {
                let deadline = self.clock.instant(deadline);
                self.in_flight.push(ticket.confirm(broker, epoch, deadline));
            }
            Work::Send(ticket, outbound) => {
                let event = (self.send)(outbound).map(move |done| Event::Completed(ticket, done));
                self.in_flight.push(event.boxed());
            }
            Work::Disk(job) if job.is_read() => self
                .disk_reads
                .push_back(run_disk_job(broker.clone(), job).boxed()),
            Work::Disk(job) => self
                .disk_writes
                .push(run_disk_job(broker.clone(), job).boxed()),
            Work::Read(read) => {
                self.reading = read.map(|read| read_for_replay(broker.clone(), read).boxed())
            }
            Work::Metrics(metrics) => *self.metrics.lock() = metrics,
        }
    }
}

async fn run_disk_job<S: StateMachine>(broker: BrokerHandle, job: DiskJob) -> Event<S> {
    let skipped = job.skipped();
    let result = spawn_blocking(move || {
        let dir = broker.partition_dir(job.partition);
        job.run::<S>(&OsFiles, dir)
    });
    Event::Disk(result.await.unwrap_or(skipped))
}

async fn read_for_replay<S: StateMachine>(broker: BrokerHandle, read: ReplayRead) -> Event<S> {
    let responses = fetch(broker, read.fetch_request()).await;
    if !responses.iter().any(is_large) {
        return Event::Replayed(read.decode::<S>(responses));
    }
    let decoded = spawn_blocking(move || read.decode::<S>(responses)).await;
    Event::Replayed(decoded.unwrap_or_default())
}

/// Fetches from the local broker. This function is not generic, so that the broker's fetch code is
/// compiled once instead of once per kind of coordinator.
fn fetch(broker: BrokerHandle, request: FetchRequest) -> BoxFuture<'static, Vec<FetchResult>> {
    Box::pin(async move { broker.fetch(request).await })
}

/// Converts between tokio's clock and milliseconds since the service started.
struct Clock(Instant);

impl Clock {
    /// Starts the clock at a tick of the process-wide one-second timer, so that the runtime's polls
    /// wake the process at the same moments as other periodic work.
    fn new() -> Clock {
        let second = Duration::from_secs(1);
        Clock(ottla_tasks::next_tick(second) - second)
    }

    fn now(&self, time: ClusterTime) -> Now {
        Now {
            monotonic: MonotonicMs(u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)),
            wall: time.timestamp,
            uncertainty_ms: time.expiry_lag_ms(),
        }
    }

    fn instant(&self, time: MonotonicMs) -> Instant {
        let instant = self.0.checked_add(Duration::from_millis(time.0));
        instant.unwrap_or_else(|| Instant::now() + Duration::from_secs(86_400))
    }
}
