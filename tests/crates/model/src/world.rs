//! The model state as a few ids, and the memoized state machines behind them.
//!
//! A state refers to its components by interned id: three brokers, the controller and delayed
//! messages. A state machine runs once per distinct component and input; afterwards the transition
//! is a table lookup.

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hash},
    panic,
};

use ottla_invariants::Violation;
use ottla_replication::{Assignment, IsrResponse};
use ottla_types::{BrokerEpoch, Levels};

use crate::{
    cluster::{BROKERS, Found, Loss},
    controller::{Controller, Event},
    facts::{NodeFacts, RecordFacts},
    interner::{FastHasher, Interner, SummaryInterner},
    node::{Entry, Input, Node},
    rules::Rules,
};

mod successors;

/// Maximum number of delayed messages in flight at the same time.
const LATE_MAX: usize = 2;

/// A cluster state, as the interned ids of its components.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) controller: u32,
    pub(crate) nodes: [u32; 3],
    /// For each broker, the id of its queue of undelivered metadata updates.
    unread: [u32; 3],
    /// Ids of delayed messages in ascending order; zero marks an empty slot.
    late: [u32; LATE_MAX],
    /// Id of the longest log prefix that any leader has committed.
    pub(crate) committed: u32,
    produced: u8,
    stopped: u8,
    delayed_count: u8,
    demotions: u8,
    disconnects: u8,
    disk_faults: u8,
}

/// A delayed message and its recipient.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Late {
    Nothing,
    ToBroker(usize, Input),
    ToController(Event),
}

/// A step of one broker, or a message exchange between two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    Learn,
    Produce,
    Flush,
    LagTimeout,
    Answer,
    Deliver,
    Withdraw,
    Forget,
    Stop(Loss),
    Start(BrokerEpoch),
    StartUnopened,
    Subscribe,
    Replicate,
    Report,
}

/// A controller action concerning one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ControllerAction {
    Disconnect(usize),
    Fence(usize),
    Unfence(usize),
    Demote(usize),
    Reinstate(usize),
    Register(usize, Found),
    FailDisk(usize),
    ReportOpened(usize),
    Alter(usize),
    AlterLate,
}

#[derive(Clone, Copy)]
struct ActionResult {
    controller: u32,
    assignment: u32,
    answer: u32,
}

type Memo<K, V> = HashMap<K, V, BuildHasherDefault<FastHasher>>;

/// All interned components and memoized transitions.
pub(crate) struct World {
    rules: Rules,
    pub(crate) nodes: SummaryInterner<Node, NodeFacts>,
    pub(crate) controllers: SummaryInterner<Controller, RecordFacts>,
    pub(crate) logs: Interner<Vec<Entry>>,
    late_messages: Interner<Late>,
    assignments: Interner<Assignment>,
    unread: Interner<Vec<u32>>,
    answers: Interner<Option<IsrResponse>>,
    steps: Memo<(Step, u32, u32), (u32, u32)>,
    action_results: Memo<(ControllerAction, u32, u32), ActionResult>,
}

impl World {
    pub(crate) fn new(rules: Rules) -> (World, State) {
        let mut world = World {
            rules,
            nodes: SummaryInterner::default(),
            controllers: SummaryInterner::default(),
            logs: Interner::default(),
            late_messages: Interner::default(),
            assignments: Interner::default(),
            unread: Interner::default(),
            answers: Interner::default(),
            steps: Memo::default(),
            action_results: Memo::default(),
        };
        let controller = Controller::new(&rules, Levels::STABLE.max);
        let first = controller.assignment();
        let nodes = BROKERS.map(|id| {
            let mut node = Node::new(id, controller.incarnation(id), &rules);
            let learned = node.step(&rules, &Input::Assignment(first.clone()));
            learned.expect("the initial assignment is valid");
            world.nodes.intern(node)
        });
        world.late_messages.intern(Late::Nothing);
        world.answers.intern(None);
        world.assignments.intern(first);
        let state = State {
            controller: world.controllers.intern(controller),
            nodes,
            unread: [world.unread.intern(Vec::new()).0; 3],
            late: [0; LATE_MAX],
            committed: world.logs.intern(Vec::new()).0,
            produced: 0,
            stopped: 0,
            delayed_count: 0,
            demotions: 0,
            disconnects: 0,
            disk_faults: 0,
        };
        (world, state)
    }

