//! The state of the controller client. Nothing in this file does I/O.
//!
//! In production the tasks in the submodules drive this state; the simulator calls the same
//! methods.

mod clock;
mod session;
mod silent_leaders;
mod staleness;
mod subscription;
pub(crate) mod thread;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use uuid::Uuid;

use ottla_metadata::{
    Changed, Command, Image, Outcome, Record, Registration, clock::NodeClock, detector::Probes,
    sessions::Beat,
};
use ottla_types::{BrokerEpoch, BrokerId, MonotonicMs, PartitionId};

use crate::{
    api::{ControllerClientConfig, ControllerClientStats, EpochNotRecorded, Host, SessionState},
    barrier::Barriers,
    cache::MetadataCache,
    controllers::Controllers,
    outbox::{Outbox, Report, RequestId},
    registration::OwnRegistration,
};

pub use silent_leaders::SilentLeader;
pub use staleness::Staleness;

/// A broker's connection to the controller quorum. It registers the broker, sends heartbeats and
/// reports, and follows the metadata. Clones share one state.
#[derive(Clone)]
pub struct ControllerClient {
    inner: Arc<Inner>,
}

struct Inner {
    config: ControllerClientConfig,
    host: Box<dyn Host>,
    /// The runtime of the controller client's thread, once that thread is started.
    runtime: OnceLock<tokio::runtime::Handle>,
    /// The simulator's replacement for sending commands over gRPC.
    transport: OnceLock<Box<dyn thread::Transport>>,
    controllers: Controllers,
    barriers: Barriers,
    registration: OwnRegistration,
    metadata: MetadataCache,
    /// The controller's applied index as of its latest metadata update.
    applied_index: AtomicU64,
    clock: ArcSwap<NodeClock>,
    feed: Mutex<Feed>,
    status: Mutex<Status>,
    /// Triggers an immediate heartbeat or registration.
    heartbeat_due: Notify,
    session: watch::Sender<SessionState>,
    /// The time at which a controller last accepted a heartbeat.
    accepted_at: Mutex<Option<Instant>>,
    /// Whether the open metadata stream has delivered an update.
    is_subscribed: AtomicBool,
    /// The time at which the metadata was last known to be current.
    current_at: Mutex<MonotonicMs>,
    rejection: watch::Sender<Option<String>>,
    silent_leaders: watch::Sender<Arc<Vec<SilentLeader>>>,
    outbox: Mutex<Outbox>,
    outbox_changed: Notify,
    stats: Mutex<ControllerClientStats>,
}

/// Withholds metadata from the partitions until the logs are recovered and the image includes the
/// broker's current registration.
#[derive(Default)]
struct Feed {
    logs_recovered: bool,
    /// The registration whose first image has been delivered.
    fed_epoch: Option<BrokerEpoch>,
}

/// The broker status that heartbeats report.
#[derive(Clone, Default, PartialEq)]
struct Status {
    ready: bool,
    want_shutdown: bool,
    offline_directories: Vec<Uuid>,
    no_space: bool,
}

impl ControllerClient {
    /// Creates an unregistered client with an empty image. It does no I/O before
    /// [`ControllerClient::start`].
    pub fn new(config: ControllerClientConfig, host: impl Host) -> ControllerClient {
        let metadata = MetadataCache::default();
        let (now, wall) = host.clocks();
        let inner = Arc::new(Inner {
            clock: ArcSwap::from_pointee(NodeClock::new(now, wall, config.session_timeout_ms)),
            controllers: Controllers::new(config.clone(), metadata.clone()),
            config,
            host: Box::new(host),
            runtime: OnceLock::new(),
            transport: OnceLock::new(),
            barriers: Barriers::default(),
            registration: OwnRegistration::new(),
            metadata,
            applied_index: AtomicU64::new(0),
            feed: Mutex::default(),
            status: Mutex::default(),
            heartbeat_due: Notify::new(),
            session: watch::Sender::default(),
            accepted_at: Mutex::default(),
            is_subscribed: AtomicBool::new(false),
            current_at: Mutex::new(now),
            rejection: watch::Sender::default(),
            silent_leaders: watch::Sender::default(),
            outbox: Mutex::default(),
            outbox_changed: Notify::new(),
            stats: Mutex::default(),
        });
        ControllerClient { inner }
    }

    pub fn active_controller(&self) -> Option<BrokerId> {
        self.inner.controllers.active().borrow().as_ref()?.0
    }

    pub fn stats(&self) -> ControllerClientStats {
        *self.inner.stats.lock()
    }
}

impl ControllerClient {
    /// Ends the current registration, if any, and starts registering with `registration`.
    pub fn register(&self, registration: Registration) {
        self.inner.registration.replace(registration);
        self.inner.heartbeat_due.notify_one();
    }

