//! Chooses the disk for each new replica, and stores the requested moves between disks
//! (docs/internals/storage.md#several-disks).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ottla_metadata::{ConfigResource, Image};
use ottla_types::{Offset, PartitionId, PartitionIndex};

use crate::{config::BrokerConfig, disk::Disk};

/// Maximum number of entries in [`DiskRequests::awaited`].
const AWAITED_MAX: usize = 10_000;

/// A requested move of a replica to another disk, and its progress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Move {
    pub(crate) target: usize,
    /// Whether the broker chose the move itself, to balance its disks.
    pub(crate) is_automatic: bool,
    /// The size of the copy on the target disk so far.
    pub(crate) size_bytes: u64,
    /// The end offset of the copy on the target disk so far.
    pub(crate) end_offset: Offset,
}

impl Move {
    pub(crate) fn to(target: usize) -> Move {
        Move {
            target,
            ..Move::default()
        }
    }
}

/// The disks on which operators, disk balancing or the repair of a failed disk want replicas to be.
#[derive(Default)]
pub(crate) struct DiskRequests {
    pub(crate) moves: BTreeMap<PartitionId, Move>,
    /// The disks that an operator requested for replicas that are not on this broker yet (KIP-113).
    pub(crate) awaited: BTreeMap<(String, PartitionIndex), usize>,
    /// The disk chosen for each offline replica that is to be re-replicated, until its log exists.
    pub(crate) rebuilds: BTreeMap<PartitionId, usize>,
    /// Replicas that an operator has placed, and that balancing leaves alone.
    pub(crate) pinned: BTreeSet<PartitionId>,
}

impl DiskRequests {
    /// Remembers an operator's choice of disk for a replica that is not on this broker yet.
    pub(crate) fn await_replica(&mut self, topic: &str, partition: PartitionIndex, disk: usize) {
        if self.awaited.len() >= AWAITED_MAX {
            self.awaited.pop_first();
        }
        self.awaited.insert((topic.to_owned(), partition), disk);
    }

    /// Records an operator's request to move a replica. A running move to the same disk keeps its
    /// progress.
    pub(crate) fn request_move(&mut self, id: PartitionId, target: usize) {
        let running = self
            .moves
            .get(&id)
            .filter(|running| running.target == target);
        let request = Move {
            is_automatic: false,
            ..running.copied().unwrap_or(Move::to(target))
        };
        self.moves.insert(id, request);
        self.pinned.insert(id);
    }
}

#[derive(Default)]
pub(crate) struct DiskChoice {
    pub(crate) requests: Mutex<DiskRequests>,
    pub(crate) requests_changed: Notify,
    /// The credit of each disk in the weighted round-robin for new replicas.
    credits: Mutex<Vec<f64>>,
}

impl DiskChoice {
    /// Returns the disk for a new replica: the requested disk if there is one, and otherwise one
    /// chosen by free space.
    pub(crate) fn for_new(
        &self,
        config: &BrokerConfig,
        image: &Image,
        disks: &[Arc<Disk>],
        id: PartitionId,
    ) -> usize {
        // The replica must go somewhere, so choose among the disks with the mildest drawbacks
        // instead of requiring a healthy disk.
        let drawbacks = |disk: &Disk| {
            let is_cordoned = is_cordoned(config, image, disk.log_dir.path());
            (disk.log_dir.failed(), is_cordoned, !disk.accepts_logs())
        };
        let drawbacks = Vec::from_iter(disks.iter().map(|disk| drawbacks(disk)));
        let is_fit = |number: &usize| drawbacks.get(*number) == drawbacks.iter().min();
        let topic = image.topic_name(id.topic_id).unwrap_or_default();
        let key = (topic.to_owned(), id.partition);
        let asked = {
            let requests = self.requests.lock();
            [requests.awaited.get(&key), requests.rebuilds.get(&id)].map(|disk| disk.copied())
        };
        asked.into_iter().flatten().find(is_fit).unwrap_or_else(|| {
            let free = |disk: &Arc<Disk>| {
                disk.space
                    .measured
                    .lock()
                    .map_or(0, |space| space.usable_bytes)
            };
            let weight = |disk: &Arc<Disk>| is_fit(&disk.number).then(|| free(disk).max(1));
            let mut weights = Vec::from_iter(disks.iter().map(weight));
            let record = image.partition(id);
            if record.is_some_and(|record| record.adding_replicas().contains(&config.broker_id)) {
                // A reassigned replica may be large, so it goes to one of the disks with the most
                // free space.
                let least = weights
                    .iter()
                    .flatten()
                    .max()
                    .map_or(0, |most_free| most_free / 4 * 3);
                weights
                    .iter_mut()
                    .for_each(|weight| *weight = weight.filter(|free| *free >= least));
            }
            pick_weighted(&mut self.credits.lock(), &weights)
        })
    }
}

/// Picks a disk by weighted round-robin, skipping disks without a weight. Always picking the
/// emptiest disk would put all partitions of a new topic on it.
pub(crate) fn pick_weighted(credits: &mut Vec<f64>, weights: &[Option<u64>]) -> usize {
    credits.resize(weights.len(), 0.0);
    let total: f64 = weights.iter().flatten().map(|weight| *weight as f64).sum();
    let mut best: Option<usize> = None;
    for (number, weight) in weights.iter().enumerate() {
        if let Some(weight) = weight {
            credits[number] += *weight as f64 / total;
            best = best
                .filter(|best| credits[*best] >= credits[number])
                .or(Some(number));
        }
    }
    let best = best.unwrap_or(0);
    credits[best] -= 1.0;
    best
}

/// Returns whether `cordoned.log.dirs` names the directory (KIP-1066).
pub(crate) fn is_cordoned(config: &BrokerConfig, image: &Image, path: &Path) -> bool {
    let own = image.configs_of(&ConfigResource::Broker(config.broker_id));
    config.server.is_cordoned(own, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_replicas_are_spread_over_the_disks_in_proportion_to_free_space() {
        let mut credits = Vec::new();
        let mut counts = [0; 3];
        let weights = [Some(100), None, Some(300)];
        assert_eq!(pick_weighted(&mut Vec::new(), &weights), 2);
        for _ in 0..8 {
            counts[pick_weighted(&mut credits, &weights)] += 1;
        }
        assert_eq!(counts, [2, 0, 6]);
        // A disk that was skipped gets no extra replicas later to make up for it.
        let turns = [(); 3].map(|()| pick_weighted(&mut credits, &[Some(1); 3]));
        assert_eq!(turns, [0, 1, 2]);
    }
}
