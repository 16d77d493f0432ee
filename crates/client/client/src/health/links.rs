//! The network links between nodes: which node reaches which, and with what round-trip time.

use ottla_types::{BrokerId, LinkState};

/// Whether a network link leads to a broker's inter-broker listener or to a controller's listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkKind {
    /// A link between two brokers, on which a follower connects to its leader.
    Replication,
    /// A link between two voters of the controller quorum.
    Quorum,
}

impl LinkKind {
    /// Returns the role of the nodes at both ends of such a link: "broker" or "controller".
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
    /// Whether the link connects brokers or controllers.
    pub kind: LinkKind,
    /// The node that sends the pings.
    pub from: BrokerId,
    /// The node that should respond.
    pub to: BrokerId,
    /// The host and port to which `from` connects.
    pub address: String,
    /// Whether the pings get responses.
    pub state: LinkState,
    /// The median round-trip time of the recent pings; `None` if no ping has had a response.
    pub round_trip_ms: Option<u64>,
    /// How long the current ping has been waiting for its response.
    pub waiting_ms: u64,
}

impl Link {
    pub(super) fn touches(&self, node: BrokerId) -> bool {
        self.from == node || self.to == node
    }
}

/// A test login from one node to another that got no answer, and so was neither accepted nor
/// rejected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UncheckedLogin {
    /// Whether the login was to the broker listener or the controller listener of `to`.
    pub kind: LinkKind,
    /// The node that tried to log in.
    pub from: BrokerId,
    /// The node that did not respond.
    pub to: BrokerId,
    /// A description of the login that completes the sentence "could not check ...".
    pub what: String,
}

/// Returns a subset of `nodes` that can all reach each other. `broken` are the links that are not
/// up.
///
/// Repeatedly drops the node with the most broken links until no broken link remains. This greedy
/// search may miss the largest subset, which can only make a node look less safe to stop.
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
