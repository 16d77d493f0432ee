//! The controller quorum, simulated as one ideal log.
//!
//! Only `quorum.rs` loses committed entries. A failover loses broker sessions and may lose
//! in-flight commands and responses. The metadata state machine and broker fencing are production
//! code.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use uuid::Uuid;

use ottla_controller_client::SessionState;
use ottla_metadata::{
    Command, Outcome,
    balancer::Balancer,
    sessions::{Action, Dial, FenceReason, Limits, Probe, Sessions},
};
use ottla_types::MonotonicMs;

use crate::{
    event::{Event, Heartbeat, NodeEvent, Proposal, Request, Response},
    mix::Feature,
    net::{Defect, Place},
    params::{MS, Micros, true_time},
    world::World,
};

/// `ottla.broker.fencing.grace.ms`.
const GRACE: Duration = Duration::from_millis(250);

impl World {
    /// Commits a command, checks the metadata invariants and schedules delivery to all brokers.
    pub(crate) fn commit(&mut self, command: Command) -> (u64, Outcome) {
        self.commit_at(self.controllers.index() + 1, command)
    }

    pub(crate) fn commit_at(&mut self, index: u64, command: Command) -> (u64, Outcome) {
        let live = self.controllers.live(self.instant());
        let before = self.controllers.image().clone();
        let applied = self.controllers.state.apply(index, &command, &live);
        let mut found = Vec::new();
        let controllers = &mut self.controllers;
        let standby = &mut controllers.standby;
        let state = &controllers.state;
        standby.follow(index, &command, &live, &applied, state, &mut found);
        self.found(found);
        let after = self.controllers.image().clone();
        let unfences = matches!(command, Command::UnfenceBroker { .. });
        if let Some(sessions) = &mut self.controllers.sessions
            && command.needs_live_brokers()
            && after.partitions().any(|(_, record)| record.wants_leader())
            && !unfences
        {
            sessions.passed_over(&live);
        }
        self.trace.mix(&[1, index, applied.records.len() as u64]);
        let now = self.now;
        let outcome = &applied.outcome;
        if let Outcome::AlteredPartitions(each) = outcome
            && each.iter().any(|(_, result)| result.is_err())
        {
            self.trace.reach("an isr change was rejected");
        }
        self.trace.line(now, || {
            format!(
                "controllers {index}: {} -> {}",
                show(&command),
                show(outcome)
            )
        });
        self.checker()
            .check_metadata(&applied.records, &before, &after);
        // Append before checking: the check may restart producers, which commits further commands.
        self.controllers
            .log
            .push((index, Arc::new(applied.records)));
        self.update_survivor();
        self.track_soft_deleted(&before);
        if !self.params.mix.has_recovery() {
            self.checker().check_remote_logs();
            let changed = Vec::from_iter(
                after
                    .partitions()
                    .filter(|(id, record)| before.partition(*id) != Some(record)),
            );
            for &(id, record) in &changed {
                self.track_data_loss(id, record);
                self.checker().check_transition(id, &before, record);
            }
            for (id, _) in changed {
                self.checker().check_members(id);
            }
        }
        self.checker().check_demotions(&command, &before, &after);
        self.controllers.sync(self.instant());
        for node in 0..self.nodes.len() {
            self.metadata_soon(node);
        }
        (index, applied.outcome)
    }

    fn metadata_soon(&mut self, node: usize) {
        let delay = self.delay(Place::Controllers, Place::Broker(node)) + self.rng.below(2 * MS);
        let at = &mut self.nodes[node];
        if at.broker.is_none()
            || std::mem::replace(&mut at.controller_client.metadata_scheduled, true)
        {
            return;
        }
        let incarnation = at.incarnation;
        let kind = NodeEvent::Metadata;
        self.queue.put(
            self.now + delay,
            Event::Node {
                node,
                incarnation,
                kind,
            },
        );
    }

