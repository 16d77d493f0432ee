//! What the producers experience before and during a lone fault.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::PartitionId;

use crate::params::Micros;

/// The state of the checks of P-24 and P-66.
#[derive(Default)]
pub(crate) struct Progress {
    /// The latencies before the first fault.
    pub(crate) usual: Latencies,
    /// The nodes that have done worse than others at some time; `None` before the first fault.
    pub(crate) suspects: Option<BTreeSet<usize>>,
    /// The present fault, if it leaves all nodes but one healthy.
    pub(crate) episode: Option<Episode>,
}

/// One period in which a node is sick.
pub(crate) struct Episode {
    pub(crate) began: Micros,
    pub(crate) partitions: BTreeMap<PartitionId, Writes>,
}

/// The acks=all writes to one partition during an [`Episode`].
pub(crate) struct Writes {
    /// The time of the latest acknowledgement, or else the start of the episode.
    pub(crate) acked_at: Micros,
    /// The latencies after the time that the cluster has to react.
    pub(crate) settled: Latencies,
}

/// Times from the creation of a batch to its acknowledgement.
#[derive(Clone, Copy, Default)]
pub(crate) struct Latencies {
    count: u64,
    sum: Micros,
}

impl Latencies {
    pub(crate) fn add(&mut self, latency: Micros) {
        self.count += 1;
        self.sum += latency;
    }

    pub(crate) fn mean(self) -> Option<Micros> {
        self.sum.checked_div(self.count)
    }
}
