//! Decides whether one reading is bad, by comparing it with the same reading of other brokers.
//!
//! # Invariant
//! Nothing is found on absolute figures alone: if all are slow, none is (guarantee
//! `slow-nodes-demoted`).

use ottla_mutants::{Mutant, active};

use super::gauge::{Reading, Recent};

/// How many times slower than the others something must be.
pub(super) const FACTOR: u64 = 3;

/// The limits for one kind of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// Below this, nothing counts as slow, however fast the others are.
    pub floor_ms: u64,
    /// A probe that has waited for this long hangs.
    pub hang_ms: u64,
}

/// Whether the subject of a reading has its roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is slow only if its best recent probes are far behind the others' worst.
    Trusted,
    /// It stays slow while its usual probes are far behind the others' usual ones.
    Demoted,
}

/// What is wrong with a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    Hung { waiting_ms: u64 },
    Slow { own_ms: u64, others_ms: u64 },
}

impl Thresholds {
    /// Compares `own` with the readings of others that are not suspects themselves.
    ///
    /// It hangs if at least half of the others make progress. It is slow only in comparison with all
    /// of them, because a busy broker is also slower than an idle one.
    pub fn judge(self, own: Reading, standing: Standing, others: &[Reading]) -> Option<Finding> {
        let waiting_ms = own.waiting_ms;
        if waiting_ms >= self.hang_ms {
            let progresses = |other: &&Reading| other.typical_ms() <= waiting_ms / FACTOR;
            let is_alone = 2 * others.iter().filter(progresses).count() >= others.len();
            return (is_alone || standing == Standing::Demoted)
                .then_some(Finding::Hung { waiting_ms });
        }
        let own_ms = own_ms(own, standing);
        if own_ms < self.floor_ms {
            return None;
        }
        let mut others_ms = None;
        for other in others {
            let Recent {
                median_ms, high_ms, ..
            } = other.recent?;
            others_ms = others_ms.max(Some(match standing {
                Standing::Trusted => high_ms.max(other.waiting_ms),
                Standing::Demoted => median_ms,
            }));
        }
        let others_ms = others_ms.filter(|others_ms| {
            *others_ms <= own_ms / FACTOR || active(Mutant::SlowWithoutComparison)
        })?;
        Some(Finding::Slow { own_ms, others_ms })
    }

    /// Returns false if no comparison could find anything wrong with `own`.
    pub(super) fn is_exceeded(self, own: Reading, standing: Standing) -> bool {
        own.waiting_ms >= self.hang_ms || own_ms(own, standing) >= self.floor_ms
    }
}

/// Leaves out the present probe: on a busy machine, one late probe would restart the healthy period.
fn own_ms(own: Reading, standing: Standing) -> u64 {
    own.recent.map_or(0, |recent| match standing {
        Standing::Trusted => recent.least_ms,
        Standing::Demoted => recent.median_ms,
    })
}