    /// Delivers metadata to a broker, sometimes holding back the newest entries.
    pub(crate) fn metadata_arrives(&mut self, node: usize) {
        self.nodes[node].controller_client.metadata_scheduled = false;
        let can_send = !self.is_controller_stopped()
            && !self.net.withholds(
                (Place::Controllers, Place::Broker(node)),
                Defect::NoMetadata,
            )
            && self
                .net
                .carries_response(Place::Broker(node), Place::Controllers);
        if can_send && self.exit_if_ahead(node) {
            return;
        }
        // Occasionally send a snapshot, as if the controller had purged the missing entries.
        let purged = self.rng.chance(10);
        let index = self.controllers.index();
        let up_to = if self.rng.chance(200) {
            index.saturating_sub(self.rng.below(3))
        } else {
            index
        };
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let known = broker.handle().image().index;
        let mut same = true;
        if can_send {
            if known == 0 || purged || known + 100 < index {
                let image = self.controllers.image().clone();
                broker.controller_client().replace_image(image.clone());
                if known > 0 && known < index {
                    self.trace
                        .reach("a broker caught up from a metadata snapshot");
                }
            } else {
                let from = self.controllers.log.partition_point(|(at, _)| *at <= known);
                for (at, records) in &self.controllers.log[from..] {
                    if *at <= up_to {
                        broker.controller_client().apply_records(*at, records);
                    }
                }
            }
            let image = broker.handle().image();
            self.trace.mix(&[2, node as u64, image.index]);
            same = image.index != index || *image == *self.controllers.image();
        }
        let behind = broker.handle().image().index < index;
        if !same {
            let message = format!("broker {node} has a diverged image at index {index}");
            self.violated("consistent-metadata", message);
        }
        if behind {
            let pause = if can_send { 0 } else { 30 * MS };
            let at = self.now + pause + self.rng.between(1, 5) * MS;
            let incarnation = self.nodes[node].incarnation;
            self.nodes[node].controller_client.metadata_scheduled = true;
            let kind = NodeEvent::Metadata;
            self.queue.put(
                at,
                Event::Node {
                    node,
                    incarnation,
                    kind,
                },
            );
        }
        self.pump_soon(node);
    }

    /// Handles a broker's request at the controller.
    pub(crate) fn requested(
        &mut self,
        from: usize,
        incarnation: u32,
        to: Option<usize>,
        request: Request,
    ) {
        if !self
            .net
            .carries_request(Place::Broker(from), Place::Controllers)
        {
            return;
        }
        let active = self.controllers.active.is_some() && to == self.net.controller_node;
        match request {
            Request::Execute { token, command } if active => {
                let event = Event::Commit(Proposal {
                    from,
                    incarnation,
                    token,
                    term: self.controllers.term,
                    at: self.now,
                    command,
                });
                let slow = !self.faults.ended && self.rng.chance(self.params.slow_commands);
                let takes = if slow {
                    self.trace.reach("a command took seconds to commit");
                    self.rng.between(100, 4_000) * MS
                } else {
                    self.rng.between(300, 3_000)
                };
                self.queue.put(self.now + takes, event);
            }
            Request::Execute { token, .. } => {
                let decided = None;
                self.respond(from, incarnation, Response::Executed { token, decided });
            }
            Request::Beat(heartbeat) if active => self.beat(from, incarnation, *heartbeat),
            Request::Beat(_) => self.respond(from, incarnation, Response::NotActive),
        }
    }

