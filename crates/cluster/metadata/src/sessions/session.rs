//! The heartbeat session of one broker, and the state change that it calls for.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use ottla_types::{BrokerEpoch, BrokerId};
use uuid::Uuid;

use super::{Action, Beat, FenceReason, Limits, SETTLE_LIMIT};
use crate::{BrokerRecord, Demotion, detector::Probes};

#[derive(Debug)]
pub(super) struct Session {
    pub(super) epoch: BrokerEpoch,
    pub(super) incarnation: Uuid,
    pub(super) address: String,
    pub(super) fenced: bool,
    pub(super) stopping: bool,
    /// Whether a migration has fenced this process, which does not support the finalized level.
    pub(super) is_outdated: bool,
    /// See [`BrokerRecord::in_service`].
    pub(super) in_service: bool,
    /// The metadata index at which the broker registered or was last fenced.
    pub(super) fenced_at: u64,
    pub(super) last_heartbeat: Instant,
    /// For how long the controller itself has been paused since the last heartbeat.
    pub(super) excused: Duration,
    pub(super) streams: u32,
    pub(super) broke: Option<Instant>,
    pub(super) refused: Option<Instant>,
    /// The time since which the broker and the controller on its node have both been unreachable.
    pub(super) vanished: Option<Instant>,
    /// Whether the broker has no stream, although its address accepted the latest probe.
    pub(super) is_listening: bool,
    /// Whether this controller last fenced the broker for missed heartbeats, without any other
    /// broker confirming the failure.
    pub(super) is_fencing_doubtful: bool,
    pub(super) beat: Option<Beat>,
    /// The broker's latest probe results; `None` until a heartbeat has reported them.
    pub(super) probes: Option<Probes>,
    /// Whether any probe in `probes` is slow enough to matter to the detector.
    pub(super) has_slow_probe: bool,
    /// The broker's demotions in the committed metadata.
    pub(super) demotions: Vec<Demotion>,
    /// The demotions that the broker should have, if the detector's latest round has judged the
    /// broker.
    pub(super) verdict: Option<Vec<Demotion>>,
    /// The log directories that the metadata lists as healthy.
    pub(super) healthy: BTreeSet<Uuid>,
    pub(super) no_space: bool,
    /// Whether the broker connected too late for an election that left a partition without a
    /// leader.
    pub(super) wants_election: bool,
    /// The metadata index at which the stopping broker was first seen to lead no partition.
    pub(super) leads_nothing_at: Option<u64>,
    pub(super) proposing: bool,
    pub(super) not_before: Instant,
}

impl Session {
    pub(super) fn new(record: &BrokerRecord, now: Instant) -> Session {
        let mut session = Session {
            epoch: record.epoch,
            incarnation: record.incarnation,
            address: record.replication_address.clone(),
            fenced: record.fenced,
            stopping: record.in_controlled_shutdown,
            is_outdated: false,
            in_service: record.in_service(),
            fenced_at: u64::try_from(record.epoch.get()).unwrap_or(0),
            last_heartbeat: now,
            excused: Duration::ZERO,
            streams: 0,
            broke: None,
            refused: None,
            vanished: None,
            is_listening: false,
            is_fencing_doubtful: false,
            beat: None,
            probes: None,
            has_slow_probe: false,
            demotions: Vec::new(),
            verdict: None,
            healthy: BTreeSet::new(),
            no_space: record.no_space,
            wants_election: false,
            leads_nothing_at: None,
            proposing: false,
            not_before: now,
        };
        session.follow(record);
        session
    }

    /// Updates the session from the broker's committed registration.
    pub(super) fn follow(&mut self, record: &BrokerRecord) {
        self.fenced = record.fenced;
        self.stopping = record.in_controlled_shutdown;
        self.in_service = record.in_service();
        self.no_space = record.no_space;
        if self.demotions != record.demotions {
            self.demotions = record.demotions.clone();
            self.verdict = None;
        }
        if record.fenced {
            self.probes = None;
            self.has_slow_probe = false;
        }
        let healthy = record.directory_ids.iter();
        self.healthy = healthy
            .filter(|directory| !record.offline_directories.contains(directory))
            .copied()
            .collect();
    }

    pub(super) fn heard(&mut self, now: Instant) {
        self.last_heartbeat = now;
        self.excused = Duration::ZERO;
    }

    fn expires_at(&self, limits: &Limits, started: Instant) -> Instant {
        self.last_heartbeat.max(started) + limits.session + self.excused
    }

    pub(super) fn wants_shutdown(&self) -> bool {
        self.beat.as_ref().is_some_and(|beat| beat.want_shutdown)
    }

    pub(super) fn failed_directories(&self) -> Vec<Uuid> {
        let reported = self.beat.iter().flat_map(|beat| &beat.offline_directories);
        reported
            .filter(|directory| self.healthy.contains(directory))
            .copied()
            .collect()
    }

