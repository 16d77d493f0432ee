//! Describes state changes for counterexample output.

use crate::{
    checks::format_log,
    cluster::BROKERS,
    node::Node,
    world::{State, World},
};

impl World {
    /// Returns one line for each component that differs between two states.
    pub(crate) fn difference(&self, from: &State, to: &State) -> String {
        let mut lines = String::new();
        let mut add = |line: String| {
            lines.push_str("\n       ");
            lines.push_str(&line);
        };
        for at in 0..BROKERS.len() {
            if from.nodes[at] != to.nodes[at] {
                add(describe(self.node(to, at)));
            }
        }
        let before = self.controllers.get(from.controller).record();
        let after = self.controllers.get(to.controller).record();
        if before != after {
            let leader = after
                .leader()
                .map_or("none".to_owned(), |id| id.to_string());
            add(format!(
                "version {}: leader {leader} in epoch {}, isr {:?}, elr {:?}",
                after.partition_epoch(),
                after.leader_epoch(),
                after.isr().iter().map(|id| id.get()).collect::<Vec<_>>(),
                after.elr().iter().map(|id| id.get()).collect::<Vec<_>>(),
            ));
        }
        if from.committed != to.committed {
            add(format!(
                "committed: {}",
                format_log(self.logs.get(to.committed))
            ));
        }
        lines
    }
}

fn describe(node: &Node) -> String {
    let id = node.id;
    let log = format_log(&node.log);
    let durable = node.durable;
    let Some(replica) = &node.replica else {
        let state = if node.is_unopened { "unopened" } else { "down" };
        return format!("broker {id}: {state}, log {log}");
    };
    let role = match (node.leads(), node.follows()) {
        (Some(epoch), _) => format!("leads in epoch {epoch}"),
        (None, Some((leader, epoch))) => format!("follows {leader} in epoch {epoch}"),
        (None, None) => "no role".to_owned(),
    };
    let high_watermark = replica.high_watermark();
    let mut line = format!(
        "broker {id}: {role}, log {log}, {durable} on disk, high watermark {high_watermark}"
    );
    if let Some(proposal) = &node.proposal {
        let isr: Vec<_> = proposal
            .isr
            .iter()
            .map(|(member, _)| member.get())
            .collect();
        line.push_str(&format!(", proposes isr {isr:?}"));
    }
    line
}
