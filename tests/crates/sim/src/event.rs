//! What can happen next, and when.

use std::collections::BTreeMap;

use ottla_metadata::{Command, Outcome, sessions::Beat};
use ottla_types::BrokerEpoch;

use crate::{clients::ClientMessage, groups::GroupMessage, params::Micros};

/// Something that happens at one node, in one life of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeEvent {
    /// A shard takes its turn.
    Turn { shard: usize },
    /// Somebody has to look what the node wants to be sent.
    Pump,
    /// A job of the disk comes to its end.
    Disk { job: u64 },
    /// Regular work.
    Regular,
    /// The node looks after its streams and its link to the controllers.
    Tend,
    /// Logs are recovered.
    Recover,
    /// Metadata arrives.
    Metadata,
    /// Hosted groups take their turn.
    Groups,
    /// The broker begins to read all of its logs.
    Scrub,
}

/// Something that happens.
pub(crate) enum Event {
    Node {
        node: usize,
        life: u32,
        what: NodeEvent,
    },
    /// The head of a replica stream's queue arrives.
    Arrive { conn: u64, to_leader: bool },
    /// A request arrives at the controllers.
    Request {
        from: usize,
        life: u32,
        request: Request,
    },
    /// The controllers' answer arrives.
    Answer {
        to: usize,
        life: u32,
        answer: Answer,
    },
    /// The active controller looks whom to fence.
    Controller,
    /// A period of leadership among the controllers begins.
    Elected { term: u64 },
    /// A command is committed, if its proposer still leads.
    Commit {
        from: usize,
        life: u32,
        token: u64,
        term: u64,
        command: Box<Command>,
    },
    /// Something between clients and brokers arrives.
    Client(ClientMessage),
    /// Something between members of groups and their coordinators arrives.
    Group(GroupMessage),
    /// A planned fault begins.
    Fault { number: usize },
    /// It ends.
    Heal { number: usize },
    /// A process is started.
    Start { node: usize },
    /// Faults are over.
    Calm,
    /// Has all healed?
    Judge,
}

/// What brokers ask of the controllers.
pub(crate) enum Request {
    Execute {
        token: u64,
        command: Box<Command>,
    },
    /// A heartbeat of this registration.
    Beat {
        epoch: BrokerEpoch,
        beat: Beat,
    },
}

/// What the controllers answer.
pub(crate) enum Answer {
    /// `None`: not decided here.
    Executed {
        token: u64,
        decided: Option<(u64, Outcome)>,
    },
    /// A heartbeat was taken.
    Standing { term: u64, may_shut_down: bool },
    /// The registration is not the current one.
    Stale { epoch: BrokerEpoch },
    /// Another one is active.
    NotActive,
}

/// What is to come, in the order of time.
#[derive(Default)]
pub(crate) struct Queue {
    events: BTreeMap<(Micros, u64), Event>,
    number: u64,
}

impl Queue {
    pub(crate) fn put(&mut self, at: Micros, event: Event) {
        self.number += 1;
        self.events.insert((at, self.number), event);
    }

    pub(crate) fn next(&mut self) -> Option<(Micros, Event)> {
        let ((at, _), event) = self.events.pop_first()?;
        Some((at, event))
    }
}
