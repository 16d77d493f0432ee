//! The simulated network: partitions and message delays.

use std::collections::BTreeMap;

use crate::{
    params::{Micros, Params},
    rng::Rng,
};

/// A network endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Broker(usize),
    Controllers,
    Clients,
    Bucket,
}

/// One direction of a link: from the first place to the second.
pub(crate) type Path = (Place, Place);

/// What a fault does to a [`Path`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// Drops all packets.
    Cut,
    /// Drops the packets of the connections that are opened in this direction, as a firewall does.
    NoCalls,
    /// Delays all packets.
    Lag(Micros),
    /// Withholds new metadata from a broker, whose heartbeats and commands still work.
    NoMetadata,
    /// Keeps a broker's controller commands from being committed until the defect is repaired.
    HeldCommands,
}

/// Connectivity of the simulated network.
#[derive(Default)]
pub(crate) struct Net {
    /// The defects of all active faults.
    defects: BTreeMap<Path, Vec<Defect>>,
    /// The node of the latest active controller, if controllers are combined with brokers.
    pub(crate) controller_node: Option<usize>,
}

impl Net {
    pub(crate) fn impair(&mut self, path: Path, defect: Defect) {
        self.defects.entry(path).or_default().push(defect);
    }

    pub(crate) fn repair(&mut self, path: Path, defect: Defect) {
        if let Some(defects) = self.defects.get_mut(&path)
            && let Some(at) = defects.iter().position(|known| *known == defect)
        {
            defects.remove(at);
        }
    }

    pub(crate) fn repair_all(&mut self) {
        self.defects.clear();
    }

    /// Returns whether packets from `from` reach `to`.
    pub(crate) fn can_send(&self, from: Place, to: Place) -> bool {
        !self.has(from, to, Defect::Cut)
    }

    /// Returns whether a message of `caller` arrives, on a connection that it has opened.
    pub(crate) fn carries_request(&self, caller: Place, callee: Place) -> bool {
        self.can_send(caller, callee) && !self.has(caller, callee, Defect::NoCalls)
    }

    /// Returns whether a message to `caller` arrives, on a connection that it has opened.
    pub(crate) fn carries_response(&self, caller: Place, callee: Place) -> bool {
        self.can_send(callee, caller) && !self.has(caller, callee, Defect::NoCalls)
    }

    /// Returns whether a connection that `caller` opens works in both directions.
    pub(crate) fn is_connected(&self, caller: Place, callee: Place) -> bool {
        self.carries_request(caller, callee) && self.can_send(callee, caller)
    }

    /// Draws a random network delay for one message.
    pub(crate) fn delay(&self, rng: &mut Rng, params: &Params) -> Micros {
        let (low, high) = params.delay;
        let delay = rng.between(low, high);
        if rng.chance(10) { delay * 10 } else { delay }
    }

    /// Returns the time that faults add to the delay of a message.
    pub(crate) fn lag(&self, from: Place, to: Place) -> Micros {
        let lags = self.defects_of(from, to).map(|defect| match defect {
            Defect::Lag(lag) => lag,
            Defect::Cut | Defect::NoCalls | Defect::NoMetadata | Defect::HeldCommands => 0,
        });
        lags.max().unwrap_or(0)
    }

    fn has(&self, from: Place, to: Place, defect: Defect) -> bool {
        !self.defects.is_empty() && self.defects_of(from, to).any(|known| known == defect)
    }

    /// Returns whether a scenario has set this protocol-level defect, such as withheld metadata.
    /// Such a defect applies even between a broker and the controller on its own node.
    pub(crate) fn withholds(&self, path: Path, defect: Defect) -> bool {
        self.defects
            .get(&path)
            .is_some_and(|defects| defects.contains(&defect))
    }

    /// Returns the defects of a path. A controller on a combined node shares that node's defects,
    /// except towards the node's own broker.
    fn defects_of(&self, from: Place, to: Place) -> impl Iterator<Item = Defect> {
        let machine = |place| match (place, self.controller_node) {
            (Place::Controllers, Some(node)) => Place::Broker(node),
            _ => place,
        };
        let machines = (machine(from), machine(to));
        let of = |path| {
            let defects = self.defects.get(&path).filter(|_| machines.0 != machines.1);
            defects.map_or(&[][..], Vec::as_slice)
        };
        of((from, to)).iter().chain(of(machines)).copied()
    }
}