    /// Registers again, naming replicas that lost durable data, so that the controller does not
    /// elect them before they are back in sync (guarantee `leader-completeness`). Does nothing if
    /// `damaged` is empty.
    pub fn reregister_with_damage(&self, damaged: &[PartitionId]) {
        if !damaged.is_empty() {
            self.reregister(|registration| registration.damaged.extend(damaged));
        }
    }

    /// Registers again, naming replicas whose log cannot be opened, so that the controller does not
    /// elect them until they are reported as found (guarantee `leader-completeness`). Does nothing if
    /// `unopened` is empty.
    pub fn reregister_with_unopened(&self, unopened: &[PartitionId]) {
        if !unopened.is_empty() {
            self.reregister(|registration| registration.unopened.extend(unopened));
        }
    }

    /// Registers again, naming replicas whose directory does not exist, so that the controller
    /// prefers any other eligible replica (guarantee `stale-disks-detected`). `unwritten` is the
    /// subset of `missing` that never had a record. Does nothing if `missing` is empty.
    pub fn reregister_without(&self, missing: &[PartitionId], unwritten: &[PartitionId]) {
        if !missing.is_empty() {
            self.reregister(|registration| {
                registration.missing.extend(missing);
                registration.unwritten.extend(unwritten);
            });
        }
    }

    fn reregister(&self, change: impl FnOnce(&mut Registration)) {
        self.inner.registration.amend(change);
        self.inner.heartbeat_due.notify_one();
    }

    /// Omits a failed log directory from later registrations, unless it is the broker's last
    /// directory. If `now` is set, the broker registers again immediately.
    pub fn drop_directory(&self, directory: Uuid, now: bool) {
        self.inner.registration.drop_directory(directory, now);
        self.inner.heartbeat_due.notify_one();
    }

    /// Returns the broker epoch, or `None` while the broker is not registered.
    pub fn broker_epoch(&self) -> Option<BrokerEpoch> {
        self.inner.registration.epoch()
    }

    /// Returns the registration request to send, if the broker needs to register.
    pub fn pending_registration(&self) -> Option<Registration> {
        if self.broker_epoch().is_some() {
            return None;
        }
        let mut request = self.inner.registration.request()?;
        request.offline_directories = self.inner.status.lock().offline_directories.clone();
        request.formation_id = self.inner.registration.formation(&self.metadata().load());
        Some(request)
    }

    /// Handles an accepted registration. `persisted` is the result of writing the epoch to the log
    /// directory. Returns false if the broker must register again.
    pub fn on_registered(
        &self,
        incarnation: Uuid,
        epoch: BrokerEpoch,
        persisted: Result<(), EpochNotRecorded>,
    ) -> bool {
        let registered = self
            .inner
            .registration
            .on_accepted(incarnation, epoch, persisted);
        if registered {
            self.inner.stats.lock().registrations += 1;
            self.publish(None, Changed::default());
        }
        registered
    }

    /// Handles a registration that was rejected for not naming the `present` epoch as the one it
    /// replaces. The next attempt names that epoch.
    pub fn on_registration_conflict(&self, incarnation: Uuid, present: BrokerEpoch) {
        self.inner.registration.on_conflict(incarnation, present);
    }

    /// Ends a registration that the controller reported as stale, so that the broker registers
    /// again. Returns false if that registration had already ended.
    pub fn on_registration_stale(&self, epoch: BrokerEpoch) -> bool {
        let ended = self.inner.registration.end(epoch);
        if ended {
            self.inner
                .session
                .send_modify(|state| state.unfenced = false);
        }
        ended
    }

    /// Returns a receiver that holds the reason once the quorum has permanently rejected the
    /// broker.
    pub fn rejection(&self) -> watch::Receiver<Option<String>> {
        self.inner.rejection.subscribe()
    }
}

/// Methods for the heartbeat session. A status change triggers an immediate heartbeat.
impl ControllerClient {
    /// Reports that the broker has recovered its logs and may be unfenced.
    pub fn set_ready(&self) {
        self.update_status(|status| status.ready = true);
    }

    pub fn want_shutdown(&self) {
        self.update_status(|status| status.want_shutdown = true);
    }

    pub fn report_offline_directory(&self, directory: Uuid) {
        self.update_status(|status| {
            if !status.offline_directories.contains(&directory) {
                status.offline_directories.push(directory);
            }
        });
    }

    /// Reports whether all disks are full or stalled; if so, leaderships move away (guarantees
    /// `full-disk-tolerance`, `slow-nodes-demoted`).
    pub fn set_no_space(&self, no_space: bool) {
        self.update_status(|status| status.no_space = no_space);
    }

    #[must_use]
    pub fn heartbeat(&self) -> Beat {
        let status = self.inner.status.lock().clone();
        Beat {
            metadata_index: self.metadata().load().index,
            // Directories are reported here only once all have failed (guarantee
            // `disk-failure-isolation`).
            ready: status.ready && status.offline_directories.is_empty(),
            want_shutdown: status.want_shutdown,
            offline_directories: status.offline_directories,
            no_space: status.no_space,
        }
    }

