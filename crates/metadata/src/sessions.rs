//! Who of the brokers is alive, as the active controller sees it.
//!
//! Pure: facts come in with their time, [`Sessions::due`] says what to propose.
//!
//! # Invariants
//! * Nobody is fenced for silence before a full session under this controller (C-9); a stream
//!   that broke and did not come back within the grace is not silence, nor is an address that
//!   refuses connections for the whole grace, nor one that stopped accepting them on a node whose
//!   connection to this controller broke.
//! * Only messages of the registered incarnation count (C-8).
//! * One proposal per broker is under way at a time.

mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use ottla_types::{BrokerEpoch, BrokerId};
use uuid::Uuid;

use self::session::Session;
use crate::{Command, Image};

/// How long after activation proposals that elect leaders wait for brokers to connect.
const SETTLE_LIMIT: Duration = Duration::from_millis(500);
/// Pause before a shutdown that could not complete, or a refused proposal, is proposed again.
const RETRY: Duration = Duration::from_millis(300);

/// What must be proposed for a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It is gone.
    Fence(Gone),
    /// It is ready, or its return lets a partition be led.
    Unfence,
    /// It wants to stop.
    BeginShutdown,
    /// Log directories of its failed: see [`Sessions::failed_directories`].
    FailDirectories,
    /// Its disk is full, or has room again.
    ReportSpace {
        /// It is full.
        no_space: bool,
    },
}

/// Why a broker counts as gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gone {
    /// Its stream broke and did not come back.
    StreamBroke,
    /// Its address refuses connections.
    Refused,
    /// The connection to the controller of its node broke, and its address accepts none.
    Vanished,
    /// It has not been heard from.
    Silent,
}

/// An action for one registration of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// The broker.
    pub broker_id: BrokerId,
    /// Its registration: a later one is not touched.
    pub broker_epoch: BrokerEpoch,
    /// What to do.
    pub action: Action,
}

/// One heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// Up to where the broker has folded the metadata.
    pub metadata_index: u64,
    /// Its logs are recovered, and it can serve.
    pub ready: bool,
    /// It wants to stop.
    pub want_shutdown: bool,
    /// Log directories that have failed.
    pub offline_directories: Vec<Uuid>,
    /// Its disk is full.
    pub no_space: bool,
}

/// What a bare TCP connect tells of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dial {
    /// Somebody listens.
    Accepted,
    /// The machine answers, the process does not: it is gone.
    Refused,
    /// Nothing can be said.
    Unknown,
}

/// What an attempt to connect to a broker's address said.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    /// How it ended.
    pub answer: Dial,
    /// When the attempt began.
    pub began: Instant,
    /// The connection to the controller of the same node broke, and was not made again.
    pub node_lost: bool,
}

/// Limits of [`Sessions`].
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Silence for so long means that the broker is gone.
    pub session: Duration,
    /// How long a broken stream may take to come back.
    pub grace: Duration,
    /// How long the address of a broker whose stream broke must refuse connections: then its
    /// process is gone, and waiting for the rest of the grace would only prolong the stall.
    pub dead: Duration,
    /// The same for a broker whose stream never came after a controller change (C-9).
    pub refused: Duration,
}

impl Limits {
    /// Those that follow from a session and a grace.
    #[must_use]
    pub fn new(session: Duration, grace: Duration) -> Limits {
        Limits {
            session,
            grace,
            dead: grace / 6,
            refused: grace * 2 / 5,
        }
    }
}

/// The sessions of all registered brokers under one period of being active.
#[derive(Debug)]
pub struct Sessions {
    limits: Limits,
    started: Instant,
    brokers: BTreeMap<BrokerId, Session>,
}

impl Sessions {
    /// No broker is known yet: [`Sessions::sync`] follows.
    #[must_use]
    pub fn new(limits: Limits, now: Instant) -> Sessions {
        Sessions {
            limits,
            started: now,
            brokers: BTreeMap::new(),
        }
    }

    /// Whether these are the sessions of the period that began then.
    pub fn began_at(&self, started: Instant) -> bool {
        self.started == started
    }