    /// Commits a proposed command after its replication delay, unless a failover has lost it.
    pub(crate) fn on_commit_due(&mut self, proposal: Proposal) {
        let Proposal {
            from,
            incarnation,
            token,
            term,
            ..
        } = proposal;
        let same = self.controllers.term == term;
        let is_held = self.net.withholds(
            (Place::Broker(from), Place::Controllers),
            Defect::HeldCommands,
        );
        // The next active controller may have the entry in its log.
        if is_held
            || self.controllers.active.is_none()
            || (same && !self.is_replicated(proposal.at))
        {
            self.queue.put(self.now + 50 * MS, Event::Commit(proposal));
            return;
        }
        // After a failover the entry may or may not survive. The response is lost either way.
        if !same && (term < self.controllers.recovered_term || self.rng.chance(500)) {
            self.trace.reach("a command was lost with its controller");
            return;
        }
        let decided = self.commit(*proposal.command);
        if same {
            let decided = Some(decided);
            self.respond(from, incarnation, Response::Executed { token, decided });
        } else {
            self.trace
                .reach("a command was committed and its response lost");
        }
    }

    fn respond(&mut self, to: usize, incarnation: u32, response: Response) {
        let delay = self.delay(Place::Controllers, Place::Broker(to));
        let event = Event::Response {
            to,
            incarnation,
            response,
        };
        self.queue.put(self.now + delay, event);
    }

    /// Returns the current virtual time as an `Instant`.
    pub(crate) fn instant(&self) -> Instant {
        self.base + Duration::from_micros(self.now)
    }

    fn beat(&mut self, from: usize, incarnation: u32, heartbeat: Heartbeat) {
        let Heartbeat {
            epoch,
            beat,
            probes,
            clock,
        } = heartbeat;
        let id = self.nodes[from].id;
        let now = self.instant();
        self.controllers.sync(now);
        let image = self.controllers.state.image();
        let wanted = image.partitions().any(|(_, record)| record.wants_leader());
        let leads = image.partitions_led_by(id).count();
        let term = self.controllers.term;
        let index = image.index;
        let registered = image.broker(id).map(|broker| broker.epoch);
        let Some(sessions) = &mut self.controllers.sessions else {
            return;
        };
        if registered != Some(epoch) {
            self.respond(from, incarnation, Response::Stale { epoch });
            return;
        }
        if !sessions.has_stream(id) {
            sessions.opened(id, epoch, wanted, now);
        }
        sessions.report(id, epoch, probes);
        sessions.beat(id, epoch, beat, now);
        let may_shut_down = sessions.may_shut_down(id, epoch, leads, index);
        let at = MonotonicMs(self.now / MS);
        let wall = true_time(self.now);
        self.controllers.clocks.vote(at, id, clock);
        let medians = self.controllers.clocks.medians(at, wall, image);
        let state = SessionState {
            connected: true,
            unfenced: image.broker(id).is_some_and(|broker| !broker.fenced),
            may_shut_down,
            term,
        };
        let accepted = Response::HeartbeatAccepted(state, medians);
        self.respond(from, incarnation, accepted);
        self.check_sessions();
    }

    /// Closes a broker's heartbeat stream immediately, as when its process exits but the host stays
    /// up.
    pub(crate) fn session_broke(&mut self, node: usize) {
        if !self
            .net
            .carries_request(Place::Broker(node), Place::Controllers)
        {
            return;
        }
        let id = self.nodes[node].id;
        let now = self.instant();
        let registered = self
            .controllers
            .image()
            .broker(id)
            .map(|broker| broker.epoch);
        if let (Some(sessions), Some(epoch)) = (&mut self.controllers.sessions, registered)
            && sessions.has_stream(id)
        {
            sessions.closed(id, epoch, now);
        }
    }

