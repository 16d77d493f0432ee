//! The invariants checked in every model state.

use ottla_invariants::Violation;
use ottla_types::FlushMode;

use crate::{
    cluster::Loss,
    node::{Entry, Node},
    world::{State, World},
};

impl World {
    /// Records each leader's committed prefix and checks that it agrees with all earlier commits
    /// (guarantee `acked-records-survive`).
    pub(crate) fn record_committed(&mut self, state: &mut State) -> Result<(), Violation> {
        for number in state.nodes {
            let Some(leading) = &self.nodes.facts(number).leads else {
                continue;
            };
            let node = self.nodes.get(number);
            let committed = self.logs.get(state.committed);
            let end = leading.committed;
            let known = end.min(committed.len());
            if node.log[..known] != committed[..known] {
                let id = node.id;
                let calls = format_log(&node.log[..end]);
                let was = format_log(committed);
                let message =
                    format!("leader {id} commits {calls}, but {was} was committed earlier");
                return Err(Violation::new("acked-records-survive", message));
            }
            if end > known {
                let committed = node.log[..end].to_vec();
                state.committed = self.logs.intern(committed).0;
            }
        }
        Ok(())
    }

    /// Checks the invariants that depend on a single state.
    pub(crate) fn check(&self, state: &State) -> Result<(), Violation> {
        let nodes = [0, 1, 2].map(|at| self.node(state, at));
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            self.check_pair(state, one, other)?;
        }
        let record = self.controllers.facts(state.controller);
        let committed = self.logs.get(state.committed);
        for (at, node) in nodes.into_iter().enumerate() {
            let in_sync = record.isr.contains(at);
            if in_sync || record.elr.contains(at) {
                self.check_member(
                    node,
                    committed,
                    if in_sync {
                        "isr-completeness"
                    } else {
                        "leader-completeness"
                    },
                )?;
            }
            // `isr-completeness`: the leader's maximal ISR must include the controller's ISR.
            let leads = self.nodes.facts(state.nodes[at]).leads.as_ref();
            if let Some(leading) = leads.filter(|leading| leading.epoch == record.leader_epoch)
                && !leading.maximal_isr.contains_all(record.isr)
            {
                let id = node.id;
                let message = format!("leader {id} does not wait for every member of the isr");
                return Err(Violation::new("isr-completeness", message));
            }
        }
        Ok(())
    }

    /// Checks that an electable replica stores all committed records (guarantees `isr-completeness`
    /// and `leader-completeness`). Skips a crashed replica that lost data, because it leaves the
    /// ISR when it registers again.
    fn check_member(
        &self,
        node: &Node,
        committed: &[Entry],
        id: &'static str,
    ) -> Result<(), Violation> {
        if node.loss != Loss::Nothing {
            return Ok(());
        }
        let stored = match self.rules().bounds.mode {
            FlushMode::Fsync => &node.log[..node.durable],
            FlushMode::PageCache => &node.log[..],
        };
        if stored.starts_with(committed) {
            return Ok(());
        }
        let broker = node.id;
        let stored = format_log(stored);
        let committed = format_log(committed);
        let message =
            format!("broker {broker} may lead and stores {stored}, committed is {committed}");
        Err(Violation::new(id, message))
    }

    /// Checks that two brokers never lead in the same epoch (guarantee `epoch-fencing`), and that
    /// their logs match up to any offset with the same leader epoch (guarantee `log-matching`).
    fn check_pair(&self, state: &State, one: usize, other: usize) -> Result<(), Violation> {
        let epoch_of = |at: usize| {
            let leads = self.nodes.facts(state.nodes[at]).leads.as_ref();
            leads.map(|leading| leading.epoch)
        };
        let a = self.node(state, one);
        let b = self.node(state, other);
        if epoch_of(one).is_some() && epoch_of(one) == epoch_of(other) {
            let message = format!("brokers {} and {} lead in one epoch", a.id, b.id);
            return Err(Violation::new("epoch-fencing", message));
        }
        let last = a.log.iter().zip(&b.log).rposition(|(a, b)| a.0 == b.0);
        if last.is_none_or(|last| a.log[..=last] == b.log[..=last]) {
            return Ok(());
        }
        let x = format_log(&a.log);
        let y = format_log(&b.log);
        let message = format!("broker {} has {x}, broker {} has {y}", a.id, b.id);
        Err(Violation::new("log-matching", message))
    }
}

/// Formats a log as the leader epochs of its records, such as `[e0 e2]`.
pub(crate) fn format_log(log: &[Entry]) -> String {
    let epochs: Vec<String> = log.iter().map(|(epoch, _)| format!("e{epoch}")).collect();
    format!("[{}]", epochs.join(" "))
}
