//! Serves one client connection with request pipelining.
//!
//! A request is first *admitted*: it is decoded and, for Produce, its batches are queued on their
//! partitions. Only then is the next request read. Only the oldest request's response future is
//! polled, so other APIs run one at a time, as in Kafka, while pipelined Produce requests share a
//! group commit.
//!
//! # Invariants
//! * Responses are sent in request order.
//! * Reading pauses while `requests_max` requests or `bytes_max` bytes are in flight, or
//!   `unsent_bytes_max` response bytes are unsent.
//! * An idle or stalled connection is closed after the timeouts in [`ConnectionSettings`], and one
//!   that its client has closed is noticed whatever it waits for (guarantee `bounded-resources`).

mod frame_clock;
mod memory;
mod receive_buffer;
mod reclaim;
mod sending;
mod service;
mod slot;
mod timeouts;
mod timing;
mod transport;
mod turns;

use std::{
    collections::VecDeque,
    future::Future,
    io,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};

use bytes::{BufMut as _, BytesMut};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use ottla_budget::Budget;
use ottla_security::Stream;
use ottla_wire::{Api, Frame, FrameError, next_frame};

use crate::{metrics::GatewayMetrics, outbox::Outbox};

use frame_clock::FrameClock;
use memory::{ConnectionMemory, PendingLease};
use receive_buffer::ReceiveBuffer;
use reclaim::Progress;
use slot::ResponseSlot;
use timeouts::next_tick;
use timing::{RequestTimer, ResponseTimers};

pub(crate) use memory::{FREE_BYTES, LARGE_DECODED_BYTES, MemoryBudget, MemoryPermit};
pub(crate) use service::{Admission, Call, PendingResponse, Response, Service};

