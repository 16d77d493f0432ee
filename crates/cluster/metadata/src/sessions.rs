//! Broker liveness as tracked by the active controller.
//!
//! This is a pure state machine: events carry their time, and [`Sessions::due`] returns the
//! commands to propose.
//!
//! # Invariants
//! * Missed heartbeats fence a broker only after its full timeout under this controller (guarantee
//!   `fast-failover`), not counting the controller's own pauses. Earlier fencing needs evidence of
//!   failure; see [`FenceReason`].
//! * Only messages from the registered incarnation have an effect (guarantee
//!   `unique-node-identity`).
//! * At most one proposal per broker is in flight.
//! * A controller that has lost most brokers resigns before it fences them (guarantee
//!   `majority-stays-writable`).

mod resignation;
mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use ottla_types::{BrokerEpoch, BrokerId};
use uuid::Uuid;

use self::{resignation::PeerReports, session::Session};
use crate::{
    Command, Image,
    balancer::Link,
    detector::{Census, Detector, DetectorSettings, Probes, Report},
};

pub use resignation::ControllerNode;

/// How long a newly active controller delays leader elections so that brokers can connect.
const SETTLE_LIMIT: Duration = Duration::from_millis(500);
/// The backoff before an incomplete shutdown or a failed proposal is proposed again.
const RETRY: Duration = Duration::from_millis(300);
/// The minimum time between two rounds of the detector, each of which reads every report.
const ROUND: Duration = Duration::from_millis(50);

/// A broker state change that the controller must propose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Fence(FenceReason),
    /// Unfence a ready broker, or rerun the leader elections that a reconnected broker could win.
    Unfence,
    BeginShutdown,
    /// Mark the log directories in [`Sessions::failed_directories`] as offline.
    FailDirectories,
    /// Record that the broker's disk has become full or has free space again.
    ReportSpace {
        /// Whether the broker's disk is full or stalled.
        no_space: bool,
    },
    /// Record the detector's latest verdict on the broker and its disks.
    SetDemotions,
}

/// Why the active controller fences a broker. All but `SessionExpired` are evidence of a failure,
/// and do not wait for the session timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceReason {
    /// The heartbeat stream broke and was not reopened within the grace period.
    StreamBroke,
    /// The broker's address refuses TCP connections.
    Refused,
    /// The connection to the controller on the broker's node broke, and the broker's address is
    /// unreachable too, so the whole node is probably down.
    Vanished,
    SessionExpired,
}

/// A state change that is due for one broker registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    pub broker_id: BrokerId,
    /// The broker epoch that the change applies to. A later registration is unaffected.
    pub broker_epoch: BrokerEpoch,
    pub action: Action,
}

/// The state that a broker reports in each heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The index of the last metadata log entry that the broker has applied.
    pub metadata_index: u64,
    /// Whether the broker has recovered its logs and can serve.
    pub ready: bool,
    pub want_shutdown: bool,
    pub offline_directories: Vec<Uuid>,
    /// Whether the broker's disk is full or stalled.
    pub no_space: bool,
}

/// The result of a TCP connection attempt that tests whether a process is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dial {
    /// A process is listening on the address.
    Accepted,
    /// The host refused the connection, so the process is not running.
    Refused,
    /// The connection attempt timed out or failed in a way that proves nothing.
    Unknown,
}

/// One TCP liveness probe of a broker's address.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    pub answer: Dial,
    pub began: Instant,
    /// Whether the connection to the controller on the probed broker's node broke and is still
    /// down.
    pub node_lost: bool,
}

/// The timeouts after which the controller fences a broker.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum time without a heartbeat.
    pub session: Duration,
    /// The time that a broker has to reopen a broken heartbeat stream.
    pub grace: Duration,
    /// How long a broker with a broken stream must refuse connections to be considered dead before
    /// the grace period ends.
    pub dead: Duration,
    /// How long a broker that has not connected since a controller failover must refuse connections
    /// to be considered dead (guarantee `fast-failover`).
    pub refused: Duration,
}

