//! Decides whether one reading is bad, by comparing it with the same reading of other brokers.
//!
//! # Invariant
//! No reading is bad by its absolute value alone: if all brokers are slow, none is found slow
//! (guarantee `slow-nodes-demoted`).

use ottla_mutants::{Mutant, active};

use super::gauge::{Reading, Recent};

/// How many times slower than on the other brokers a disk or link must be to count as slow.
pub(super) const FACTOR: u64 = 3;

/// The limits for one kind of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// A latency below this never counts as slow, however fast the other brokers are.
    pub floor_ms: u64,
    /// A probe that has not completed after this long counts as hung.
    pub hang_ms: u64,
}

/// Whether the broker or disk that a reading belongs to is demoted, which decides how strictly it
/// is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DemotionState {
    /// A broker or disk that is not demoted counts as slow only if its fastest recent probes are
    /// far slower than the other brokers' slowest.
    Trusted,
    /// A demoted broker or disk still counts as slow while its median latency is far above the
    /// other brokers' medians.
    Demoted,
}

/// What is wrong with a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    Hung { waiting_ms: u64 },
    Slow { own_ms: u64, others_ms: u64 },
}

impl Thresholds {
    /// Compares the reading `own` with the same reading of other brokers that are not suspected
    /// themselves.
    ///
    /// `own` counts as hung if at least half of the others make progress. It counts as slow only if
    /// it is far slower than all the others, because a busy broker is also slower than an idle
    /// broker.
    pub fn judge(self, own: Reading, state: DemotionState, others: &[Reading]) -> Option<Finding> {
        let waiting_ms = own.waiting_ms;
        if waiting_ms >= self.hang_ms {
            let progresses = |other: &&Reading| other.typical_ms() <= waiting_ms / FACTOR;
            let is_alone = 2 * others.iter().filter(progresses).count() >= others.len();
            return (is_alone || state == DemotionState::Demoted)
                .then_some(Finding::Hung { waiting_ms });
        }
        let own_ms = own_ms(own, state);
        if own_ms < self.floor_ms {
            return None;
        }
        let mut others_ms = None;
        for other in others {
            let Recent {
                median_ms, high_ms, ..
            } = other.recent?;
            others_ms = others_ms.max(Some(match state {
                DemotionState::Trusted => high_ms.max(other.waiting_ms),
                DemotionState::Demoted => median_ms,
            }));
        }
        let others_ms = others_ms.filter(|others_ms| {
            *others_ms <= own_ms / FACTOR || active(Mutant::SlowWithoutComparison)
        })?;
        Some(Finding::Slow { own_ms, others_ms })
    }

    /// Returns false if no comparison could find anything wrong with `own`.
    pub(super) fn is_exceeded(self, own: Reading, state: DemotionState) -> bool {
        own.waiting_ms >= self.hang_ms || own_ms(own, state) >= self.floor_ms
    }
}

/// Returns the latency by which a reading is judged. The probe in progress is left out: on a busy
/// machine, one late probe would otherwise restart the healthy period.
fn own_ms(own: Reading, state: DemotionState) -> u64 {
    own.recent.map_or(0, |recent| match state {
        DemotionState::Trusted => recent.least_ms,
        DemotionState::Demoted => recent.median_ms,
    })
}