const READ_BYTES_MIN: usize = 16 * 1024;
/// Maximum size of the read buffer allocated before a request's length is known.
const READ_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug)]
pub(crate) struct ConnectionSettings {
    pub(crate) frame_bytes_max: usize,
    pub(crate) requests_max: usize,
    pub(crate) bytes_max: usize,
    pub(crate) unsent_bytes_max: usize,
    pub(crate) idle_limit: Option<Duration>,
    pub(crate) stall_limit: Duration,
    /// A request that waits for longer than this, and than `idle_limit`, loses its connection.
    pub(crate) wait_limit: Duration,
    pub(crate) drain_limit: Duration,
    pub(crate) time_slice: Duration,
    /// The time slices on the network threads, for which busy connections queue.
    pub(crate) turns: Budget,
    /// Limits the disk reads for responses whose records have been evicted from the page cache.
    pub(crate) rereads: Budget,
    /// Limits the receive buffers that the kernel sizes. `None` if the operator has set their size.
    pub(crate) receive_buffers: Option<Budget>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Closed {
    #[error("closed by the client")]
    ByPeer,
    #[error("the login timed out")]
    LoginTimeout,
    #[error("idle")]
    Idle,
    #[error("stalled in the middle of a request or response")]
    Stalled,
    #[error("held memory without progress while other requests waited for it")]
    Reclaimed,
    #[error("gave way to another connection at a connection limit")]
    Evicted,
    #[error("the broker is stopping")]
    Stopping,
    #[error("unsupported or malformed request")]
    Rejected,
    #[error("closed by the request handler")]
    ByHandler,
    #[error("frame: {0}")]
    Frame(#[from] FrameError),
    #[error("socket: {0}")]
    Socket(#[from] io::Error),
}

struct InFlight<F> {
    response: PendingResponse<F>,
    bytes: usize,
    timer: RequestTimer,
    /// The request's share of the broker-wide request memory budget.
    permit: MemoryPermit,
    slot: ResponseSlot,
}

/// The connection's progress in receiving its next request.
enum Intake<F> {
    Reading,
    /// Reading is paused until the request memory budget has capacity for the current frame
    /// (guarantee `bounded-resources`).
    AwaitingMemory(Option<BytesMut>, Instant, PendingLease),
    /// A complete request is being admitted by the service.
    Admitting {
        admission: Admission<F>,
        bytes: usize,
        timer: RequestTimer,
        permit: MemoryPermit,
    },
    /// Reading is paused because the client exceeded a quota.
    Muted(Pin<Box<Sleep>>),
    /// No more requests are read, because the client disconnected or the broker is stopping.
    Ended(Closed),
}

pub(crate) struct Connection<S: Service> {
    stream: Stream,
    service: S,
    settings: ConnectionSettings,
    metrics: Arc<GatewayMetrics>,
    memory: ConnectionMemory,
    progress: Progress,
    slice_end: Instant,
    frame_clock: FrameClock,
    shutdown: Pin<Box<WaitForCancellationFutureOwned>>,
    receive_buffer: ReceiveBuffer,
    inbox: BytesMut,
    /// When the frames in the inbox were read, or when a quota last stopped muting the connection.
    received: Instant,
    last_frame_bytes: usize,
    intake: Intake<S::File>,
    in_flight: VecDeque<InFlight<S::File>>,
    in_flight_bytes: usize,
    outbox: Outbox<S::File>,
    response_timers: ResponseTimers,
    last_progress: Instant,
    timer: Pin<Box<Sleep>>,
}

impl<S: Service> Connection<S> {
    pub(crate) fn new(
        stream: Stream,
        service: S,
        settings: ConnectionSettings,
        metrics: Arc<GatewayMetrics>,
        budget: Arc<MemoryBudget>,
        shutdown: CancellationToken,
    ) -> Connection<S> {
        let now = Instant::now();
        let timer = Box::pin(tokio::time::sleep_until(next_tick(
            now, &settings, &service,
        )));
        Connection {
            stream,
            service,
            settings,
            metrics,
            memory: ConnectionMemory::new(budget),
            progress: Progress::default(),
            slice_end: now,
            frame_clock: FrameClock::default(),
            shutdown: Box::pin(shutdown.cancelled_owned()),
            receive_buffer: ReceiveBuffer::default(),
            inbox: BytesMut::new(),
            received: now,
            last_frame_bytes: 0,
            intake: Intake::Reading,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            outbox: Outbox::new(),
            response_timers: ResponseTimers::default(),
            last_progress: now,
            timer,
        }
    }

    /// Reads requests, collects responses, then writes, so that ready responses share one socket
    /// write.
    fn poll_progress(&mut self, cx: &mut Context<'_>) -> Result<bool, Closed> {
        let taken = self.poll_intake(cx)?;
        let completed = self.poll_responses(cx)?;
        let written = self.poll_write(cx);
        self.memory
            .set_unsent(self.service.tenant(), self.outbox.memory_bytes());
        Ok(taken || completed || written)
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) {
        if !matches!(self.intake, Intake::Ended(_)) && self.shutdown.as_mut().poll(cx).is_ready() {
            self.end_intake(Closed::Stopping);
        }
    }

    /// Stops reading requests and gives the in-flight ones until the drain timeout to finish.
    fn end_intake(&mut self, closed: Closed) {
        self.intake = Intake::Ended(closed);
        if self.is_disconnected() {
            // Drop the fetches of a client that has left. A fetch has no side effects, and may be
            // waiting for a disk read.
            self.in_flight
                .retain(|request| request.timer.api != Some(Api::Fetch));
        }
        self.service.on_closing();
        self.inbox = BytesMut::new();
        self.memory.release_frame();
        self.timer
            .as_mut()
            .reset(Instant::now() + self.settings.drain_limit);
    }

    fn has_capacity(&self) -> bool {
        self.in_flight.len() < self.settings.requests_max
            && self.in_flight_bytes < self.settings.bytes_max
            && self.outbox.bytes() < self.settings.unsent_bytes_max
    }

    /// Reads and admits requests until the socket is drained or an in-flight limit is reached.
    fn poll_intake(&mut self, cx: &mut Context<'_>) -> Result<bool, Closed> {
        let mut progress = false;
        loop {
            let has_capacity = self.has_capacity();
            let taken = match &mut self.intake {
                Intake::Ended(_) => false,
                Intake::Muted(timer) => {
                    let is_over = timer.as_mut().poll(cx).is_ready();
                    if is_over {
                        self.intake = Intake::Reading;
                        self.received = Instant::now();
                    }
                    is_over
                }
                Intake::AwaitingMemory(frame, since, lease) => match lease.as_mut().poll(cx) {
                    Poll::Ready(lease) => {
                        let frame = frame.take();
                        self.frame_clock.extend(since.elapsed());
                        self.intake = Intake::Reading;
                        self.memory.on_granted(lease, frame.is_some());
                        if let Some(frame) = frame {
                            self.call(frame)?;
                        }
                        true
                    }
                    Poll::Pending => false,
                },
                Intake::Admitting {
                    admission,
                    bytes,
                    timer,
                    permit,
                } => match admission.as_mut().poll(cx) {
                    Poll::Ready(response) => {
                        let response = response.ok_or(Closed::ByHandler)?;
                        let bytes = *bytes;
                        let timer = *timer;
                        let permit = permit.clone();
                        self.service.on_admitted();
                        self.intake = Intake::Reading;
                        self.admitted(response, bytes, timer, permit);
                        true
                    }
                    Poll::Pending => false,
                },
                Intake::Reading if has_capacity => self.poll_frame(cx)?,
                Intake::Reading => false,
            };
            progress |= taken;
            if !taken || self.is_slice_over() {
                return Ok(progress);
            }
        }
    }

    /// Dispatches the next buffered frame, or reads from the socket if the frame is incomplete.
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Result<bool, Closed> {
        // Mute only between frames, because a partial frame holds request memory.
        if !self.frame_clock.is_running()
            && let Some(until) = self.service.take_mute()
        {
            self.intake = Intake::Muted(Box::pin(tokio::time::sleep_until(until)));
            return Ok(true);
        }
        let limit = self.service.login_bytes_max().unwrap_or(usize::MAX);
        match next_frame(&mut self.inbox, limit.min(self.settings.frame_bytes_max))? {
            Frame::Whole(frame) => {
                self.last_frame_bytes = frame.len();
                self.frame_clock.stop();
                let bytes = self.service.decoded_bytes_max(&frame);
                match self
                    .memory
                    .complete(self.service.tenant(), frame.len(), bytes)
                {
                    Ok(()) => self.call(frame)?,
                    Err(lease) => self.await_memory(Some(frame), lease),
                }
                Ok(true)
            }
            Frame::Partial { reserve_bytes, .. } if self.inbox.is_empty() => {
                self.poll_read(cx, reserve_bytes)
            }
            Frame::Partial {
                reserve_bytes,
                missing_bytes: missing,
            } => {
                let now = Instant::now();
                self.frame_clock.start(now);
                let pace = self.frame_clock.pace(now);
                let tenant = self.service.tenant();
                let inbox = &mut self.inbox;
                match self
                    .memory
                    .grow(tenant, inbox, pace, reserve_bytes, missing)
                {
                    Ok(bytes) => self.poll_read(cx, bytes),
                    Err(lease) => {
                        self.await_memory(None, lease);
                        Ok(true)
                    }
                }
            }
        }
    }

    fn await_memory(&mut self, frame: Option<BytesMut>, lease: PendingLease) {
        self.intake = Intake::AwaitingMemory(frame, Instant::now(), lease);
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, reserve_bytes: usize) -> Result<bool, Closed> {
        loop {
            match transport::poll_read_ready(&mut self.stream, cx) {
                Poll::Pending => {
                    if self.inbox.is_empty() {
                        // Free the read buffer while the connection is idle.
                        self.inbox = BytesMut::new();
                        self.memory.release_frame();
                    }
                    return Ok(false);
                }
                Poll::Ready(Err(error)) => return self.on_disconnect(Closed::Socket(error)),
                Poll::Ready(Ok(())) => {}
            }
            let reserve_bytes = if self.inbox.is_empty() {
                // Size the read buffer by the client's previous request.
                let desired = (self.last_frame_bytes + 4).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
                self.memory.first_read(self.service.tenant(), desired)
            } else {
                reserve_bytes
            };
            self.inbox.reserve(reserve_bytes);
            let mut buffer = (&mut self.inbox).limit(reserve_bytes);
            match transport::try_read(&mut self.stream, cx, &mut buffer) {
                Ok(0) => return self.on_disconnect(Closed::ByPeer),
                Ok(read) => {
                    self.progress.bytes_read += read;
                    if let (Some(budget), Some(tenant)) =
                        (&self.settings.receive_buffers, self.service.tenant())
                    {
                        self.receive_buffer
                            .on_read(read, self.stream.tcp(), budget, tenant);
                    }
                    let read = u64::try_from(read).unwrap_or_default();
                    self.metrics.bytes_read.fetch_add(read, Relaxed);
                    self.received = Instant::now();
                    return Ok(true);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return self.on_disconnect(Closed::Socket(error)),
            }
        }
    }

    /// Handles a client disconnect. Requests already received still run, so that a final
    /// OffsetCommit or LeaveGroup takes effect, but their responses are discarded.
    fn on_disconnect(&mut self, closed: Closed) -> Result<bool, Closed> {
        self.outbox.clear();
        self.end_intake(closed);
        Ok(true)
    }

    fn call(&mut self, frame: BytesMut) -> Result<(), Closed> {
        let permit = self.memory.take_permit();
        let bytes = frame.len();
        let timer = RequestTimer::new(self.received, Instant::now());
        match self.service.call(frame, &permit) {
            Call::Admitted(response) => self.admitted(response, bytes, timer, permit),
            Call::Admitting(admission) => {
                self.intake = Intake::Admitting {
                    admission,
                    bytes,
                    timer,
                    permit,
                };
            }
            Call::Rejected => return Err(Closed::Rejected),
        }
        Ok(())
    }

    fn admitted(
        &mut self,
        response: PendingResponse<S::File>,
        bytes: usize,
        mut timer: RequestTimer,
        permit: MemoryPermit,
    ) {
        timer.on_admitted(self.service.last_api(), Instant::now());
        self.in_flight_bytes += bytes;
        self.in_flight.push_back(InFlight {
            response,
            bytes,
            timer,
            permit,
            slot: ResponseSlot::new(self.service.last_slot_budget()),
        });
    }
}

#[cfg(test)]
mod tests;
