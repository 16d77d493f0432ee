//! The effects of the faults that make nodes slow or partly unreachable, but lose no data.

use std::collections::BTreeSet;

use crate::{
    mix::FaultKind,
    net::{Defect, Path, Place},
    params::{Fault, HUNG, MS, Micros, Params},
    rng::Rng,
};

/// The effect of a fault. It is computed from the fault and its target, so that ending the fault
/// can undo exactly this effect.
#[derive(Debug)]
pub(crate) enum Sickness {
    /// Syncs take longer, or hang: on `disk`, or on all disks if that is `None`.
    Disks {
        nodes: Vec<usize>,
        disk: Option<usize>,
        delay: Micros,
    },
    /// A shard stops running. If `disk` is set, the cause is that this disk hangs.
    Shard {
        node: usize,
        shard: usize,
        disk: Option<usize>,
    },
    /// The process stops for this long in every second.
    Stops {
        node: usize,
        stop: Micros,
    },
    /// The process stops altogether.
    Pause {
        node: usize,
    },
    Links {
        paths: Vec<Path>,
        defect: Defect,
    },
}

impl Sickness {
    /// Returns the effect of a fault, or `None` if it is not a fault that makes nodes slow or
    /// unreachable.
    pub(crate) fn of(fault: Fault, node: usize, params: &Params) -> Option<Sickness> {
        let rng = &mut Rng::new(fault.choice ^ 0x63_7574);
        let disk = rng.chance(600).then(|| rng.index(params.disks));
        let disk = disk.filter(|_| params.disks > 1);
        let slow = (rng.between(50, 63) * MS) << rng.below(6);
        let other = (node + 1 + rng.index(params.brokers - 1)) % params.brokers;
        let disks = |nodes, disk, delay| Sickness::Disks { nodes, disk, delay };
        Some(match fault.kind {
            FaultKind::SlowSyncs => disks(vec![node], disk, slow),
            FaultKind::SyncStall => disks(vec![node], disk, HUNG),
            FaultKind::StallTwo => disks(vec![node, other], None, HUNG),
            FaultKind::Relapse => disks(vec![node], disk, rng.pick(&[slow, HUNG])?),
            FaultKind::AllSlow if rng.chance(500) => {
                disks((0..params.brokers).collect(), None, slow)
            }
            FaultKind::BlockShard => {
                // With several disks, each group of shards has a home shard followed by one shard
                // for each disk.
                let group_size = params.disks + usize::from(params.disks > 1);
                let shard = rng.index(params.shards) * group_size + disk.map_or(0, |disk| disk + 1);
                Sickness::Shard { node, shard, disk }
            }
            FaultKind::Stutter => Sickness::Stops {
                node,
                stop: rng.between(300, 800) * MS,
            },
            FaultKind::Pause => Sickness::Pause { node },
            kind => Sickness::of_links(kind, node, other, params, rng)?,
        })
    }

    fn of_links(
        kind: FaultKind,
        node: usize,
        other: usize,
        params: &Params,
        rng: &mut Rng,
    ) -> Option<Sickness> {
        let me = Place::Broker(node);
        let other = Place::Broker(other);
        let brokers = || (0..params.brokers).map(Place::Broker);
        let both = |peer| vec![(me, peer), (peer, me)];
        let peers = brokers().filter(|peer| *peer != me);
        let all = Vec::from_iter(peers.chain([Place::Controllers]).flat_map(both));
        let lag = Defect::Lag(rng.between(100, 1_000) * MS);
        let (paths, defect) = match kind {
            // Half of the time, clients can still reach the isolated broker.
            FaultKind::Isolate if rng.chance(500) => (all, Defect::Cut),
            FaultKind::Isolate => ([all, both(Place::Clients)].concat(), Defect::Cut),
            FaultKind::IsolateFromController => (both(Place::Controllers), Defect::Cut),
            FaultKind::CutPair => (both(other), Defect::Cut),
            FaultKind::CutOneWay => {
                let peer = if rng.chance(300) {
                    Place::Controllers
                } else {
                    other
                };
                (vec![rng.pick(&both(peer))?], Defect::Cut)
            }
            FaultKind::CutClients => (both(Place::Clients), Defect::Cut),
            FaultKind::CutBucket => {
                let is_cut_for_all = rng.chance(500);
                let cut = brokers().filter(|broker| is_cut_for_all || *broker == me);
                let paths = cut.map(|broker| (broker, Place::Bucket));
                (paths.collect(), Defect::Cut)
            }
            FaultKind::CutThree => (paths_of_three(rng.draw()), Defect::Cut),
            FaultKind::BlockCalls => (paths_of_three(rng.draw()), Defect::NoCalls),
            FaultKind::SlowLinks if rng.chance(500) => (all, lag),
            FaultKind::SlowLinks => (both(other), lag),
            FaultKind::AllSlow => {
                let places = || brokers().chain([Place::Controllers]);
                let paths = places().flat_map(|from| places().map(move |to| (from, to)));
                (paths.collect(), Defect::Lag(rng.between(50, 300) * MS))
            }
            _ => return None,
        };
        Some(Sickness::Links { paths, defect })
    }

