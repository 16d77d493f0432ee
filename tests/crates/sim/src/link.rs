//! The simulated transport of a broker's controller link: registration, heartbeats, ISR proposals
//! and reports.

use ottla_link::Subject;
use ottla_metadata::{Command, CommandError, Outcome};
use ottla_types::MonotonicMs;
use uuid::Uuid;

use crate::{
    event::{Answer, Event, Request},
    net::Place,
    params::{MS, Micros, SECOND},
    world::World,
};

const HEARTBEAT: Micros = 500 * MS;
const REGISTER_AGAIN: Micros = SECOND;
const PROPOSAL_LOST: &str = "nobody knew what became of a proposal";

impl World {
    pub(crate) fn ask(&mut self, node: usize, request: Request) {
        // Power failed during this step, so the broker never sent its output.
        if self.nodes[node].files.is_off() {
            return;
        }
        let delay = self.net.delay(&mut self.rng, &self.params);
        let event = Event::Request {
            from: node,
            life: self.nodes[node].life,
            request,
        };
        self.queue.put(self.now + delay, event);
    }

    /// Sends the broker's registration or heartbeat if one is due.
    pub(crate) fn tend_link(&mut self, node: usize) {
        let now = self.now;
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        if let Some(registration) = broker.link().pending_registration() {
            let link = &self.nodes[node].link;
            let waits = link.registering.is_some_and(|(_, incarnation, sent)| {
                incarnation == registration.incarnation && now < sent + REGISTER_AGAIN
            });
            if waits || now < link.not_before {
                return;
            }
            let (token, incarnation) = (self.new_id(), registration.incarnation);
            self.nodes[node].link.registering = Some((token, incarnation, now));
            let command = Box::new(Command::RegisterBroker(registration));
            self.ask(node, Request::Execute { token, command });
            return;
        }
        self.heartbeat(node);
    }

    fn heartbeat(&mut self, node: usize) {
        let at = &self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let Some(epoch) = broker.link().broker_epoch() else {
            return;
        };
        let beat = broker.link().heartbeat();
        let due = self.now >= at.link.last_beat + HEARTBEAT;
        let news = at.link.said.as_ref() != Some(&beat);
        let elsewhere = at.link.term != self.controllers.term
            && self.now >= at.link.last_beat + 20 * MS
            && self.net.joins(Place::Broker(node), Place::Controllers);
        if !(due || news || elsewhere) {
            return;
        }
        let link = &mut self.nodes[node].link;
        link.last_beat = self.now;
        link.said = Some(beat.clone());
        self.ask(node, Request::Beat { epoch, beat });
    }

    /// Sends the commands in a broker's outbox to the controller, and times out earlier ones.
    pub(crate) fn poll_outbox(&mut self, node: usize) {
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        for (id, command) in broker.link().poll_outbox(MonotonicMs(self.now / MS)) {
            self.check_report(&command);
            let (token, command) = (self.new_id(), Box::new(command));
            let timed_out = self.nodes[node].link.outbox.insert(id.subject, (token, id));
            if timed_out.is_some() && id.subject == Subject::Isr {
                self.trace.reach(PROPOSAL_LOST);
            }
            self.ask(node, Request::Execute { token, command });
        }
    }

    /// Handles a controller response at a broker.
    pub(crate) fn answered(&mut self, node: usize, answer: Answer) {
        if !self.net.passes(Place::Controllers, Place::Broker(node)) {
            return;
        }
        let Some(link) = self.nodes[node]
            .broker
            .as_ref()
            .map(|broker| broker.link().clone())
        else {
            return;
        };
        match answer {
            Answer::Executed { token, decided } => self.executed(node, token, decided),
            Answer::Standing(state) => {
                self.nodes[node].link.term = state.term;
                link.on_heartbeat_accepted(state);
            }
            Answer::Stale { epoch } => {
                link.on_registration_stale(epoch);
                self.trace.reach("a registration was stale");
            }
            Answer::NotActive => {
                self.nodes[node].link.last_beat = self.now.saturating_sub(HEARTBEAT - 30 * MS);
            }
        }
        self.pump_soon(node);
    }

    fn executed(&mut self, node: usize, token: u64, decided: Option<(u64, Outcome)>) {
        let at = &mut self.nodes[node];
        if let Some((known, incarnation, _)) = at.link.registering
            && known == token
        {
            at.link.registering = None;
            at.link.not_before = self.now + 20 * MS;
            self.registered(node, incarnation, decided);
            return;
        }
        if let Some(&(_, id)) = at.link.outbox.values().find(|(sent, _)| *sent == token)
            && let Some(broker) = &at.broker
        {
            at.link.outbox.remove(&id.subject);
            if decided.is_none() && id.subject == Subject::Isr {
                self.trace.reach(PROPOSAL_LOST);
            }
            broker
                .link()
                .on_outbox_response(MonotonicMs(self.now / MS), id, decided);
            return;
        }
        at.link.commands.on_response(self.now, token, decided);
    }

    fn registered(&mut self, node: usize, incarnation: Uuid, decided: Option<(u64, Outcome)>) {
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        match decided {
            Some((_, Outcome::Registered { broker_epoch })) => {
                broker.on_registered(incarnation, broker_epoch);
                let id = self.nodes[node].id;
                self.trace.line(self.now, || {
                    format!("broker {id} registered as {broker_epoch}")
                });
            }
            Some((_, Outcome::Refused(CommandError::RegisteredSince { present }))) => {
                self.trace
                    .reach("a registration had another one to replace");
                broker.link().on_registration_conflict(incarnation, present);
                self.nodes[node].link.not_before = self.now;
            }
            Some((_, outcome)) => {
                self.trace.reach("a registration was refused");
                let id = self.nodes[node].id;
                self.trace.line(self.now, || {
                    format!("broker {id} not registered: {outcome:?}")
                });
                self.nodes[node].link.not_before = self.now + 250 * MS;
            }
            None => {}
        }
    }
}