impl Limits {
    /// Derives all fencing timeouts from the session timeout and the grace period.
    pub fn new(session: Duration, grace: Duration) -> Limits {
        Limits {
            session,
            grace,
            dead: grace / 6,
            refused: grace * 2 / 5,
        }
    }

    /// Returns the time without a heartbeat after which a broker is no longer elected.
    fn quiet(&self) -> Duration {
        self.session * 5 / 8
    }
}

/// The heartbeat sessions of all brokers, for one period in which a controller is active.
#[derive(Debug)]
pub struct Sessions {
    limits: Limits,
    started: Instant,
    brokers: BTreeMap<BrokerId, Session>,
    /// `None` if the controller never resigns.
    node: Option<ControllerNode>,
    detector: Detector,
    /// `None` until the first [`Sessions::sync`].
    detector_settings: Option<DetectorSettings>,
    next_round: Instant,
}

impl Sessions {
    /// Creates an empty session table. Call [`Sessions::sync`] to add the registered brokers.
    pub fn new(limits: Limits, now: Instant) -> Sessions {
        Sessions {
            limits,
            started: now,
            brokers: BTreeMap::new(),
            node: None,
            detector: Detector::default(),
            detector_settings: None,
            next_round: now,
        }
    }

    /// Names the controller's own node, for [`Sessions::resignation`].
    pub fn set_node(&mut self, node: ControllerNode) {
        self.node = Some(node);
    }

    /// Replaces the timeouts, which grow while the controller's links to most voters are slow.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Returns whether these sessions belong to the controller activation at `started`.
    pub fn began_at(&self, started: Instant) -> bool {
        self.started == started
    }

    /// Updates the sessions from the committed broker registrations.
    pub fn sync(&mut self, image: &Image, index: u64, now: Instant) {
        self.detector_settings = image.detector_settings(self.limits.session);
        self.brokers.retain(|id, _| image.brokers.contains_key(id));
        for record in image.brokers.values() {
            match self.brokers.get_mut(&record.broker_id) {
                Some(session) if session.epoch == record.epoch => {
                    if record.fenced && !session.fenced {
                        session.fenced_at = index;
                    }
                    session.follow(record);
                }
                Some(_) | None => {
                    let session = Session::new(record, now);
                    self.brokers.insert(record.broker_id, session);
                }
            }
            if let Some(session) = self.brokers.get_mut(&record.broker_id) {
                session.is_outdated = image.level() > record.supported_levels.max;
            }
        }
    }

    /// Returns whether this epoch and incarnation are the broker's current registration.
    pub fn is_current(&self, id: BrokerId, epoch: BrokerEpoch, incarnation: Uuid) -> bool {
        self.brokers
            .get(&id)
            .filter(|session| !session.is_outdated)
            .is_some_and(|session| session.epoch == epoch && session.incarnation == incarnation)
    }

    /// Records that a broker opened a heartbeat stream. `wanted` is set if any partition needs a
    /// leader.
    pub fn opened(&mut self, id: BrokerId, epoch: BrokerEpoch, wanted: bool, now: Instant) {
        if let Some(session) = self.current(id, epoch) {
            session.wants_election |= wanted && session.streams == 0 && !session.fenced;
            session.streams += 1;
            session.is_listening = false;
            session.broke = None;
            session.refused = None;
            session.vanished = None;
            session.heard(now);
        }
    }

    pub fn closed(&mut self, id: BrokerId, epoch: BrokerEpoch, now: Instant) {
        if let Some(session) = self.current(id, epoch) {
            session.streams = session.streams.saturating_sub(1);
            if session.streams == 0 {
                session.broke = Some(now);
                session.refused = None;
                session.vanished = None;
            }
        }
    }

    /// Records a heartbeat. Returns false if the heartbeat only extends a live session, so that the
    /// caller need not look for due state changes.
    pub fn beat(&mut self, id: BrokerId, epoch: BrokerEpoch, beat: Beat, now: Instant) -> bool {
        let limits = self.limits;
        self.current(id, epoch).is_some_and(|session| {
            let is_news = !session.is_live(&limits, now) || session.beat.as_ref() != Some(&beat);
            session.heard(now);
            session.beat = Some(beat);
            is_news
        })
    }