    pub(crate) fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the numbers of distinct broker states, controller states and state machine
    /// executions.
    pub(crate) fn parts(&self) -> [usize; 3] {
        let runs = self.steps.len() + self.action_results.len();
        [self.nodes.len(), self.controllers.len(), runs]
    }

    pub(crate) fn node(&self, state: &State, at: usize) -> &Node {
        self.nodes.get(state.nodes[at])
    }

    /// Drops ISR proposals with a stale epoch. The controller can only reject them, which gives the
    /// leader no information beyond the metadata update.
    fn forget_outdated(&mut self, next: &mut State) {
        let record = self.controllers.facts(next.controller);
        let current = (record.leader_epoch, record.partition_epoch);
        for node in &mut next.nodes {
            let proposal = self.nodes.facts(*node).proposal;
            if proposal.is_some_and(|version| version != current) {
                let done = self.step(Step::Forget, *node, 0);
                *node = done.expect("dropping a proposal cannot fail").0;
            }
        }
    }

    /// Runs a broker step, or returns its memoized result.
    fn step(&mut self, step: Step, one: u32, other: u32) -> Result<(u32, u32), Violation> {
        if let Some(known) = self.steps.get(&(step, one, other)) {
            return Ok(*known);
        }
        // Report a panic in a state machine as a violation, so that it gets a counterexample.
        let run = panic::AssertUnwindSafe(|| self.run(step, one, other));
        let done = panic::catch_unwind(run).unwrap_or_else(|payload| {
            let message = payload.downcast_ref::<String>().map_or("", String::as_str);
            Err(Violation::new("panic", message))
        })?;
        self.steps.insert((step, one, other), done);
        Ok(done)
    }

    fn run(&mut self, step: Step, one: u32, other: u32) -> Result<(u32, u32), Violation> {
        let mut node = self.nodes.get(one).clone();
        let mut done = (one, other);
        let input = match step {
            Step::Learn => Some(Input::Assignment(self.assignments.get(other).clone())),
            Step::Produce => Some(Input::Produce),
            Step::Flush => Some(Input::Flush),
            Step::LagTimeout => Some(Input::LagTimeout),
            Step::Stop(loss) => Some(Input::Stop(loss)),
            Step::Start(incarnation) => Some(Input::Start(incarnation)),
            Step::StartUnopened => Some(Input::StartUnopened),
            Step::Answer => node.complete_proposal(self.answers.get(other).clone()),
            Step::Forget => node.complete_proposal(None),
            Step::Withdraw => node.complete_proposal(Some(IsrResponse::Unknown)),
            Step::Deliver => match self.late_messages.get(other) {
                Late::ToBroker(_, input) => Some(input.clone()),
                Late::Nothing | Late::ToController(_) => None,
            },
            Step::Subscribe | Step::Report | Step::Replicate => {
                done.1 = self.exchange(step, &mut node, other)?;
                None
            }
        };
        if let Some(input) = input {
            node.step(&self.rules, &input)?;
        }
        if matches!(step, Step::Start(_)) {
            let newest = self.assignments.get(other).clone();
            node.step(&self.rules, &Input::Assignment(newest))?;
        }
        done.0 = self.nodes.intern(node);
        Ok(done)
    }