    /// Simulates the controller's TCP probes of brokers that have no heartbeat stream.
    pub(crate) fn probe_brokers(&mut self) {
        let now = self.instant();
        let Some(sessions) = &self.controllers.sessions else {
            return;
        };
        for (id, epoch, _) in sessions.to_probe() {
            let Some(node) = self.nodes.iter().position(|node| node.id == id) else {
                continue;
            };
            let joined = self
                .net
                .is_connected(Place::Controllers, Place::Broker(node));
            let at = &self.nodes[node];
            let dial = match (joined, &at.broker) {
                (false, _) => Dial::Unknown,
                (true, None) if at.powered_off => Dial::Unknown,
                // The kernel accepts connections even while the process is paused.
                (true, Some(_)) => Dial::Accepted,
                (true, None) => Dial::Refused,
            };
            let probe = Probe {
                answer: dial,
                began: now,
                node_lost: dial == Dial::Refused && self.is_voter(node),
            };
            if let Some(sessions) = &mut self.controllers.sessions {
                sessions.probed(id, epoch, probe, now);
            }
        }
    }

    /// Commits the commands that broker sessions call for, such as fencing and unfencing.
    pub(crate) fn check_sessions(&mut self) {
        let now = self.instant();
        self.controllers.sync(now);
        self.resign_if_due();
        // Loop, because one committed command can make another due.
        for _ in 0..16 {
            let sessions = self.controllers.sessions.as_mut();
            let due = sessions.map_or_else(Vec::new, |sessions| sessions.due(now));
            if due.is_empty() {
                return;
            }
            for due in due {
                self.check_fencing(due.action);
                let Some(sessions) = &self.controllers.sessions else {
                    return;
                };
                let command = sessions.command(due);
                self.when_replicated(self.now, move |world| {
                    world.commit(command);
                    let now = world.instant();
                    if let Some(sessions) = &mut world.controllers.sessions {
                        sessions.proposed(due, true, now);
                    }
                });
            }
        }
    }

    /// Checks that a new controller waits a full session timeout before fencing a broker for missed
    /// heartbeats (guarantee `fast-failover`).
    fn check_fencing(&mut self, action: Action) {
        let Action::Fence(gone) = action else { return };
        let (reached, silent) = match gone {
            FenceReason::StreamBroke => ("a broker was fenced for its broken stream", false),
            FenceReason::Refused => ("a broker was fenced for refusing connections", false),
            FenceReason::Vanished => ("a broker was fenced with its node", false),
            FenceReason::SessionExpired => ("a broker was fenced for missed heartbeats", true),
        };
        self.trace.reach(reached);
        let since = self.controllers.active.unwrap_or(self.now);
        let led = Duration::from_micros(self.now - since);
        if silent && led < Duration::from_micros(self.params.session_timeout) {
            let message = format!("session expired {led:?} after a controller change");
            self.violated("fast-failover", message);
        }
    }

    /// Removes the active controller and schedules the next election after the given time.
    pub(crate) fn controllers_change(&mut self, lasts: Micros) {
        self.controllers.active = None;
        self.controllers.term += 1;
        self.controllers.sessions = None;
        let term = self.controllers.term;
        self.queue.put(self.now + lasts, Event::Elected { term });
        self.trace.reach("the controllers changed their leader");
    }

    pub(crate) fn controllers_elected(&mut self, term: u64) {
        if self.controllers.term != term || self.controllers.active.is_some() {
            return;
        }
        let session = Duration::from_micros(self.params.session_timeout);
        let mut sessions = Sessions::new(Limits::new(session, GRACE), self.instant());
        if self.params.mix.has(Feature::Combined) {
            let Some(node) = self.elect_voter() else {
                return self.queue.put(self.now + 100 * MS, Event::Elected { term });
            };
            sessions.set_node(node);
        }
        self.controllers.active = Some(self.now);
        self.controllers.sessions = Some(sessions);
        self.controllers.resign_after = self.now;
        self.controllers.balancer = Balancer::default();
        let id = Uuid::from_u64_pair(self.rng.draw(), term);
        self.commit(Command::Activate { id });
    }
}

/// Formats a value for the trace, truncated to 400 bytes.
pub(crate) fn show(value: &impl std::fmt::Debug) -> String {
    let mut line = format!("{value:?}");
    if line.len() > 400 {
        line.truncate(line.floor_char_boundary(400));
        line.push('…');
    }
    line
}