    /// Records what a broker has measured, which it sends with each heartbeat.
    pub fn report(&mut self, id: BrokerId, epoch: BrokerEpoch, probes: Probes) {
        let settings = self.detector_settings;
        if let Some(session) = self.current(id, epoch) {
            session.has_slow_probe =
                settings.is_some_and(|settings| settings.has_slow_probe(&probes));
            session.probes = Some(probes);
        }
    }

    /// Returns whether [`Sessions::due`] should be called now instead of at the next periodic
    /// check, because a broker has reported a slow probe or has missed heartbeats.
    pub fn needs_attention(&self, now: Instant) -> bool {
        let is_suspect = |session: &Session| {
            session.has_slow_probe || (session.is_expected() && !session.is_live(&self.limits, now))
        };
        now >= self.next_round && self.brokers.values().any(is_suspect)
    }

    /// Returns the network links between brokers that work: a ping has had a response, and the
    /// current ping has waited less than a session timeout.
    pub fn working_links(&self) -> BTreeSet<Link> {
        let mut working = BTreeSet::new();
        for (&from, session) in &self.brokers {
            for (&to, reading) in session.probes.iter().flat_map(|probes| &probes.links) {
                let waiting = Duration::from_millis(reading.waiting_ms);
                if reading.recent.is_some() && waiting < self.limits.session {
                    working.insert(Link { from, to });
                }
            }
        }
        working
    }

    /// Records that this controller did not run for `time`, so heartbeats may be waiting unread.
    pub fn paused(&mut self, time: Duration) {
        for session in self.brokers.values_mut() {
            session.excused += time;
        }
    }

    pub fn probed(&mut self, id: BrokerId, epoch: BrokerEpoch, probe: Probe, now: Instant) {
        if let Some(session) = self.current(id, epoch)
            && session.streams == 0
        {
            session.is_listening = probe.answer == Dial::Accepted;
            session.refused = match probe.answer {
                Dial::Refused => session.refused.or(Some(now)),
                Dial::Accepted | Dial::Unknown => None,
            };
            session.vanished = match probe.answer {
                Dial::Refused | Dial::Unknown if probe.node_lost => {
                    session.vanished.or(Some(probe.began))
                }
                Dial::Accepted | Dial::Refused | Dial::Unknown => None,
            };
        }
    }

    /// Returns the directories that the broker reports as failed but the metadata still lists as
    /// healthy.
    pub fn failed_directories(&self, id: BrokerId) -> Vec<Uuid> {
        let session = self.brokers.get(&id);
        session.map_or_else(Vec::new, Session::failed_directories)
    }

    /// Returns the unfenced brokers without a heartbeat stream, whose addresses should be probed.
    pub fn to_probe(&self) -> Vec<(BrokerId, BrokerEpoch, String)> {
        self.brokers
            .iter()
            .filter(|(_, session)| !session.fenced && session.streams == 0)
            .map(|(id, session)| (*id, session.epoch, session.address.clone()))
            .collect()
    }

    /// Returns the metadata index in a connected broker's last heartbeat, and when that arrived.
    pub fn progress(&self, id: BrokerId) -> Option<(u64, Instant)> {
        let session = self
            .brokers
            .get(&id)
            .filter(|session| session.streams > 0)?;
        Some((
            session.beat.as_ref()?.metadata_index,
            session.last_heartbeat,
        ))
    }

    pub fn has_stream(&self, id: BrokerId) -> bool {
        let session = self.brokers.get(&id);
        session.is_some_and(|session| session.streams > 0)
    }

    /// Returns the brokers with an open stream and a recent heartbeat, which may be elected
    /// (guarantee `fast-failover`). An open stream is not enough, because a machine that loses
    /// power closes no connections.
    pub fn live(&self, now: Instant) -> BTreeSet<BrokerId> {
        let live = self
            .brokers
            .iter()
            .filter(|(_, session)| session.is_live(&self.limits, now));
        live.map(|(id, _)| *id).collect()
    }