    /// Delivers one message between two brokers, and the reply if there is one.
    fn exchange(&mut self, step: Step, sender: &mut Node, receiver: u32) -> Result<u32, Violation> {
        let mut receiver = self.nodes.get(receiver).clone();
        let message = match step {
            Step::Subscribe => sender.subscribe(),
            Step::Report => sender.report(),
            _ => sender.frame(receiver.id, receiver.log.len()),
        };
        if let Some(message) = message
            && let Some(reply) = receiver.step(&self.rules, &message)?
        {
            sender.step(&self.rules, &Input::Frame(reply))?;
        }
        Ok(self.nodes.intern(receiver))
    }

    /// Applies a controller action. Returns the next state and the response id, or `None` if that
    /// state exceeds the bounds.
    fn controller_action(
        &mut self,
        from: &State,
        controller_action: ControllerAction,
        about: u32,
    ) -> Option<(State, u32)> {
        let key = (controller_action, from.controller, about);
        let result = match self.action_results.get(&key) {
            Some(known) => *known,
            None => {
                let result = self.decide(from.controller, controller_action, about);
                self.action_results.insert(key, result);
                result
            }
        };
        let before = self.controllers.facts(from.controller);
        let after = self.controllers.facts(result.controller);
        let bounds = &self.rules.bounds;
        if after.leader_epoch.get() > i32::from(bounds.leader_changes)
            || after.partition_epoch.get() > i32::from(bounds.versions)
        {
            return None;
        }
        let same_epoch = before.leader_epoch == after.leader_epoch;
        let leader = after.leader;
        let same_version = before.partition_epoch == after.partition_epoch;
        let mut next = *from;
        next.controller = result.controller;
        if result.controller != from.controller {
            for at in 0..BROKERS.len() {
                let concerned = !same_epoch || leader == Some(at);
                if concerned && self.nodes.facts(from.nodes[at]).is_up {
                    next.unread[at] =
                        self.queue_update(next.unread[at], result.assignment, same_version);
                }
            }
        }
        Some((next, result.answer))
    }

    fn decide(
        &mut self,
        controller: u32,
        controller_action: ControllerAction,
        about: u32,
    ) -> ActionResult {
        let mut controller = self.controllers.get(controller).clone();
        let event = match controller_action {
            ControllerAction::Disconnect(at) => Event::Disconnect(BROKERS[at]),
            ControllerAction::Fence(at) => Event::Fence(BROKERS[at]),
            ControllerAction::Unfence(at) => Event::Unfence(BROKERS[at]),
            ControllerAction::Demote(at) => Event::Demote(BROKERS[at]),
            ControllerAction::Reinstate(at) => Event::Reinstate(BROKERS[at]),
            ControllerAction::Register(at, found) => {
                Event::Register(BROKERS[at], self.nodes.get(about).loss, found)
            }
            ControllerAction::FailDisk(at) => Event::FailDisk(BROKERS[at]),
            ControllerAction::ReportOpened(at) => Event::ReportOpened(BROKERS[at]),
            ControllerAction::Alter(_) => {
                let proposed = self.nodes.get(about).propose();
                proposed.expect("the broker has a pending proposal")
            }
            ControllerAction::AlterLate => match self.late_messages.get(about) {
                Late::ToController(event) => event.clone(),
                Late::Nothing | Late::ToBroker(..) => unreachable!("not for the controller"),
            },
        };
        let answer = controller.handle(&self.rules, &event);
        let assignment = controller.assignment();
        ActionResult {
            controller: self.controllers.intern(controller),
            assignment: self.assignments.intern(assignment).0,
            answer: self.answers.intern(answer).0,
        }
    }

    /// Queues a metadata update for a broker. It replaces the last queued update if only broker
    /// registrations changed.
    fn queue_update(&mut self, unread: u32, assignment: u32, same_version: bool) -> u32 {
        let mut versions = self.unread.get(unread).clone();
        if versions.last() == Some(&assignment) {
            return unread;
        }
        if same_version {
            versions.pop();
        }
        versions.push(assignment);
        self.unread.intern(versions).0
    }
}
