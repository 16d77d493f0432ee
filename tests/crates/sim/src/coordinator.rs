//! The simulator's driver for the coordinator runtime, generic over the state machine.
//!
//! It performs the runtime's work on a driven broker and polls for the results in a fixed order,
//! so a run is deterministic.

use std::{collections::VecDeque, sync::mpsc};

use ottla_broker::{
    ProduceError, ROUND_WAIT,
    driven::{DrivenHandle, PendingConfirmation, PendingProduce},
};
use ottla_coordinator::Now;
use ottla_coordinator_runtime::{
    Call, DiskJob, Event, PendingResponse, Request, Runtime, StateMachine, TailRead, Ticket, Work,
};
use ottla_metadata::Command;
use ottla_types::{BrokerId, LeaderEpoch, MonotonicMs};

/// A leadership confirmation in progress.
struct Confirmation {
    ticket: Ticket,
    epoch: LeaderEpoch,
    deadline: MonotonicMs,
    stage: Stage,
}

enum Stage {
    /// Waiting for the in-sync replicas, until the given time.
    Replicas(PendingConfirmation, MonotonicMs),
    /// Waiting for the controller to commit a barrier command.
    Barrier { sent: bool },
    /// Waiting for the metadata image to reach the barrier's index.
    Image(u64),
}

/// The state of the runtime's read of the internal topic.
enum Tail {
    Idle,
    /// Waiting for new records, until the given time.
    Polling(TailRead, MonotonicMs),
    /// Queued on the broker's I/O pool under the given read number.
    Reading(u64),
}

/// The result of an I/O pool job, with its read number if it was a log read.
type IoResult<S> = (Option<u64>, Event<S>);

/// A coordinator runtime that takes a step only when the simulator schedules one.
pub(crate) struct DrivenCoordinator<S: StateMachine> {
    pub(crate) runtime: Runtime<S>,
    /// Outbound requests for the simulated network. Their completions go into `events`.
    pub(crate) outbound: Vec<(Ticket, S::Outbound)>,
    /// Events that wait for a step of the runtime.
    pub(crate) events: VecDeque<Event<S>>,
    broker: DrivenHandle,
    requests: Vec<Request<S>>,
    image_index: Option<u64>,
    appends: Vec<(Ticket, PendingProduce, MonotonicMs)>,
    confirmations: Vec<Confirmation>,
    tail: Tail,
    read_count: u64,
    io_sender: mpsc::Sender<IoResult<S>>,
    io_results: mpsc::Receiver<IoResult<S>>,
}

impl<S: StateMachine> DrivenCoordinator<S> {
    pub(crate) fn new(broker: DrivenHandle, config: S::Config) -> DrivenCoordinator<S> {
        let replicas = broker.clone();
        let replica_status = move |id| replicas.replica_status(id);
        let (io_sender, io_results) = mpsc::channel();
        DrivenCoordinator {
            runtime: Runtime::new(broker.broker_id(), replica_status, config, now(&broker)),
            outbound: Vec::new(),
            events: VecDeque::new(),
            broker,
            requests: Vec::new(),
            image_index: None,
            appends: Vec::new(),
            confirmations: Vec::new(),
            tail: Tail::Idle,
            read_count: 0,
            io_sender,
            io_results,
        }
    }