    /// Returns whether the broker counts as live, but its last heartbeat is from before `since`.
    /// Its process may have died, for example with its machine. A new registration with the same id
    /// waits until that is known (guarantee `unique-node-identity`).
    pub fn is_in_doubt(&self, id: BrokerId, since: Instant, now: Instant) -> bool {
        self.brokers.get(&id).is_some_and(|session| {
            session.is_live(&self.limits, now) && session.last_heartbeat <= since
        })
    }

    /// Schedules another election for connected brokers that were not among the `candidates` of an
    /// election that left partitions without a leader.
    pub fn passed_over(&mut self, candidates: &BTreeSet<BrokerId>) {
        for (id, session) in &mut self.brokers {
            let late = session.streams > 0 && !candidates.contains(id);
            session.wants_election |= late && !session.fenced;
        }
    }

    /// Returns whether brokers have had time to connect to this newly active controller. Until then
    /// [`Sessions::live`] is incomplete, and elections could leave partitions offline.
    pub fn settled(&self, now: Instant) -> bool {
        now >= self.started + SETTLE_LIMIT
            || self.brokers.values().all(|session| {
                session.fenced
                    || session.streams > 0
                    || session.refused.is_some()
                    || session.vanished.is_some()
            })
    }

    /// Returns why the active controller should hand over to another voter, as a lowercase clause,
    /// or `None`. Call this before [`Sessions::due`]: a faulty controller's proposal may hang on
    /// its disk, or fence healthy brokers.
    pub fn resignation(&mut self, now: Instant) -> Option<String> {
        self.run_detector(now);
        let node = self
            .node
            .filter(|node| node.may_resign(&self.limits, now))?;
        if let Some(lost) = node.lost_majority(&self.brokers, &self.limits, now) {
            let lost = Vec::from_iter(lost.iter().map(ToString::to_string)).join(", ");
            return Some(format!("it has lost too many of the other brokers: {lost}"));
        }
        let own = self.brokers.get(&node.node_id).filter(|own| !own.fenced)?;
        let evidence = own.demotion().map(|demotion| demotion.evidence.as_str());
        evidence
            .or(self.detector.suspicion(node.node_id))
            .map(str::to_owned)
    }

    fn run_detector(&mut self, now: Instant) {
        let Some(settings) = self.detector_settings.filter(|_| now >= self.next_round) else {
            return;
        };
        self.next_round = now + ROUND;
        let serving = || {
            self.brokers
                .iter()
                .filter(|(_, session)| session.in_service)
        };
        let live = serving().filter(|(_, session)| session.is_live(&self.limits, now));
        let reports = Vec::from_iter(live.filter_map(|(id, session)| {
            Some(Report {
                broker_id: *id,
                probes: session.probes.as_ref()?,
                demotions: &session.demotions,
            })
        }));
        let census = Census {
            reports: &reports,
            registered: self.brokers.len(),
            in_service: serving().count(),
            controller: self.node.map(|node| node.node_id),
        };
        let mut verdicts = self.detector.judge(settings, &census, now);
        for (id, session) in &mut self.brokers {
            session.verdict = verdicts.remove(id);
        }
    }

    /// Returns the broker state changes to propose now. Each is in flight until
    /// [`Sessions::proposed`].
    pub fn due(&mut self, now: Instant) -> Vec<Due> {
        self.run_detector(now);
        let settled = self.settled(now);
        let mut due = Vec::new();
        for (id, session) in &mut self.brokers {
            if session.proposing || now < session.not_before {
                continue;
            }
            let Some(action) = session.action(&self.limits, self.started, now, settled) else {
                continue;
            };
            session.proposing = true;
            due.push(Due {
                broker_id: *id,
                broker_epoch: session.epoch,
                action,
            });
        }
        due.iter().for_each(|due| self.note_fencing(*due, now));
        due
    }

