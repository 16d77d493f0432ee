//! The simulated transport of a broker's controller link: registration, heartbeats, ISR proposals
//! and reports.

use ottla_metadata::{Command, CommandError, Outcome, sessions::Beat};
use uuid::Uuid;

use crate::{
    event::{Answer, Event, Request},
    net::Place,
    node::Proposing,
    params::{MS, Micros, SECOND},
    world::World,
};

const HEARTBEAT: Micros = 500 * MS;
const REGISTER_AGAIN: Micros = SECOND;
const PROPOSAL_LIMIT: Micros = 2 * SECOND;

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
        if let Some(registration) = broker.unregistered() {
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
        if self.nodes[node].recovered && broker.is_fed() && !self.nodes[node].link.ready {
            broker.keep_cluster_id();
            self.nodes[node].link.ready = true;
        }
        self.heartbeat(node);
        self.watch_proposals(node);
    }

    fn heartbeat(&mut self, node: usize) {
        let at = &self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let Some((epoch, _)) = broker.registration() else {
            return;
        };
        let disk = broker.disk_state();
        let ready = at.link.ready && disk.offline_directories.is_empty();
        let says = (broker.image().index, ready, disk.clone());
        let due = self.now >= at.link.last_beat + HEARTBEAT;
        let news = at.link.said.as_ref() != Some(&says);
        let elsewhere = at.link.term != self.controllers.term
            && self.now >= at.link.last_beat + 20 * MS
            && self.net.joins(Place::Broker(node), Place::Controllers);
        if !(due || news || elsewhere) {
            return;
        }
        let beat = Beat {
            metadata_index: says.0,
            ready,
            want_shutdown: at.link.want_shutdown,
            offline_directories: disk.offline_directories,
            no_space: disk.no_space,
        };
        let link = &mut self.nodes[node].link;
        link.last_beat = self.now;
        link.said = Some(says);
        self.ask(node, Request::Beat { epoch, beat });
    }

    /// Sends the broker's pending ISR proposals and replica reports to the controller.
    pub(crate) fn send_proposals(&mut self, node: usize) {
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let link = &self.nodes[node].link;
        let reports = match &link.reporting {
            None => broker.take_log_reports(),
            // Resend reports whose request timed out.
            Some((_, reports, sent)) if self.now >= sent + PROPOSAL_LIMIT => Some(reports.clone()),
            Some(_) => None,
        };
        let proposals = if link.proposing.is_none() {
            broker.take_proposals()
        } else {
            None
        };
        if let Some(command) = reports {
            if self.nodes[node].link.reporting.is_none() {
                self.check_report(&command);
            }
            let token = self.new_id();
            self.nodes[node].link.reporting = Some((token, command.clone(), self.now));
            let command = Box::new(command);
            self.ask(node, Request::Execute { token, command });
        }
        let Some((command, proposals)) = proposals else {
            return;
        };
        let token = self.new_id();
        self.nodes[node].link.proposing = Some(Proposing {
            proposals,
            token,
            sent: self.now,
            decided: None,
        });
        if let Some(command) = command {
            let command = Box::new(command);
            self.ask(node, Request::Execute { token, command });
        }
    }

    /// Completes ISR proposals once the broker's image includes the result, or when they time out.
    pub(crate) fn watch_proposals(&mut self, node: usize) {
        let at = &mut self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let Some(proposing) = &at.link.proposing else {
            return;
        };
        let index = broker.image().index;
        let there = proposing.decided.as_ref().is_some_and(|(at, outcome)| {
            index >= *at || !matches!(outcome, Outcome::AlteredPartitions(_))
        });
        if !there && self.now < proposing.sent + PROPOSAL_LIMIT {
            return;
        }
        if let Some(proposing) = at.link.proposing.take() {
            let decided = proposing
                .decided
                .filter(|_| there)
                .map(|(_, outcome)| outcome);
            if decided.is_none() {
                self.trace.reach("nobody knew what became of a proposal");
            }
            broker.answer_proposals(proposing.proposals, decided);
        }
        self.pump_soon(node);
    }

    /// Handles a controller response at a broker.
    pub(crate) fn answered(&mut self, node: usize, answer: Answer) {
        if !self.net.passes(Place::Controllers, Place::Broker(node)) {
            return;
        }
        let now = self.now;
        match answer {
            Answer::Executed { token, decided } => self.executed(node, token, decided),
            Answer::Standing {
                term,
                may_shut_down,
            } => {
                let link = &mut self.nodes[node].link;
                link.term = term;
                if link.want_shutdown && may_shut_down {
                    self.stop_now(node);
                }
            }
            Answer::Stale { epoch } => {
                if let Some(broker) = &self.nodes[node].broker {
                    broker.registration_is_stale(epoch);
                    self.trace.reach("a registration was stale");
                }
            }
            Answer::NotActive => {
                let link = &mut self.nodes[node].link;
                link.last_beat = now.saturating_sub(HEARTBEAT - 30 * MS);
            }
        }
        if self.nodes[node].broker.is_some() {
            self.pump_soon(node);
        }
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
        if decided.is_some() {
            at.link.reporting.take_if(|reporting| reporting.0 == token);
        }
        if let Some(proposing) = at.link.proposing.as_mut()
            && proposing.token == token
        {
            match decided {
                Some(decided) => proposing.decided = Some(decided),
                // No controller was active: expire this attempt so that the broker retries.
                None => {
                    proposing.sent = proposing.sent.min(self.now.saturating_sub(PROPOSAL_LIMIT))
                }
            }
            self.watch_proposals(node);
            return;
        }
        self.who_leads(node, token, decided);
    }

    fn registered(&mut self, node: usize, incarnation: Uuid, decided: Option<(u64, Outcome)>) {
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        match decided {
            Some((_, Outcome::Registered { broker_epoch })) => {
                broker.registered(incarnation, broker_epoch);
                let id = self.nodes[node].id;
                self.trace.line(self.now, || {
                    format!("broker {id} registered as {broker_epoch}")
                });
            }
            Some((_, Outcome::Refused(CommandError::RegisteredSince { present }))) => {
                self.trace
                    .reach("a registration had another one to replace");
                broker.registration_replaces(incarnation, present);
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