    pub(super) fn action(
        &self,
        limits: &Limits,
        started: Instant,
        now: Instant,
        settled: bool,
    ) -> Option<Action> {
        if !self.fenced {
            // Fencing triggers elections, so wait until the other brokers have had time to connect.
            if let Some(gone) = self.gone(limits, started, now) {
                return settled.then_some(Action::Fence(gone));
            }
        }
        if self.is_outdated || !self.is_live(limits, now) {
            return None;
        }
        // Commit disk changes before unfencing. They trigger elections, so they also wait for the
        // other brokers to connect.
        if let Some(action) = self.disk_change() {
            return settled.then_some(action);
        }
        if !self.fenced {
            if self.wants_shutdown() {
                // A shutdown triggers elections, so wait until the other brokers have had time to
                // connect.
                let again = !self.stopping || self.leads_nothing_at.is_none();
                return (again && settled).then_some(Action::BeginShutdown);
            }
            if self.wanted_demotions() != self.demotions && settled {
                return Some(Action::SetDemotions);
            }
            return self.wants_election.then_some(Action::Unfence);
        }
        let beat = self.beat.as_ref()?;
        let current = beat.metadata_index >= self.fenced_at;
        (beat.ready && !beat.want_shutdown && current).then_some(Action::Unfence)
    }

    pub(super) fn disk_change(&self) -> Option<Action> {
        if !self.failed_directories().is_empty() {
            return Some(Action::FailDirectories);
        }
        let no_space = self.beat.as_ref()?.no_space;
        (no_space != self.no_space).then_some(Action::ReportSpace { no_space })
    }

    /// See [`BrokerRecord::demotion`].
    pub(super) fn demotion(&self) -> Option<&Demotion> {
        self.demotions
            .iter()
            .find(|demotion| demotion.directory.is_none())
    }

    pub(super) fn wanted_demotions(&self) -> &[Demotion] {
        self.verdict.as_ref().unwrap_or(&self.demotions)
    }

    /// Returns whether the broker has a stream, and has not missed several heartbeats.
    pub(super) fn is_live(&self, limits: &Limits, now: Instant) -> bool {
        self.streams > 0 && now < self.last_heartbeat + limits.quiet()
    }

    /// Returns whether the broker should be sending heartbeats. That includes a broker that was
    /// fenced without confirmation by its peers, because the fault may be this controller's.
    pub(super) fn is_expected(&self) -> bool {
        !self.stopping && (!self.fenced || self.is_fencing_doubtful)
    }

    /// Returns whether the broker's heartbeats have stopped, without evidence that its process has
    /// died.
    pub(super) fn is_missed(&self, limits: &Limits, now: Instant) -> bool {
        let is_silent = now >= self.last_heartbeat + limits.quiet() + self.excused;
        let is_shut_out =
            self.is_listening && self.broke.is_some_and(|at| now >= at + limits.grace / 2);
        self.refused.is_none() && (is_silent || is_shut_out)
    }

    /// Returns whether the broker has reported on its link to `peer`.
    pub(super) fn pings(&self, peer: BrokerId) -> bool {
        self.probes
            .as_ref()
            .is_some_and(|probes| probes.links.contains_key(&peer))
    }

    /// Returns whether the broker has reported a probe of `peer` that is unanswered after `limit`.
    pub(super) fn has_waited_for(&self, peer: BrokerId, limit: Duration) -> bool {
        let link = self
            .probes
            .as_ref()
            .and_then(|probes| probes.links.get(&peer));
        link.is_some_and(|link| Duration::from_millis(link.waiting_ms) >= limit)
    }

    pub(super) fn gone(
        &self,
        limits: &Limits,
        started: Instant,
        now: Instant,
    ) -> Option<FenceReason> {
        let past = |at: Option<Instant>, limit| at.is_some_and(|at| now >= at + limit);
        if self.streams == 0 && past(self.broke, limits.grace) {
            Some(FenceReason::StreamBroke)
        } else if self.streams == 0
            && (past(self.refused, limits.refused)
                || self.dead_at(limits).is_some_and(|at| now >= at))
        {
            Some(FenceReason::Refused)
        } else if self.streams == 0 && past(self.vanished, limits.grace) {
            Some(FenceReason::Vanished)
        } else if now >= self.expires_at(limits, started) {
            Some(FenceReason::SessionExpired)
        } else {
            None
        }
    }

    /// Returns when the broker counts as dead, if a connection to its process broke and its address
    /// keeps refusing connections.
    fn dead_at(&self, limits: &Limits) -> Option<Instant> {
        Some(self.broke.or(self.vanished).and(self.refused)? + limits.dead)
    }

    pub(super) fn deadlines(
        &self,
        limits: &Limits,
        started: Instant,
    ) -> impl Iterator<Item = Instant> {
        let silence = (!self.fenced).then(|| self.expires_at(limits, started));
        let broke = self.broke.map(|at| at + limits.grace);
        let refused = self.refused.map(|at| at + limits.refused);
        let dead = self.dead_at(limits);
        let vanished = self.vanished.map(|at| at + limits.grace);
        let settle = Some(started + SETTLE_LIMIT);
        let retry = Some(self.not_before);
        [silence, broke, refused, dead, vanished, settle, retry]
            .into_iter()
            .flatten()
    }
}