    /// Notes whether other brokers confirm the failure of a broker that is being fenced. Their
    /// reports must be read now, because they stop pinging a fenced broker.
    fn note_fencing(&mut self, due: Due, now: Instant) {
        let (Action::Fence(reason), Some(node)) = (due.action, self.node) else {
            return;
        };
        let peer_reports = node.peer_reports(due.broker_id, &self.brokers, &self.limits, now);
        if let Some(session) = self.brokers.get_mut(&due.broker_id) {
            session.is_fencing_doubtful =
                reason == FenceReason::SessionExpired && peer_reports != PeerReports::Gone;
        }
    }

    /// Returns the controller command for a due broker state change.
    pub fn command(&self, due: Due) -> Command {
        let Due {
            broker_id,
            broker_epoch,
            action,
        } = due;
        match action {
            Action::Fence(_) => Command::FenceBroker {
                broker_id,
                broker_epoch,
            },
            Action::Unfence => Command::UnfenceBroker {
                broker_id,
                broker_epoch,
            },
            Action::BeginShutdown => Command::BeginControlledShutdown {
                broker_id,
                broker_epoch,
            },
            Action::FailDirectories => Command::FailDirectories {
                broker_id,
                broker_epoch,
                directories: self.failed_directories(broker_id),
            },
            Action::ReportSpace { no_space } => Command::ReportSpace {
                broker_id,
                broker_epoch,
                no_space,
            },
            Action::SetDemotions => Command::SetDemotions {
                broker_id,
                broker_epoch,
                demotions: self
                    .brokers
                    .get(&broker_id)
                    .map_or_else(Vec::new, |session| session.wanted_demotions().to_vec()),
            },
        }
    }

    /// Records that a proposal has finished. One that was not committed is retried after a backoff.
    pub fn proposed(&mut self, due: Due, decided: bool, now: Instant) {
        if let Some(session) = self.current(due.broker_id, due.broker_epoch) {
            session.proposing = false;
            if !decided || due.action == Action::BeginShutdown {
                session.not_before = now + RETRY;
            }
            if decided && due.action == Action::Unfence {
                session.wants_election = false;
            }
        }
    }

    /// Returns the next time at which a timeout may make a broker state change due.
    pub fn next_deadline(&self, now: Instant) -> Instant {
        let deadlines = self.brokers.values().filter(|session| !session.proposing);
        let deadlines = deadlines.flat_map(|session| session.deadlines(&self.limits, self.started));
        deadlines
            .filter(|at| *at > now)
            .min()
            .unwrap_or(now + self.limits.session)
    }

    /// Returns whether a stopping broker may exit: it is fenced, or it leads no partition and all
    /// other live brokers have seen that.
    pub fn may_shut_down(
        &mut self,
        id: BrokerId,
        epoch: BrokerEpoch,
        leads: usize,
        index: u64,
    ) -> bool {
        let Some(session) = self.current(id, epoch) else {
            return false;
        };
        if !session.wants_shutdown() {
            return false;
        }
        if session.fenced {
            return true;
        }
        if !session.stopping || leads > 0 {
            session.leads_nothing_at = None;
            return false;
        }
        let passed = *session.leads_nothing_at.get_or_insert(index);
        self.have_reached(passed, Some(id))
    }

    /// Returns whether all connected, unfenced brokers other than `except` have applied metadata up
    /// to `index`.
    pub fn have_reached(&self, index: u64, except: Option<BrokerId>) -> bool {
        self.brokers.iter().all(|(id, session)| {
            let reported = session.beat.as_ref().map(|beat| beat.metadata_index);
            Some(*id) == except || session.fenced || session.streams == 0 || reported >= Some(index)
        })
    }

    /// Returns whether the broker is fenced or unregistered.
    pub fn is_fenced(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_none_or(|session| session.fenced)
    }

    fn current(&mut self, id: BrokerId, epoch: BrokerEpoch) -> Option<&mut Session> {
        self.brokers
            .get_mut(&id)
            .filter(|session| session.epoch == epoch)
    }
}

#[cfg(test)]
mod tests;
