//! The simulated transport of a broker's controller client: registration, heartbeats, ISR proposals
//! and reports.

use std::sync::mpsc;

use uuid::Uuid;

use ottla_controller_client::Subject;
use ottla_metadata::{Command, CommandError, Outcome};
use ottla_types::MonotonicMs;

use crate::{
    event::{Event, Heartbeat, Request, Response},
    net::Place,
    params::{MS, Micros, SECOND},
    world::World,
};

/// `broker.heartbeat.interval.ms`.
const HEARTBEAT: Micros = 200 * MS;
const COMMAND_TIMEOUT: Micros = 2 * SECOND;
const REGISTRATION_TIMEOUT: Micros = SECOND;
const PROPOSAL_LOST: &str = "an isr proposal had an unknown outcome";

impl World {
    /// Sends a broker's new controller commands and retries, and expires those past their deadline.
    pub(crate) fn send_commands(&mut self, node: usize) {
        let at = &mut self.nodes[node];
        let mut pending = std::mem::take(&mut at.controller_client.commands.pending);
        pending.extend(
            at.controller_client
                .commands
                .submitted
                .iter()
                .flat_map(mpsc::Receiver::try_iter),
        );
        pending.retain(|call| at.deadline(0) < call.deadline);
        for call in &mut pending {
            if call.send_at <= self.now {
                let token = self.new_id();
                let command = Box::new(call.command.clone());
                call.token = Some(token);
                call.send_at = self.now + COMMAND_TIMEOUT;
                if matches!(*command, Command::Barrier) {
                    self.trace
                        .reach("a leader checked its leadership with the controller");
                }
                self.send_to_controller(node, Request::Execute { token, command });
            }
        }
        self.nodes[node].controller_client.commands.pending = pending;
    }

    pub(crate) fn send_to_controller(&mut self, node: usize, request: Request) {
        // Power failed during this step, so the broker never sent its output.
        if self.nodes[node].is_off() {
            return;
        }
        let delay = self.delay(Place::Broker(node), Place::Controllers);
        let event = Event::Request {
            from: node,
            incarnation: self.nodes[node].incarnation,
            to: self.net.controller_node,
            request,
        };
        self.queue.put(self.now + delay, event);
    }

    /// Sends the broker's registration or heartbeat if one is due.
    pub(crate) fn poll_link(&mut self, node: usize) {
        let now = self.now;
        let timeout = self.params.session_timeout;
        let is_overdue = |accepted_at: &mut Micros| now > *accepted_at + timeout;
        let has_timed_out = self.nodes[node]
            .controller_client
            .accepted_at
            .take_if(is_overdue)
            .is_some();
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        if has_timed_out {
            broker.controller_client().on_session_closed();
        }
        if let Some(registration) = broker.controller_client().pending_registration() {
            let controller_client = &self.nodes[node].controller_client;
            let waits = controller_client
                .registering
                .is_some_and(|(_, incarnation_id, sent)| {
                    incarnation_id == registration.incarnation && now < sent + REGISTRATION_TIMEOUT
                });
            if waits || now < controller_client.not_before {
                return;
            }
            // A process that registers again first closes its heartbeat stream.
            if self.nodes[node]
                .controller_client
                .last_status
                .take()
                .is_some()
            {
                self.session_broke(node);
            }
            let token = self.new_id();
            let incarnation_id = registration.incarnation;
            self.nodes[node].controller_client.registering = Some((token, incarnation_id, now));
            let command = Box::new(Command::RegisterBroker(registration));
            self.send_to_controller(node, Request::Execute { token, command });
            return;
        }
        self.heartbeat(node);
    }

    fn heartbeat(&mut self, node: usize) {
        let at = &self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let Some(epoch) = broker.controller_client().broker_epoch() else {
            return;
        };
        let beat = broker.controller_client().heartbeat();
        let due = self.now >= at.controller_client.last_beat + HEARTBEAT;
        let changed = at.controller_client.last_status.as_ref() != Some(&beat);
        let controller_changed = at.controller_client.term != self.controllers.term
            && self.now >= at.controller_client.last_beat + 20 * MS
            && self
                .net
                .is_connected(Place::Broker(node), Place::Controllers);
        if !(due || changed || controller_changed) {
            return;
        }
        let heartbeat = Heartbeat {
            epoch,
            beat: beat.clone(),
            probes: broker.controller_client().probes(),
            clock: broker.controller_client().clock_reading(),
        };
        let controller_client = &mut self.nodes[node].controller_client;
        controller_client.last_beat = self.now;
        controller_client.last_status = Some(beat);
        self.send_to_controller(node, Request::Beat(Box::new(heartbeat)));
    }

