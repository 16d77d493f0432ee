//! The checks of the guarantees, one subject per file. They read the cluster, and cannot change it.

mod alarms;
mod compaction;
mod failed_disks;
pub(crate) mod groups;
mod isr;
mod metadata;
mod progress;
mod remote_logs;
mod replicas;
mod restarts;
mod strays;
pub(crate) mod transactions;
mod truncation;

use ottla_invariants::{Committed, Violation, Watch};
use ottla_types::PartitionId;

use self::{compaction::model::Compaction, progress::Progress, remote_logs::RemoteLogs};
use crate::{
    node::{Node, leading_node},
    params::{Micros, Params},
    state::{
        bucket::Objects,
        clients::Clients,
        controllers::Controllers,
        faults::{Injection, Losses},
        groups::Groups,
        replicas::ReplicaStates,
        transactions::Transactions,
    },
    trace::Trace,
};

/// What the checks remember between events.
#[derive(Default)]
pub(crate) struct Checks {
    pub(crate) seen: ReplicaStates,
    pub(crate) watch: Watch,
    pub(crate) committed: Committed,
    pub(crate) losses: Losses,
    pub(crate) compaction: Option<Compaction>,
    progress: Progress,
    remote: RemoteLogs,
}

impl Checks {
    pub(crate) fn new(params: &Params) -> Checks {
        Checks {
            compaction: Compaction::new(params),
            ..Checks::default()
        }
    }
}

/// A change that a broker made to a log. Some faults and client requests are triggered by these
/// changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogChange {
    BecameLeader(PartitionId),
    Truncated,
    Emptied,
    Rolled,
    FlushedPastRoll,
    Compacted,
}

/// The checks, with a view of the cluster at one moment.
pub(crate) struct Checker<'a> {
    pub(crate) params: &'a Params,
    pub(crate) now: Micros,
    pub(crate) nodes: &'a [Node],
    pub(crate) controllers: &'a Controllers,
    pub(crate) objects: &'a Objects,
    pub(crate) faults: &'a Injection,
    /// The partitions that the producers write to.
    pub(crate) partitions: &'a [PartitionId],
    // The producers and consumers, with the model of the responses that they have received.
    pub(crate) clients: &'a mut Clients,
    pub(crate) groups: &'a mut Groups,
    pub(crate) transactions: &'a mut Transactions,
    pub(crate) checks: &'a mut Checks,
    pub(crate) trace: &'a mut Trace,
    pub(crate) violations: &'a mut Vec<Violation>,
    pub(crate) log_changes: Vec<LogChange>,
}

impl Checker<'_> {
    fn violated(&mut self, id: &'static str, message: String) {
        self.found(vec![Violation::new(id, message)]);
    }

    /// Returns whether a replica has injected corruption, or had it until very recently.
    fn is_corrupt(&self, node: usize, id: PartitionId) -> bool {
        self.nodes[node].corrupt.iter().any(|bad| bad.id == id)
    }

    pub(crate) fn found(&mut self, found: Vec<Violation>) {
        for violation in found {
            self.trace
                .line(self.now, || format!("VIOLATION {violation}"));
            self.violations.push(violation);
        }
    }

    fn leader_of(&self, id: PartitionId) -> Option<usize> {
        leading_node(self.nodes, self.controllers.image(), id)
    }
}
