//! The follower's side of replica streams: a live stream and a catch-up stream to each leader.
//!
//! The streams stay connected while any local replica follows that leader, and reconnect within 20
//! to 100 ms. Shards enqueue subscriptions and acknowledgements without blocking.
//!
//! # Invariants
//! * Each received frame returns its flow-control credit exactly once, on its own stream, when its
//!   [`crate::send_queue::CreditGuard`] is released or dropped.
//! * A stream belongs to one broker epoch. Re-registering opens a new stream.

mod decode;
pub(crate) mod driven;
pub(crate) mod ping;

use std::{
    collections::HashMap,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use ottla_rpc::{
    block::Progress,
    replication::{FollowerMessage, Hello, LeaderMessage, Subscribe},
    stream::{HTTP2_FRAME_BYTES_MAX, Messages, replicate},
};
use ottla_tasks::{RepeatedFailure, Task, TaskGroup, next_tick};
use ottla_types::{Backoff, BrokerId, with_causes};

use crate::{
    mailbox::{FrameInput, Input, Router},
    send_queue::{CATCH_UP_STREAM, LIVE_STREAM, Outbound, SendQueue},
};

const BACK_OFF_MIN: Duration = Duration::from_millis(20);
const BACK_OFF_MAX: Duration = Duration::from_millis(100);
/// The minimum timeout for connecting to a leader, and for its response to the hello message.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
/// How often a replica stream checks that it is still needed and matches both registrations,
/// besides after each change of the metadata.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a leader is suspected dead after its stream breaks. The controller fences a dead broker
/// within this time.
const SUSPECT_FOR: Duration = Duration::from_secs(3);
/// A follower accepts the largest message that gRPC can frame, because it must replicate any batch
/// that its leader has accepted. Memory is allocated only as the bytes arrive.
const MESSAGE_BYTES_MAX: usize = u32::MAX as usize;
/// The HTTP/2 window size. Replica streams have their own flow control, so this is large enough
/// never to limit them.
pub(crate) const HTTP2_WINDOW_BYTES: u32 = 64 << 20;

type StreamError = Box<dyn std::error::Error + Send + Sync>;

/// The connection state for one leader.
struct LeaderConnection {
    leader: BrokerId,
    /// Number of local replicas that follow this leader.
    wanted: AtomicUsize,
    wake: Notify,
    up: AtomicBool,
    /// When the live stream was closed by the leader or the network. Cleared on reconnect.
    broke: Mutex<Option<Instant>>,
    /// The send queue of the live stream, while it is connected.
    live: Mutex<Option<Arc<SendQueue>>>,
    errors: Mutex<StreamErrors>,
}

/// The failures of the streams to one leader.
#[derive(Default)]
struct StreamErrors {
    /// The instant from which the millisecond times in `repeated` are counted.
    first: Option<Instant>,
    repeated: RepeatedFailure,
    /// The error that was last logged as a warning, while the streams keep failing.
    persistent: Option<String>,
}

impl StreamErrors {
    fn now_ms(&mut self) -> u64 {
        let elapsed = self.first.get_or_insert_with(Instant::now).elapsed();
        u64::try_from(elapsed.as_millis()).unwrap_or(0)
    }

    fn record(&mut self, leader: BrokerId, kind: u32, error: &dyn std::error::Error) {
        self.forget_if_over();
        let now_ms = self.now_ms();
        if self.repeated.on_failure(now_ms) {
            let error = with_causes(error);
            warn!(%leader, stream = kind, error, "replica stream keeps failing");
            self.persistent = Some(error);
        } else {
            debug!(%leader, stream = kind, %error, "replica stream failed");
        }
    }

    fn forget_if_over(&mut self) {
        let now_ms = self.now_ms();
        if !self.repeated.is_ongoing(now_ms) {
            self.persistent = None;
        }
    }
}

/// The replica streams from this broker to all leaders that it follows.
pub(crate) struct Fetchers {
    broker_id: BrokerId,
    controller_client: ottla_controller_client::ControllerClient,
    router: Arc<Router>,
    /// The runtime for the stream tasks, or `None` if the simulator drives the streams.
    runtime: Option<tokio::runtime::Handle>,
    tasks: TaskGroup,
    shutdown: CancellationToken,
    connections: Mutex<HashMap<BrokerId, Arc<LeaderConnection>>>,
    /// The pings that the simulator has yet to deliver. Always empty in production.
    driven_pings: Mutex<Vec<ping::Ping>>,
    /// A self-reference for spawning stream tasks.
    this: Weak<Fetchers>,
}

impl Fetchers {
    pub(crate) fn new(
        broker_id: BrokerId,
        controller_client: ottla_controller_client::ControllerClient,
        router: Arc<Router>,
        runtime: Option<tokio::runtime::Handle>,
        tasks: TaskGroup,
    ) -> Arc<Fetchers> {
        Arc::new_cyclic(|this| Fetchers {
            broker_id,
            controller_client,
            router,
            runtime,
            shutdown: tasks.token().clone(),
            tasks,
            connections: Mutex::new(HashMap::new()),
            driven_pings: Mutex::default(),
            this: Weak::clone(this),
        })
    }

    /// Counts one more replica as following `leader`. The first one causes the streams to connect.
    pub(crate) fn acquire(&self, leader: BrokerId) {
        let connection = self.connection(leader);
        connection.wanted.fetch_add(1, Ordering::SeqCst);
        connection.wake.notify_waiters();
    }

    /// Counts one replica fewer as following `leader`. The streams close when none is left.
    pub(crate) fn release(&self, leader: BrokerId) {
        self.connection(leader)
            .wanted
            .fetch_sub(1, Ordering::SeqCst);
    }

    pub(crate) fn take_pings(&self) -> Vec<ping::Ping> {
        std::mem::take(&mut self.driven_pings.lock())
    }

    pub(crate) fn is_up(&self, leader: BrokerId) -> bool {
        self.connection(leader).up.load(Ordering::SeqCst)
    }

    /// Returns whether the stream to `leader` broke recently and has not reconnected, which
    /// suggests that the leader is dead.
    pub(crate) fn is_suspect(&self, leader: BrokerId) -> bool {
        let connections = self.connections.lock();
        connections.get(&leader).is_some_and(|connection| {
            connection.wanted.load(Ordering::SeqCst) > 0
                && connection
                    .broke
                    .lock()
                    .is_some_and(|at| at.elapsed() < SUSPECT_FOR)
        })
    }

    /// Returns the error with which the streams to `leader` have been failing for several seconds.
    pub(crate) fn persistent_error(&self, leader: BrokerId) -> Option<String> {
        let connections = self.connections.lock();
        let mut errors = connections.get(&leader)?.errors.lock();
        errors.forget_if_over();
        errors.persistent.clone()
    }

    pub(crate) fn follows(&self, leader: BrokerId) -> bool {
        let connections = self.connections.lock();
        let connection = connections.get(&leader);
        connection.is_some_and(|connection| connection.wanted.load(Ordering::SeqCst) > 0)
    }

    /// Queues a subscription. It is dropped if the stream is down, and the partition resubscribes
    /// on reconnect.
    pub(crate) fn subscribe(&self, leader: BrokerId, subscribe: Subscribe) {
        self.send(leader, |outbound| outbound.subscribes.push(subscribe));
    }

    /// Queues acknowledgements. Each replaces any unsent one for the same partition.
    pub(crate) fn acknowledge(&self, leader: BrokerId, acks: &[Progress]) {
        let by_id = acks.iter().map(|ack| (ack.subscription.id, *ack));
        self.send(leader, |outbound| outbound.acks.extend(by_id));
    }

    fn send(&self, leader: BrokerId, change: impl FnOnce(&mut Outbound)) {
        let out = self.connection(leader).live.lock().clone();
        if let Some(out) = out {
            out.with(change);
        }
    }

    fn connection(&self, leader: BrokerId) -> Arc<LeaderConnection> {
        let mut connections = self.connections.lock();
        if let Some(connection) = connections.get(&leader) {
            return Arc::clone(connection);
        }
        let connection = Arc::new(LeaderConnection {
            leader,
            wanted: AtomicUsize::new(0),
            wake: Notify::new(),
            up: AtomicBool::new(false),
            broke: Mutex::new(None),
            live: Mutex::new(None),
            errors: Mutex::default(),
        });
        connections.insert(leader, Arc::clone(&connection));
        drop(connections);
        if let (Some(this), Some(runtime)) = (self.this.upgrade(), &self.runtime) {
            for kind in [LIVE_STREAM, CATCH_UP_STREAM] {
                let this = Arc::clone(&this);
                let connection = Arc::clone(&connection);
                let fetching = async move { this.run(connection, kind).await };
                let task = Task::vital("replica_fetcher", fetching).stops_itself();
                self.tasks.spawn_on(task, runtime);
            }
        }
        connection
    }

    /// Keeps one stream to a leader connected while any replica needs it, reconnecting with
    /// back-off.
    async fn run(&self, connection: Arc<LeaderConnection>, kind: u32) {
        let mut backoff = Backoff::new(BACK_OFF_MIN, BACK_OFF_MAX);
        while !self.shutdown.is_cancelled() {
            // Create the future before checking `wanted`, so that no notification in between is
            // missed.
            let acquired = connection.wake.notified();
            if connection.wanted.load(Ordering::SeqCst) == 0 {
                self.shutdown.run_until_cancelled(acquired).await;
                continue;
            }
            let connected = match self.target(connection.leader) {
                Some(target) => self.connect_and_serve(&connection, kind, &target).await,
                None => false,
            };
            if connected {
                backoff.reset();
            } else {
                backoff.grow();
            }
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(backoff.delay()) => {}
            }
        }
    }

    /// Returns the leader's address and both brokers' identities, or `None` while either is
    /// unregistered.
    fn target(&self, leader: BrokerId) -> Option<Target> {
        let image = self.controller_client.metadata().load();
        let broker = image.brokers.get(&leader)?;
        let epoch = self.controller_client.broker_epoch()?.get();
        Some(Target {
            address: broker.replication_address.clone(),
            leader_incarnation: broker.incarnation,
            cluster_id: image.cluster_id.clone().unwrap_or_default(),
            broker_epoch: epoch,
        })
    }

    /// Runs one connection until it ends. Returns whether it was established.
    async fn connect_and_serve(
        &self,
        connection: &Arc<LeaderConnection>,
        kind: u32,
        target: &Target,
    ) -> bool {
        let serve = self.serve(connection, kind, target);
        tokio::select! {
            () = self.shutdown.cancelled() => false,
            served = serve => match served {
                Ok(()) => true,
                Err(error) => {
                    connection.errors.lock().record(connection.leader, kind, &*error);
                    false
                }
            },
        }
    }

    /// Connects to a broker and opens a stream. `outbound` must begin with a hello.
    async fn open(
        &self,
        leader: BrokerId,
        target: &Target,
        outbound: BoxStream<'static, FollowerMessage>,
    ) -> Result<Messages<LeaderMessage>, StreamError> {
        let connector = {
            let image = self.controller_client.metadata().load();
            let leader = image
                .brokers
                .get(&leader)
                .ok_or("the leader is not registered")?;
            self.controller_client.connectors().for_broker(leader)
        };
        let channel = connector
            .connect(&target.address, |endpoint| {
                endpoint
                    .connect_timeout(CONNECT_TIMEOUT)
                    .http2_keep_alive_interval(Duration::from_secs(2))
                    .keep_alive_timeout(Duration::from_secs(2))
                    .initial_stream_window_size(HTTP2_WINDOW_BYTES)
                    .initial_connection_window_size(HTTP2_WINDOW_BYTES)
                    .max_frame_size(HTTP2_FRAME_BYTES_MAX)
            })
            .await?;
        let replicate = replicate(channel, outbound, MESSAGE_BYTES_MAX);
        Ok(connector
            .response(&target.address, CONNECT_TIMEOUT, replicate)
            .await??)
    }

    async fn serve(
        &self,
        connection: &Arc<LeaderConnection>,
        kind: u32,
        target: &Target,
    ) -> Result<(), StreamError> {
        let out = Arc::new(SendQueue::new(kind));
        let hello = self.hello(connection.leader, kind, target);
        out.with(|outbound| outbound.hello = Some(hello));
        let outbound = futures::stream::unfold(Arc::clone(&out), |out| async move {
            Some((out.next().await?, out))
        });
        let mut inbound = self
            .open(connection.leader, target, Box::pin(outbound))
            .await?;
        info!(leader = %connection.leader, stream = kind, address = %target.address, "replica stream up");
        let session = self.begin(connection, kind, &out);
        let mut outdated = pin!(self.until_outdated(connection, &out, target));
        loop {
            let message = tokio::select! {
                message = inbound.message() => message,
                () = &mut outdated => return Ok(()),
            };
            match message {
                Ok(Some(message)) => self.receive(connection.leader, &out, message)?,
                Ok(None) => break,
                Err(error) => {
                    connection
                        .errors
                        .lock()
                        .record(connection.leader, kind, &error);
                    break;
                }
            }
        }
        session.broke();
        Ok(())
    }

    /// Waits until no replica needs the stream to `target`, or either broker has registered again.
    async fn until_outdated(
        &self,
        connection: &LeaderConnection,
        out: &SendQueue,
        target: &Target,
    ) {
        let mut changes = self.controller_client.metadata().changes();
        while connection.wanted.load(Ordering::SeqCst) > 0
            && self.target(connection.leader).as_ref() == Some(target)
        {
            let _ = timeout_at(next_tick(CHECK_INTERVAL), changes.changed()).await;
            out.flush_credit();
        }
    }

    fn hello(&self, leader: BrokerId, kind: u32, target: &Target) -> Hello {
        Hello {
            cluster_id: target.cluster_id.clone(),
            follower_id: self.broker_id.get(),
            follower_broker_epoch: target.broker_epoch,
            leader_id: leader.get(),
            lane: kind,
            blocks: true,
        }
    }

    fn begin(
        &self,
        connection: &Arc<LeaderConnection>,
        kind: u32,
        out: &Arc<SendQueue>,
    ) -> ConnectedStream {
        if kind == LIVE_STREAM {
            *connection.live.lock() = Some(Arc::clone(out));
            *connection.broke.lock() = None;
            connection.up.store(true, Ordering::SeqCst);
            let leader = connection.leader;
            self.router.post_all(|| Input::StreamUp { leader });
        }
        ConnectedStream {
            router: Arc::clone(&self.router),
            connection: Arc::clone(connection),
            kind,
            out: Arc::clone(out),
        }
    }

    fn receive(
        &self,
        leader: BrokerId,
        out: &Arc<SendQueue>,
        message: LeaderMessage,
    ) -> Result<(), StreamError> {
        let entries = message
            .entries()
            .ok_or("the leader sent a malformed block")?;
        let mut by_group = self
            .router
            .lists_by_group(message.frames.len() + entries.len());
        let mut route = |input: FrameInput| by_group[self.router.group_of(input.id)].push(input);
        for frame in message.frames {
            if let Some(input) = decode::frame(leader, out, frame) {
                route(input);
            }
        }
        let mut records = message.block_records.into_iter();
        for entry in &entries {
            let own = records.by_ref().take(entry.record_buffers).collect();
            route(decode::entry(leader, out, entry, own));
        }
        for (group, frames) in by_group.into_iter().enumerate() {
            if !frames.is_empty() {
                self.router.groups()[group].post(Input::Frames(frames));
            }
        }
        Ok(())
    }
}

/// The leader's address and both brokers' registrations. A stream is reopened if any of it changes.
#[derive(PartialEq, Eq)]
struct Target {
    address: String,
    leader_incarnation: uuid::Uuid,
    cluster_id: String,
    broker_epoch: i64,
}

/// Guard for a connected replica stream. Dropping it closes the send queue and notifies the shards.
struct ConnectedStream {
    router: Arc<Router>,
    connection: Arc<LeaderConnection>,
    kind: u32,
    out: Arc<SendQueue>,
}

impl ConnectedStream {
    /// Records that the leader or the network closed the stream.
    fn broke(&self) {
        if self.kind == LIVE_STREAM {
            *self.connection.broke.lock() = Some(Instant::now());
        }
    }
}

impl Drop for ConnectedStream {
    fn drop(&mut self) {
        self.out.with(|outbound| outbound.closed = true);
        if self.kind == LIVE_STREAM {
            self.connection.up.store(false, Ordering::SeqCst);
            *self.connection.live.lock() = None;
            let leader = self.connection.leader;
            self.router.post_all(|| Input::StreamDown { leader });
        }
    }
}