    /// Returns each node whose removal alone would leave the rest of the cluster healthy.
    pub(crate) fn culprits(&self, brokers: usize) -> BTreeSet<usize> {
        match self {
            Sickness::Disks { nodes, .. } if nodes.len() > 1 => BTreeSet::new(),
            Sickness::Disks { nodes, .. } => nodes.iter().copied().collect(),
            Sickness::Shard { node, .. }
            | Sickness::Stops { node, .. }
            | Sickness::Pause { node } => [*node].into(),
            Sickness::Links { paths, .. } => (0..brokers)
                .filter(|node| paths.iter().all(|path| touches(*path, *node)))
                .collect(),
        }
    }

    /// Returns the nodes that do worse than the others, and so may be demoted.
    pub(crate) fn suspects(&self, brokers: usize) -> BTreeSet<usize> {
        let culprits = self.culprits(brokers);
        match self {
            Sickness::Links { paths, .. } if paths.is_empty() => BTreeSet::new(),
            _ if !culprits.is_empty() => culprits,
            Sickness::Disks { nodes, .. } if nodes.len() < brokers => {
                nodes.iter().copied().collect()
            }
            Sickness::Links {
                paths,
                defect: Defect::Cut | Defect::NoCalls,
            } => (0..brokers)
                .filter(|node| paths.iter().any(|path| touches(*path, *node)))
                .collect(),
            _ => BTreeSet::new(),
        }
    }
}

/// Returns one of the 64 subsets of the paths between the first three nodes.
fn paths_of_three(choice: u64) -> Vec<Path> {
    let all = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)].into_iter();
    let chosen = all.enumerate().filter(|(bit, _)| choice >> bit & 1 == 1);
    let path = |(_, (from, to))| (Place::Broker(from), Place::Broker(to));
    chosen.map(path).collect()
}

fn touches((from, to): Path, node: usize) -> bool {
    [from, to].contains(&Place::Broker(node))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{Feature, Scenario, params::SECOND};

    #[test]
    #[ignore = "128 runs take minutes"]
    fn writes_continue_with_every_set_of_one_way_network_partitions_between_three_nodes() {
        for kind in [FaultKind::CutThree, FaultKind::BlockCalls] {
            let params = Params::scripted(0, Default::default());
            let mut faults = BTreeMap::new();
            for variant in 0..1_000 {
                let fault = Fault::new(kind, 1, 13 * SECOND).variant(variant);
                if let Some(Sickness::Links { paths, .. }) = Sickness::of(fault, 0, &params) {
                    faults.insert(paths, fault);
                }
            }
            assert_eq!(faults.len(), 64);
            for fault in faults.into_values() {
                Scenario::default()
                    .with(Feature::Combined)
                    .with(Feature::LoneFault)
                    .tune(|params| params.session_timeout = 2_500 * MS)
                    .run(|cluster| {
                        cluster.run_for(3 * SECOND);
                        cluster.inject(fault);
                        cluster.run_for(fault.lasts);
                    });
            }
        }
    }
}
