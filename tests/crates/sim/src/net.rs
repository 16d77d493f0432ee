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

/// Connectivity of the simulated network.
#[derive(Default)]
pub(crate) struct Net {
    /// Number of active faults blocking each (from, to) direction.
    cuts: BTreeMap<(Place, Place), u32>,
}

impl Net {
    pub(crate) fn cut(&mut self, from: Place, to: Place) {
        *self.cuts.entry((from, to)).or_default() += 1;
    }

    pub(crate) fn unblock(&mut self, from: Place, to: Place) {
        if let Some(cuts) = self.cuts.get_mut(&(from, to)) {
            *cuts = cuts.saturating_sub(1);
        }
    }

    pub(crate) fn unblock_all(&mut self) {
        self.cuts.clear();
    }

    /// Returns whether messages from `from` reach `to`.
    pub(crate) fn can_send(&self, from: Place, to: Place) -> bool {
        self.cuts.get(&(from, to)).is_none_or(|cuts| *cuts == 0)
    }

    /// Returns whether two endpoints can reach each other in both directions.
    pub(crate) fn is_connected(&self, one: Place, other: Place) -> bool {
        self.can_send(one, other) && self.can_send(other, one)
    }

    /// Draws a random network delay for one message.
    pub(crate) fn delay(&self, rng: &mut Rng, params: &Params) -> Micros {
        let (low, high) = params.delay;
        let delay = rng.between(low, high);
        if rng.chance(10) { delay * 10 } else { delay }
    }
}