    /// Queues a call for a later step of the runtime.
    pub(crate) fn call<C: Call<S>>(&mut self, call: C) -> PendingResponse<C::Response, S::Error> {
        let (request, response) = Request::call(call);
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
    pub(crate) fn next_turn(&mut self) -> MonotonicMs {
        self.poll();
        if !self.events.is_empty() {
            return now(&self.broker).monotonic;
        }
        let appends = self.appends.iter().map(|(_, _, deadline)| *deadline);
        let confirmations = self
            .confirmations
            .iter()
            .map(|pending| match pending.stage {
                Stage::Replicas(_, until) => until.min(pending.deadline),
                Stage::Barrier { .. } | Stage::Image(_) => pending.deadline,
            });
        let tail = match self.tail {
            Tail::Polling(_, until) => Some(until),
            Tail::Idle | Tail::Reading(_) => None,
        };
        appends
            .chain(confirmations)
            .chain(tail)
            .fold(self.runtime.next_wake(), MonotonicMs::min)
    }

    /// Runs one step of the runtime with the oldest pending event.
    pub(crate) fn turn(&mut self) {
        self.poll();
        let event = self.events.pop_front().unwrap_or(Event::Time);
        for work in self.runtime.step(now(&self.broker), event) {
            self.start(work);
        }
    }

    /// Returns a barrier command for the controller if a leadership confirmation needs one.
    pub(crate) fn take_barrier(&mut self) -> Option<Command> {
        let mut needed = false;
        for pending in &mut self.confirmations {
            if let Stage::Barrier { sent } = &mut pending.stage {
                needed |= !std::mem::replace(sent, true);
            }
        }
        needed.then_some(Command::Barrier)
    }

    /// Handles the metadata index at which the barrier was committed; `None` requests a retry.
    pub(crate) fn on_barrier(&mut self, index: Option<u64>) {
        for pending in &mut self.confirmations {
            if let Stage::Barrier { sent: true } = pending.stage {
                pending.stage = index.map_or(Stage::Barrier { sent: false }, Stage::Image);
            }
        }
    }

    /// Fails all outstanding calls and writes the final checkpoints synchronously.
    pub(crate) fn stop(self) {
        for job in self.runtime.shut_down() {
            run_disk_job::<S>(&self.broker, job);
        }
    }

    fn start(&mut self, work: Work<S>) {
        let now = now(&self.broker).monotonic;
        match work {
            Work::Append(ticket, entry, acks, deadline) => {
                let pending = self.broker.produce(vec![entry], acks);
                self.appends.push((ticket, pending, deadline));
            }
            Work::Confirm(ticket, epoch, deadline) => {
                let pending = self.broker.confirm(ticket.partition, epoch);
                let stage = Stage::Replicas(pending, now.plus_ms(ROUND_WAIT.as_secs() * 1_000));
                self.confirmations.push(Confirmation {
                    ticket,
                    epoch,
                    deadline,
                    stage,
                });
            }
            Work::Send(ticket, outbound) => self.outbound.push((ticket, outbound)),
            Work::Disk(job) => self.submit_io(None, move |broker| run_disk_job(broker, job)),
            Work::Tail(Some(read)) => {
                let until = now.plus_ms(read.wait_ms);
                self.tail = Tail::Polling(read, until);
            }
            Work::Tail(None) => self.tail = Tail::Idle,
            Work::Metrics(_) => {}
        }
    }

    fn submit_io(
        &self,
        read: Option<u64>,
        job: impl FnOnce(&DrivenHandle) -> Event<S> + Send + 'static,
    ) {
        let (broker, results) = (self.broker.clone(), self.io_sender.clone());
        self.broker
            .submit_io(move || drop(results.send((read, job(&broker)))));
    }

    /// Turns new metadata, finished work and queued requests into events.
    fn poll(&mut self) {
        let (now, image) = (now(&self.broker).monotonic, self.broker.image());
        if self.image_index.replace(image.index) != Some(image.index) {
            self.events.push_back(Event::Image(image));
        }
        self.appends.retain(|(ticket, pending, deadline)| {
            let timed_out = (now >= *deadline).then_some(Err(ProduceError::TimedOut));
            let result = pending.take().and_then(|mut results| results.pop());
            let Some(result) = result.or(timed_out) else {
                return true;
            };
            self.events.push_back(Event::Appended(*ticket, result));
            false
        });
        self.confirmations.retain_mut(|pending| {
            let Some(leads) = pending.poll(&self.broker, now) else {
                return true;
            };
            self.events
                .push_back(Event::Confirmed(pending.ticket, leads));
            false
        });
        for (read, event) in self.io_results.try_iter() {
            match (read, &self.tail) {
                (Some(read), Tail::Reading(current)) if read == *current => self.tail = Tail::Idle,
                (Some(_), _) => continue, // The runtime cancelled this read.
                (None, _) => {}
            }
            self.events.push_back(event);
        }
        if let Tail::Polling(read, until) = &self.tail
            && (now >= *until || self.broker.is_fetch_ready(&read.fetch_request()))
        {
            let read = read.clone();
            self.read_count += 1;
            self.tail = Tail::Reading(self.read_count);
            self.submit_io(Some(self.read_count), move |broker| {
                Event::Tailed(read.decode::<S>(broker.fetch(&read.fetch_request())))
            });
        }
        if !self.requests.is_empty() {
            self.events
                .push_back(Event::Requests(std::mem::take(&mut self.requests)));
        }
    }
}

impl Confirmation {
    /// Advances the confirmation. Returns whether the broker leads, once that is decided.
    fn poll(&mut self, broker: &DrivenHandle, now: MonotonicMs) -> Option<bool> {
        let image = broker.image();
        match &mut self.stage {
            Stage::Replicas(pending, until) => match pending.take() {
                Some(Some(leads)) => return Some(leads),
                None if now < *until => {}
                Some(None) | None => self.stage = Stage::Barrier { sent: false },
            },
            Stage::Image(index) if image.index >= *index => {
                return Some(
                    image
                        .partition(self.ticket.partition)
                        .is_some_and(|record| {
                            record.leader == Some(broker.broker_id())
                                && record.leader_epoch == self.epoch
                        }),
                );
            }
            Stage::Barrier { .. } | Stage::Image(_) => {}
        }
        (now >= self.deadline).then_some(false)
    }
}

fn run_disk_job<S: StateMachine>(broker: &DrivenHandle, job: DiskJob) -> Event<S> {
    let dir = broker.partition_dir(job.partition);
    Event::Disk(job.run::<S>(broker.files(), dir))
}

fn now(broker: &DrivenHandle) -> Now {
    let (monotonic, wall) = broker.now();
    Now { monotonic, wall }
}