    /// Returns the measurements that go with each heartbeat.
    #[must_use]
    pub fn probes(&self) -> Probes {
        self.inner.host.probes()
    }

    fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.inner.config.heartbeat_interval_ms.max(10))
    }

    /// Handles the controller's response to an accepted heartbeat.
    pub fn on_heartbeat_accepted(&self, new: SessionState) {
        let session = &self.inner.session;
        session.send_if_modified(|state| std::mem::replace(state, new) != new);
        self.note_if_current();
    }

    /// Returns a receiver of the broker's status as the controller reports it.
    pub fn session(&self) -> watch::Receiver<SessionState> {
        self.inner.session.subscribe()
    }

    /// Returns whether a controller has accepted a heartbeat within the session timeout.
    pub fn has_live_session(&self) -> bool {
        let timeout = Duration::from_millis(self.inner.config.session_timeout_ms);
        let accepted_at = *self.inner.accepted_at.lock();
        accepted_at.is_some_and(|at| at.elapsed() <= timeout)
    }

    fn update_status(&self, update: impl FnOnce(&mut Status)) {
        let mut status = self.inner.status.lock();
        let before = status.clone();
        update(&mut status);
        if *status != before {
            self.inner.heartbeat_due.notify_one();
        }
    }
}

impl ControllerClient {
    pub fn connectors(&self) -> &crate::api::Connectors {
        &self.inner.config.connectors
    }

    #[inline]
    pub fn metadata(&self) -> &MetadataCache {
        &self.inner.metadata
    }

    /// Returns the number of log entries by which the image trails the controller.
    pub fn metadata_lag(&self) -> u64 {
        let applied = self.inner.applied_index.load(Ordering::Relaxed);
        applied.saturating_sub(self.metadata().load().index)
    }

    /// Applies the metadata records up to `index`, unless the image already includes them.
    pub fn apply_records(&self, index: u64, records: &[Record]) {
        let current = self.metadata().load_full();
        if index > current.index {
            let mut image = Image::clone(&current);
            image.fold(index, records);
            self.publish(Some(image), Changed::by(records));
        }
    }

    /// Replaces the image with a snapshot. Returns false and keeps the current image if the
    /// snapshot is older: metadata that a client has seen must not be rolled back (guarantee
    /// `consistent-metadata`).
    pub fn replace_image(&self, image: Image) -> bool {
        let is_current = image.index >= self.metadata().load().index;
        if is_current {
            self.publish(
                Some(image),
                Changed {
                    all: true,
                    ..Changed::default()
                },
            );
        }
        is_current
    }

    /// Starts delivering metadata to the partitions. Call it once the logs are recovered.
    pub fn open_feed(&self) {
        self.inner.feed.lock().logs_recovered = true;
        self.publish(None, Changed::default());
    }

    /// Returns whether the partitions have been sent an image under the current registration.
    pub fn is_fed(&self) -> bool {
        let epoch = self.broker_epoch();
        epoch.is_some() && self.inner.feed.lock().fed_epoch == epoch
    }

    /// Waits until the partitions have been sent an image under the current registration.
    pub async fn fed(&self) {
        self.metadata().until(|_| self.is_fed()).await;
    }

    fn publish(&self, image: Option<Image>, mut changed: Changed) {
        self.metadata().publish(image, |image| {
            let mut feed = self.inner.feed.lock();
            // A broker epoch is the metadata index of its registration.
            let epoch = self.broker_epoch();
            let epoch = epoch
                .filter(|epoch| feed.logs_recovered && image.index >= epoch.get().unsigned_abs());
            // After withheld updates, the partitions must check the whole image.
            changed.all |= std::mem::replace(&mut feed.fed_epoch, epoch) != epoch;
            if epoch.is_some() {
                self.inner.host.on_image(image, changed);
            }
        });
    }
}

impl ControllerClient {
    pub fn report(&self, report: Report) {
        self.inner.outbox.lock().push(report);
        self.inner.outbox_changed.notify_one();
    }

    /// Delivers finished ISR results to the host and returns the commands to send, once each.
    /// Call it after every report, response and metadata update, and as time passes.
    #[must_use]
    pub fn poll_outbox(&self, now: MonotonicMs) -> Vec<(RequestId, Command)> {
        let index = self.metadata().delivered().index;
        let sender = self
            .broker_epoch()
            .map(|epoch| (self.inner.config.broker_id, epoch));
        let effects = self.inner.outbox.lock().poll(now, sender, index);
        for (id, proposal, result) in effects.isr_results {
            self.inner.host.on_isr_result(id, proposal, result);
        }
        effects.requests
    }

    /// Records the commit index and outcome of an outbox command, or `None` if they are unknown.
    pub fn on_outbox_response(
        &self,
        now: MonotonicMs,
        id: RequestId,
        response: Option<(u64, Outcome)>,
    ) {
        self.inner.outbox.lock().on_response(now, id, response);
    }
}