    /// Takes over what has been decided about brokers.
    pub fn sync(&mut self, image: &Image, index: u64, now: Instant) {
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
        }
    }

    /// Whether this registration is the current one.
    pub fn is_current(&self, id: BrokerId, epoch: BrokerEpoch, incarnation: Uuid) -> bool {
        self.brokers
            .get(&id)
            .is_some_and(|session| session.epoch == epoch && session.incarnation == incarnation)
    }

    /// A stream of this registration was opened. `wanted`: some partition wants a leader.
    pub fn opened(&mut self, id: BrokerId, epoch: BrokerEpoch, wanted: bool, now: Instant) {
        if let Some(session) = self.current(id, epoch) {
            session.wants_election |= wanted && session.streams == 0 && !session.fenced;
            session.streams += 1;
            session.broke = None;
            session.refused = None;
            session.vanished = None;
            session.heard = now;
        }
    }

    /// A stream of this registration ended.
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

    /// A heartbeat of this registration arrived.
    pub fn beat(&mut self, id: BrokerId, epoch: BrokerEpoch, beat: Beat, now: Instant) {
        if let Some(session) = self.current(id, epoch) {
            session.heard = now;
            session.beat = Some(beat);
        }
    }

    /// What a connection attempt to the broker's address said.
    pub fn probed(&mut self, id: BrokerId, epoch: BrokerEpoch, probe: Probe, now: Instant) {
        if let Some(session) = self.current(id, epoch)
            && session.streams == 0
        {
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

    /// The broker's directories that it calls failed and that still count as healthy.
    pub fn failed_directories(&self, id: BrokerId) -> Vec<Uuid> {
        let session = self.brokers.get(&id);
        session.map_or_else(Vec::new, Session::failed_directories)
    }

    /// Unfenced brokers without a stream: their addresses must be tried.
    pub fn to_probe(&self) -> Vec<(BrokerId, BrokerEpoch, String)> {
        self.brokers
            .iter()
            .filter(|(_, session)| !session.fenced && session.streams == 0)
            .map(|(id, session)| (*id, session.epoch, session.address.clone()))
            .collect()
    }

    /// Whether a stream of the broker is open.
    pub fn has_stream(&self, id: BrokerId) -> bool {
        let session = self.brokers.get(&id);
        session.is_some_and(|session| session.streams > 0)
    }

    /// Brokers with a live stream: those who may be elected. The stream of a machine without
    /// power stays open for a while, so heartbeats must have come lately, too.
    pub fn live(&self, now: Instant) -> BTreeSet<BrokerId> {
        let live = self
            .brokers
            .iter()
            .filter(|(_, session)| session.streams > 0 && !session.is_quiet(&self.limits, now));
        live.map(|(id, _)| *id).collect()
    }

    /// Somebody was elected among `candidates` only, and partitions are without a leader: brokers
    /// whose stream came too late to be among them, or who were quiet, may yet lead one.
    pub fn passed_over(&mut self, candidates: &BTreeSet<BrokerId>) {
        for (id, session) in &mut self.brokers {
            let late = session.streams > 0 && !candidates.contains(id);
            session.wants_election |= late && !session.fenced;
        }
    }

    /// Whether [`Sessions::live`] can be relied upon: after activation brokers need a moment to
    /// connect, and an election before that would leave their partitions without a leader.
    pub fn settled(&self, now: Instant) -> bool {
        now >= self.started + SETTLE_LIMIT
            || self.brokers.values().all(|session| {
                session.fenced
                    || session.streams > 0
                    || session.refused.is_some()
                    || session.vanished.is_some()
            })
    }

    /// What to propose now; each is then under way until [`Sessions::proposed`].
    pub fn due(&mut self, now: Instant) -> Vec<Due> {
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
        due
    }

    /// The command that does it; `live` are the brokers among whom it may elect.
    #[must_use]
    pub fn command(&self, due: Due, live: BTreeSet<BrokerId>) -> Command {
        let Due {
            broker_id,
            broker_epoch,
            action,
        } = due;
        match action {
            Action::Fence(_) => Command::FenceBroker {
                broker_id,
                broker_epoch,
                live,
            },
            Action::Unfence => Command::UnfenceBroker {
                broker_id,
                broker_epoch,
                live,
            },
            Action::BeginShutdown => Command::BeginControlledShutdown {
                broker_id,
                broker_epoch,
                live,
            },
            Action::FailDirectories => Command::FailDirectories {
                broker_id,
                broker_epoch,
                directories: self.failed_directories(broker_id),
                live,
            },
            Action::ReportSpace { no_space } => Command::ReportSpace {
                broker_id,
                broker_epoch,
                no_space,
                live,
            },
        }
    }

    /// A proposal has been decided, or failed and must be tried again.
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

    /// When [`Sessions::due`] may have something new by time alone.
    pub fn next_deadline(&self, now: Instant) -> Instant {
        let deadlines = self.brokers.values().filter(|session| !session.proposing);
        let deadlines = deadlines.flat_map(|session| session.deadlines(&self.limits, self.started));
        deadlines
            .filter(|at| *at > now)
            .min()
            .unwrap_or(now + self.limits.session)
    }

    /// Whether a stopping broker may go: it is fenced, or it leads nothing and every other live
    /// broker knows.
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

    /// Whether every broker that clients may ask has metadata up to `index`, one aside.
    pub fn have_reached(&self, index: u64, aside: Option<BrokerId>) -> bool {
        self.brokers.iter().all(|(id, session)| {
            let told = session.beat.as_ref().map(|beat| beat.metadata_index);
            Some(*id) == aside || session.fenced || session.streams == 0 || told >= Some(index)
        })
    }

    /// Whether the broker is fenced.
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