    /// Sends the commands in a broker's outbox to the controller, and times out earlier ones.
    pub(crate) fn poll_outbox(&mut self, node: usize) {
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        for (id, command) in broker
            .controller_client()
            .poll_outbox(MonotonicMs(self.now / MS))
        {
            self.checker().check_report(&command);
            let token = self.new_id();
            let command = Box::new(command);
            let timed_out = self.nodes[node]
                .controller_client
                .outbox
                .insert(id.subject, (token, id));
            if timed_out.is_some() && id.subject == Subject::Isr {
                self.trace.reach(PROPOSAL_LOST);
            }
            self.send_to_controller(node, Request::Execute { token, command });
        }
    }

    /// Handles a controller response at a broker.
    pub(crate) fn on_controller_response(&mut self, node: usize, response: Response) {
        if !self
            .net
            .carries_response(Place::Broker(node), Place::Controllers)
        {
            return;
        }
        let Some(controller_client) = self.nodes[node]
            .broker
            .as_ref()
            .map(|broker| broker.controller_client().clone())
        else {
            return;
        };
        match response {
            Response::Executed { token, decided } => self.on_command_response(node, token, decided),
            Response::HeartbeatAccepted(state, medians) => {
                if let Some(medians) = medians {
                    controller_client.on_clock_medians(medians);
                }
                self.nodes[node].controller_client.term = state.term;
                self.nodes[node].controller_client.accepted_at = Some(self.now);
                controller_client.on_heartbeat_accepted(state);
            }
            Response::Stale { epoch } => {
                controller_client.on_registration_stale(epoch);
                self.trace.reach("a registration was stale");
            }
            Response::NotActive => {
                self.nodes[node].controller_client.last_beat =
                    self.now.saturating_sub(HEARTBEAT - 30 * MS);
            }
        }
        self.pump_soon(node);
    }

    fn on_command_response(&mut self, node: usize, token: u64, decided: Option<(u64, Outcome)>) {
        let at = &mut self.nodes[node];
        if let Some((known, incarnation_id, _)) = at.controller_client.registering
            && known == token
        {
            at.controller_client.registering = None;
            at.controller_client.not_before = self.now + 20 * MS;
            self.on_registration_response(node, incarnation_id, decided);
            return;
        }
        if let Some(&(_, id)) = at
            .controller_client
            .outbox
            .values()
            .find(|(sent, _)| *sent == token)
            && let Some(broker) = &at.broker
        {
            at.controller_client.outbox.remove(&id.subject);
            if decided.is_none() && id.subject == Subject::Isr {
                self.trace.reach(PROPOSAL_LOST);
            }
            broker
                .controller_client()
                .on_outbox_response(MonotonicMs(self.now / MS), id, decided);
            return;
        }
        at.controller_client
            .commands
            .on_response(self.now, token, decided);
    }

    fn on_registration_response(
        &mut self,
        node: usize,
        incarnation_id: Uuid,
        decided: Option<(u64, Outcome)>,
    ) {
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        match decided {
            Some((_, Outcome::Registered { broker_epoch })) => {
                broker.on_registered(incarnation_id, broker_epoch);
                let id = self.nodes[node].id;
                self.trace.line(self.now, || {
                    format!("broker {id} registered as {broker_epoch}")
                });
            }
            Some((_, Outcome::Refused(CommandError::RegisteredSince { present }))) => {
                self.trace
                    .reach("a registration conflicted with a newer one");
                broker
                    .controller_client()
                    .on_registration_conflict(incarnation_id, present);
                self.nodes[node].controller_client.not_before = self.now;
            }
            Some((_, Outcome::Refused(CommandError::PolicyViolation(_)))) => {
                self.replace_decommissioned(node)
            }
            Some((_, outcome)) => {
                self.trace.reach("a registration was rejected");
                let id = self.nodes[node].id;
                self.trace.line(self.now, || {
                    format!("broker {id} not registered: {outcome:?}")
                });
                self.nodes[node].controller_client.not_before = self.now + 250 * MS;
            }
            None => {}
        }
    }
}
