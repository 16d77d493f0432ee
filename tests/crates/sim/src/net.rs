//! Who can send to whom, and how long it takes.

use std::collections::BTreeMap;

use crate::{
    params::{Micros, Params},
    rng::Rng,
};

/// Where messages come from and go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Broker(usize),
    Controllers,
    Clients,
}

/// The network.
#[derive(Default)]
pub(crate) struct Net {
    /// How many faults cut this direction.
    cuts: BTreeMap<(Place, Place), u32>,
    /// The node that runs on a restored snapshot and is not in sync yet: clients cannot reach it.
    pub(crate) hidden: Option<usize>,
}

impl Net {
    pub(crate) fn cut(&mut self, from: Place, to: Place) {
        *self.cuts.entry((from, to)).or_default() += 1;
    }

    pub(crate) fn mend(&mut self, from: Place, to: Place) {
        if let Some(cuts) = self.cuts.get_mut(&(from, to)) {
            *cuts = cuts.saturating_sub(1);
        }
    }

    pub(crate) fn mend_all(&mut self) {
        self.cuts.clear();
    }

    /// Whether what is sent arrives.
    pub(crate) fn passes(&self, from: Place, to: Place) -> bool {
        if from == Place::Clients && self.hidden.map(Place::Broker) == Some(to) {
            return false;
        }
        self.cuts.get(&(from, to)).is_none_or(|cuts| *cuts == 0)
    }

    /// Whether both hear each other.
    pub(crate) fn joins(&self, one: Place, other: Place) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }

    /// How long a message takes.
    pub(crate) fn delay(&self, rng: &mut Rng, params: &Params) -> Micros {
        let (low, high) = params.delay;
        let delay = rng.between(low, high);
        if rng.chance(10) { delay * 10 } else { delay }
    }
}
