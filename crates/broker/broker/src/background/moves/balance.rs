//! Decides which replica to move so that a broker's disks fill evenly. This module does no I/O.
//!
//! # Invariant
//! A move never leaves its target fuller than its source. Each one therefore reduces the imbalance,
//! and no sequence of moves returns to an earlier state.

use ottla_storage::DiskSpace;

/// Above this used fraction a disk is nearly full, and a quarter of the usual imbalance triggers a
/// move.
const NEARLY_FULL: f64 = 0.85;
/// A move must free at least this fraction of its source disk. Otherwise an imbalance caused by
/// unrelated files would keep moving tiny replicas.
const GAIN_MIN: f64 = 0.001;

/// The space and the movable replicas of one disk.
pub(crate) struct DiskUse<T> {
    pub(crate) number: usize,
    pub(crate) space: DiskSpace,
    pub(crate) accepts_logs: bool,
    /// Whether the disk is too full for producers, in which case even a small replica is worth
    /// moving.
    pub(crate) is_full: bool,
    /// The replicas that may be moved, with their sizes in bytes.
    pub(crate) replicas: Vec<(u64, T)>,
}

impl<T> DiskUse<T> {
    fn share(&self, bytes: u64) -> f64 {
        bytes as f64 / self.space.total_bytes.max(1) as f64
    }

    fn used(&self) -> f64 {
        1.0 - self.share(self.space.usable_bytes)
    }
}

/// Returns the next replica to move and the number of its target, if two disks' used shares differ
/// by more than `percent_max`.
pub(crate) fn next_move<T: Copy + Ord>(
    disks: &[DiskUse<T>],
    percent_max: u64,
) -> Option<(T, usize)> {
    let mut by_use = Vec::from_iter(disks);
    by_use.sort_by(|a, b| b.used().total_cmp(&a.used()));
    let target = by_use.iter().rev().find(|disk| disk.accepts_logs)?;
    by_use.iter().find_map(|source| {
        let difference = source.used() - target.used();
        let tolerance = if source.used() > NEARLY_FULL {
            0.0025
        } else {
            0.01
        };
        if percent_max >= 100 || difference <= percent_max as f64 * tolerance {
            return None;
        }
        let helps = |(bytes, _): &&(u64, T)| {
            (source.is_full || source.share(*bytes) >= GAIN_MIN)
                && source.share(*bytes) + target.share(*bytes) <= difference
        };
        let (_, largest) = source.replicas.iter().filter(helps).max()?;
        Some((*largest, target.number))
    })
}

#[cfg(test)]
mod tests {
    use ottla_storage::testing::Seeded;

    use super::*;

    fn disk(number: usize, total_bytes: u64, sizes: &[u64]) -> DiskUse<u64> {
        DiskUse {
            number,
            space: DiskSpace {
                usable_bytes: total_bytes - sizes.iter().sum::<u64>(),
                total_bytes,
            },
            accepts_logs: true,
            is_full: false,
            replicas: sizes.iter().map(|size| (*size, *size)).collect(),
        }
    }

    #[test]
    fn only_a_large_difference_or_a_nearly_full_disk_moves_a_replica() {
        let plan = |a: &[u64], b: &[u64], max| next_move(&[disk(0, 100, a), disk(1, 100, b)], max);
        assert_eq!(plan(&[30, 20, 10], &[10], 20), Some((20, 1)));
        assert_eq!(plan(&[30, 20, 10], &[10], 100), None);
        assert_eq!(plan(&[55, 5], &[45], 20), None);
        assert_eq!(plan(&[75], &[85, 5], 20), Some((5, 0)));
        assert_eq!(plan(&[90], &[], 20), None, "it would only change sides");
        let cordoned = DiskUse {
            accepts_logs: false,
            ..disk(1, 100, &[])
        };
        assert_eq!(next_move(&[disk(0, 100, &[30, 30]), cordoned], 20), None);
    }

    #[test]
    fn balancing_terminates_on_disks_of_any_sizes() {
        for seed in 0..200 {
            let mut seeded = Seeded(seed);
            let mut random = |limit| 1 + seeded.below(limit) as u64;
            let totals = [(); 3].map(|()| 1_000 * random(8));
            let mut sizes = [20, 5, 0].map(|count| Vec::from_iter((0..count).map(|_| random(50))));
            for moves in 0.. {
                let disks = [0, 1, 2].map(|at| disk(at, totals[at], &sizes[at]));
                let Some((size, target)) = next_move(&disks, 5) else {
                    break;
                };
                assert!(moves < 40, "seed {seed}");
                let sources = disks
                    .iter()
                    .filter(|disk| sizes[disk.number].contains(&size));
                let source = sources
                    .max_by(|a, b| a.used().total_cmp(&b.used()))
                    .unwrap();
                let at = sizes[source.number]
                    .iter()
                    .position(|replica_size| *replica_size == size);
                sizes[source.number].remove(at.unwrap());
                sizes[target].push(size);
            }
        }
    }
}
