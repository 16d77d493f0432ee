//! The simulator's driver for the coordinator runtime, generic over the state machine.
//!
//! It performs the runtime's work on a driven broker and polls for the results in a fixed order,
//! so a run is deterministic.

use std::{collections::VecDeque, sync::Arc};

use futures::{FutureExt as _, channel::oneshot, future::BoxFuture};
use tokio::sync::mpsc;

use ottla_broker::{
    BrokerHandle,
    driven::{DrivenClock, Job},
};
use ottla_coordinator::Now;
use ottla_coordinator_runtime::{
    Call, DiskJob, Event, Handle, PendingResponse, Request, Runtime, StateMachine, Ticket, Work,
};
use ottla_types::{BrokerId, MonotonicMs};

use crate::disks::Disk;

/// A coordinator runtime that takes a step only when the simulator schedules one.
pub(crate) struct DrivenCoordinator<S: StateMachine> {
    pub(crate) runtime: Runtime<S>,
    /// Outbound requests for the simulated network. Their completions go into `events`.
    pub(crate) outbound: Vec<(Ticket, S::Outbound)>,
    /// Events that wait for a step of the runtime.
    pub(crate) events: VecDeque<Event<S>>,
    /// Checkpoint reads and writes for the simulated disk to schedule.
    pub(crate) jobs: VecDeque<Job>,
    broker: BrokerHandle,
    clock: Arc<DrivenClock>,
    disks: Vec<Disk>,
    requests: Vec<Request<S>>,
    /// The requests of production code that has a [`Handle`].
    inbox: Option<mpsc::Receiver<Request<S>>>,
    image_index: Option<u64>,
    /// Appends, leadership confirmations and disk jobs in flight.
    in_flight: Vec<BoxFuture<'static, Event<S>>>,
    /// The read of the internal topic in flight.
    reading: Option<BoxFuture<'static, Event<S>>>,
}

impl<S: StateMachine> DrivenCoordinator<S> {
    pub(crate) fn new(
        broker: BrokerHandle,
        clock: Arc<DrivenClock>,
        disks: Vec<Disk>,
        config: S::Config,
    ) -> DrivenCoordinator<S> {
        DrivenCoordinator {
            runtime: Runtime::on_broker(&broker, config, now(&clock, &broker)),
            outbound: Vec::new(),
            events: VecDeque::new(),
            jobs: VecDeque::new(),
            broker,
            clock,
            disks,
            requests: Vec::new(),
            inbox: None,
            image_index: None,
            in_flight: Vec::new(),
            reading: None,
        }
    }

    /// Returns a handle, which replaces any earlier one.
    pub(crate) fn handle(&mut self) -> Handle<S> {
        let (handle, inbox) = Handle::new(self.broker.clone(), &self.runtime);
        self.inbox = Some(inbox);
        handle
    }

    /// Queues a call for a later step of the runtime.
    pub(crate) fn call<C: Call<S>>(&mut self, call: C) -> PendingResponse<C::Response, S::Error> {
        let (request, response) = Request::call_as(Some(ottla_ledger::Tenant::named("sim")), call);
        self.requests.push(request);
        response
    }

    /// Returns the coordinator for `key` according to this broker's metadata.
    pub(crate) fn find_coordinator(&self, key: &str) -> Option<BrokerId> {
        self.runtime
            .topic()
            .coordinator_for(&self.broker.image(), key)
    }

    /// Returns whether this broker is the active coordinator for `key`.
    pub(crate) fn coordinates(&self, key: &str) -> bool {
        self.runtime.machine(key).is_some()
    }

    /// Returns when the runtime needs its next step, on the broker's clock.
    pub(crate) fn next_step(&mut self) -> MonotonicMs {
        self.poll();
        if self.events.is_empty() {
            self.runtime.next_wake()
        } else {
            self.clock.now()
        }
    }

    /// Runs one step of the runtime with the oldest pending event.
    pub(crate) fn step(&mut self) {
        self.poll();
        let event = self.events.pop_front().unwrap_or(Event::Time);
        for work in self.runtime.step(now(&self.clock, &self.broker), event) {
            self.start(work);
        }
    }

    /// Fails all outstanding calls and writes the final checkpoints synchronously.
    pub(crate) fn stop(self) {
        for job in self.runtime.shut_down() {
            run_disk_job::<S>(&self.broker, &self.disks, job);
        }
    }

    fn start(&mut self, work: Work<S>) {
        let broker = &self.broker;
        let clock = &self.clock;
        match work {
            Work::Append(ticket, entry, acks, deadline) => {
                self.in_flight
                    .push(ticket.append(broker, entry, acks, clock.instant_at(deadline)));
            }
            Work::Confirm(ticket, epoch, deadline) => {
                self.in_flight
                    .push(ticket.confirm(broker, epoch, clock.instant_at(deadline)));
            }
            Work::Send(ticket, outbound) => self.outbound.push((ticket, outbound)),
            Work::Disk(job) => {
                let broker = broker.clone();
                let disks = self.disks.clone();
                let (done, result) = oneshot::channel();
                let run = move || drop(done.send(run_disk_job(&broker, &disks, job)));
                self.jobs.push_back(Box::new(run));
                let event = result.map(|event| event.unwrap_or(Event::Time));
                self.in_flight.push(event.boxed());
            }
            Work::Read(Some(read)) => {
                let mut request = read.fetch_request();
                request.deadline = clock.instant_at(clock.now().plus_ms(read.wait_ms));
                let broker = broker.clone();
                self.reading = Some(Box::pin(async move {
                    Event::Replayed(read.decode::<S>(broker.fetch(request).await))
                }));
            }
            Work::Read(None) => self.reading = None,
            Work::Metrics(_) => {}
        }
    }

    /// Turns new metadata, finished work and queued requests into events.
    fn poll(&mut self) {
        let image = self.broker.image();
        if self.image_index.replace(image.index) != Some(image.index) {
            self.events.push_back(Event::Image(image));
        }
        let mut is_done = |work: &mut BoxFuture<'static, Event<S>>| {
            let event = work.now_or_never();
            event.map(|event| self.events.push_back(event)).is_some()
        };
        self.in_flight.retain_mut(|work| !is_done(work));
        self.reading.take_if(is_done);
        self.requests
            .extend(std::iter::from_fn(|| self.inbox.as_mut()?.try_recv().ok()));
        if !self.requests.is_empty() {
            self.events.push_back(Event::Requests {
                requests: std::mem::take(&mut self.requests),
                image: self.broker.image(),
            });
        }
    }
}

fn run_disk_job<S: StateMachine>(broker: &BrokerHandle, disks: &[Disk], job: DiskJob) -> Event<S> {
    let dir = broker.partition_dir(job.partition);
    let holds_dir = |disk: &&Disk| dir.as_ref().is_some_and(|dir| dir.starts_with(&disk.path));
    let disk = disks.iter().find(holds_dir).unwrap_or(&disks[0]);
    Event::Disk(job.run::<S>(&disk.files, dir))
}

fn now(clock: &DrivenClock, broker: &BrokerHandle) -> Now {
    let time = broker.time();
    Now {
        monotonic: clock.now(),
        wall: time.timestamp,
        uncertainty_ms: time.expiry_lag_ms(),
    }
}
