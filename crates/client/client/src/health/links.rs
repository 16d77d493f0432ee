//! Who reaches whom, and how fast.

use ottla_types::{BrokerId, LinkState};

/// The listener that a link leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkKind {
    /// Between two brokers. A follower calls its leader.
    Replication,
    /// Between two voters.
    Quorum,
}

impl LinkKind {
    /// Returns the role of the nodes at its ends.
    pub const fn role(self) -> &'static str {
        match self {
            LinkKind::Replication => "broker",
            LinkKind::Quorum => "controller",
        }
    }
}

/// One direction of the path between two nodes, as the calling node measures it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Whether it joins brokers or voters.
    pub kind: LinkKind,
    /// The node that sends the pings.
    pub from: BrokerId,
    /// The node that should respond.
    pub to: BrokerId,
    /// The host and port that `from` calls.
    pub address: String,
    /// Whether the pings get responses.
    pub state: LinkState,
    /// The median of the recent pings; `None` if none has had a response.
    pub round_trip_ms: Option<u64>,
    /// The age of the ping that is under way.
    pub waiting_ms: u64,
}

impl Link {
    pub(super) fn touches(&self, node: BrokerId) -> bool {
        self.from == node || self.to == node
    }
}

/// A new login between two nodes that was neither accepted nor rejected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UncheckedLogin {
    /// The listener of `to`.
    pub kind: LinkKind,
    /// The node that tried to log in.
    pub from: BrokerId,
    /// The node that did not respond.
    pub to: BrokerId,
    /// Continues the words "could not check".
    pub what: String,
}

/// Returns some of `nodes` that all reach each other. `broken` are the links that are not up.
///
/// It drops the node with the most broken links until none is left. That may find fewer than the most,
/// which errs on the safe side.
pub(super) fn connected(mut nodes: Vec<BrokerId>, broken: &[&Link]) -> Vec<BrokerId> {
    loop {
        let is_inside = |link: &&&Link| nodes.contains(&link.from) && nodes.contains(&link.to);
        let count = |id| {
            broken
                .iter()
                .filter(is_inside)
                .filter(|link| link.touches(id))
                .count()
        };
        match nodes.iter().map(|id| (count(*id), *id)).max() {
            Some((1.., worst)) => nodes.retain(|id| *id != worst),
            Some((0, _)) | None => return nodes,
        }
    }
}
