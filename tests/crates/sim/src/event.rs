//! Simulation events and the time-ordered event queue.

mod client;
mod group;

use std::collections::BTreeMap;

use ottla_controller_client::SessionState;
use ottla_metadata::{Command, Outcome, detector::Probes, sessions::Beat};
use ottla_types::BrokerEpoch;

use crate::{net::Place, params::Micros};

pub(crate) use self::{
    client::{ClientMessage, Fetched},
    group::{GroupMessage, GroupRequest, Reply},
};

/// A deferred change of the simulation state `W`.
pub(crate) type Action<W> = Box<dyn FnOnce(&mut W)>;

/// An event for one incarnation of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeEvent {
    /// A shard processes its mailbox and timers.
    ShardStep {
        shard: usize,
    },
    /// The simulator collects the broker's outgoing messages and disk jobs.
    Pump,
    /// A disk job completes.
    Disk {
        job: u64,
    },
    /// The broker polls its replica streams and its controller client.
    Poll,
    Recover,
    /// The broker receives metadata from the controller.
    Metadata,
    /// The group and transaction coordinators run one step.
    Groups,
}

/// A simulation event.
pub(crate) enum Event<W> {
    Node {
        node: usize,
        incarnation: u32,
        kind: NodeEvent,
    },
    /// The next message on a replica stream arrives.
    Arrive { conn: u64, to_leader: bool },
    /// A broker's request arrives at the controller.
    Request {
        from: usize,
        incarnation: u32,
        /// The node to which it was sent, if controllers are combined with brokers.
        to: Option<usize>,
        request: Request,
    },
    /// A controller response arrives at a broker.
    Response {
        to: usize,
        incarnation: u32,
        response: Response,
    },
    /// The active controller checks broker sessions for fencing.
    Controller,
    /// A new active controller is elected.
    Elected { term: u64 },
    /// A proposed metadata command finishes replicating in the quorum.
    Commit(Proposal),
    /// A producer or consumer timer fires, or a message arrives.
    Client(ClientMessage),
    /// A group member's timer fires, or a group request or response arrives.
    Group(GroupMessage),
    /// A timer or message of a task arrives at the given place.
    Action(Place, Action<W>),
    /// A planned fault begins.
    Fault { number: usize },
    /// A planned fault ends.
    Heal { number: usize },
    /// A broker process starts.
    Start { node: usize },
    /// Fault injection ends.
    EndFaults,
    /// The simulator checks whether the cluster has converged after the faults.
    CheckConvergence,
}

/// A broker's command that the active controller has appended to its log.
pub(crate) struct Proposal {
    pub(crate) from: usize,
    pub(crate) incarnation: u32,
    pub(crate) token: u64,
    pub(crate) term: u64,
    pub(crate) at: Micros,
    pub(crate) command: Box<Command>,
}

/// A request from a broker to the controller.
pub(crate) enum Request {
    Execute { token: u64, command: Box<Command> },
    Beat(Box<Heartbeat>),
}

/// A broker heartbeat for the given broker epoch.
pub(crate) struct Heartbeat {
    pub(crate) epoch: BrokerEpoch,
    pub(crate) beat: Beat,
    pub(crate) probes: Probes,
    pub(crate) clock: ottla_types::ClockReading,
}

/// A response from the controller to a broker.
pub(crate) enum Response {
    /// A command's log index and outcome, or `None` if no controller was active.
    Executed {
        token: u64,
        decided: Option<(u64, Outcome)>,
    },
    /// The heartbeat was accepted.
    HeartbeatAccepted(SessionState, Option<ottla_metadata::clock::Medians>),
    /// The heartbeat's broker epoch is stale.
    Stale { epoch: BrokerEpoch },
    /// The heartbeat reached a controller that is not active.
    NotActive,
}

/// Pending events, ordered by time and then by insertion.
pub(crate) struct Queue<W> {
    events: BTreeMap<(Micros, u64), Event<W>>,
    number: u64,
    /// The events that came due at each paused node.
    pub(crate) held: BTreeMap<usize, Vec<Event<W>>>,
}

impl<W> Queue<W> {
    pub(crate) fn new() -> Queue<W> {
        Queue {
            events: BTreeMap::new(),
            number: 0,
            held: BTreeMap::new(),
        }
    }

    pub(crate) fn put(&mut self, at: Micros, event: Event<W>) {
        self.number += 1;
        self.events.insert((at, self.number), event);
    }

    pub(crate) fn next_time(&self) -> Option<Micros> {
        self.events.keys().next().map(|(at, _)| *at)
    }

    /// Returns the next event, unless that is after `until`.
    pub(crate) fn next(&mut self, until: Micros) -> Option<(Micros, Event<W>)> {
        let ((at, _), event) = self
            .events
            .first_entry()
            .filter(|first| first.key().0 <= until)?
            .remove_entry();
        Some((at, event))
    }
}
