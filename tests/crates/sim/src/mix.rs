//! The features and faults of one run: a random subset, so that every pair of them occurs together
//! in some seed.
//!
//! `Factor::requirement` and `Mix::has_conflict` hold the only rules about which can be combined.

mod factors;

use std::collections::BTreeSet;

use crate::rng::Rng;

pub use self::factors::{Factor, FaultKind, Feature, Recovery};

/// The seeds from this one on have several clusters.
const FIRST_RECOVERY_SEED: u64 = 1_000_000_000_000_000_000;

/// Returns the seed that a search runs as its run `number`. One seed in three has several clusters.
#[must_use]
pub fn search_seed(number: u64) -> u64 {
    if number.is_multiple_of(3) && number < FIRST_RECOVERY_SEED {
        number + FIRST_RECOVERY_SEED
    } else {
        number
    }
}

/// The features and kinds of faults that a run has turned on.
#[derive(Clone, Debug, Default)]
pub struct Mix(BTreeSet<Factor>);

impl Mix {
    /// Draws each feature with its own probability, and two to eight kinds of faults. With few
    /// kinds, each occurs often enough to overlap with the others.
    pub(crate) fn of(seed: u64) -> Mix {
        let mut rng = Rng::new(seed ^ 0x6d_6978);
        let features = Feature::ALL.iter().copied();
        let features = features.filter(|feature| rng.chance(feature.per_thousand()));
        let mut drawn = Vec::from_iter(features.map(Factor::Feature));
        let (kinds, count) = if drawn.contains(&Feature::LoneFault.into()) {
            (FaultKind::LONE, 1)
        } else if drawn.contains(&Feature::HarmlessFaults.into()) {
            (FaultKind::HARMLESS, rng.between(1, 4))
        } else {
            (FaultKind::ALL, rng.between(2, 8))
        };
        for _ in 0..count {
            drawn.extend(rng.pick(kinds).map(Factor::Fault));
        }
        // Add the factors in random order, so that each of two conflicting factors is kept in some
        // seeds.
        let mut mix = if seed < FIRST_RECOVERY_SEED {
            Mix::default()
        } else {
            Mix::of_recoveries(&mut rng)
        };
        while !drawn.is_empty() {
            let factor = drawn.swap_remove(rng.index(drawn.len()));
            mix = mix.with(factor).unwrap_or(mix);
        }
        mix
    }

    /// Draws the recoveries of a run, and the features that matter most to them.
    fn of_recoveries(rng: &mut Rng) -> Mix {
        let always = [
            Recovery::MOVES[rng.index(Recovery::MOVES.len())].into(),
            Feature::Transactions.into(),
        ];
        let others = Recovery::ALL
            .iter()
            .copied()
            .map(Factor::Recovery)
            .chain([Feature::Compaction.into(), Feature::Bucket.into()]);
        let drawn = always.into_iter().chain(others.filter(|_| rng.chance(250)));
        drawn.fold(Mix::default(), |mix, factor| {
            mix.with(factor).unwrap_or(mix)
        })
    }

    /// Returns whether the run has several clusters, and the applications of `recovery/` as its
    /// clients.
    #[must_use]
    pub fn has_recovery(&self) -> bool {
        matches!(self.0.last(), Some(Factor::Recovery(_)))
    }

    /// Adds a factor and the features that it requires. Returns `None` if that is a conflict.
    #[must_use]
    pub fn with(&self, factor: Factor) -> Option<Mix> {
        let mut mix = self.clone();
        mix.insert(factor);
        (!mix.has_conflict()).then_some(mix)
    }

    /// Adds a factor for a scenario without checking for conflicts. The scenario's author must
    /// ensure that the cluster can survive it.
    pub(crate) fn insert(&mut self, factor: Factor) {
        let required = |factor: &Factor| factor.requirement().map(Factor::Feature);
        self.0.extend(std::iter::successors(Some(factor), required));
    }

    /// Returns whether a feature or kind of fault is turned on.
    pub fn has(&self, factor: impl Into<Factor>) -> bool {
        self.0.contains(&factor.into())
    }

    pub(crate) fn faults(&self) -> impl Iterator<Item = FaultKind> {
        FaultKind::ALL
            .iter()
            .copied()
            .filter(|kind| self.has(*kind))
    }

    pub(crate) fn features(&self) -> impl Iterator<Item = Feature> {
        Feature::ALL
            .iter()
            .copied()
            .filter(|feature| self.has(*feature))
    }

    /// Returns whether a replica can lose records that it has acknowledged but not flushed
    /// (guarantee `acked-records-survive`).
    pub(crate) fn loses_unflushed(&self) -> bool {
        let cuts_power = self.has(Feature::SwapCrashes) || self.faults().any(FaultKind::cuts_power);
        self.has(Feature::PageMode) && cuts_power
    }

    /// Returns whether a replica can lose any record that it has acknowledged.
    pub(crate) fn loses_records(&self) -> bool {
        self.loses_unflushed()
            || self
                .faults()
                .any(|kind| kind.damages_disk() || kind.rewinds_log())
    }

    /// Returns whether no fault can lose an acknowledged record, or make that look possible. Without fsync,
    /// a failed write does. With several disks, so does a disk that fails before it has a new log.
    pub(crate) fn has_only_harmless_faults(&self) -> bool {
        let trusts_disks = !self.has(Feature::PageMode) && !self.has(Feature::SeveralDisks);
        self.faults()
            .all(|kind| FaultKind::HARMLESS.contains(&kind))
            && (trusts_disks || !self.faults().any(FaultKind::interrupts_disk))
            && !self.loses_unflushed()
            && !self.has(Feature::LoneFault)
            && !self.has_recovery()
    }

    /// Returns the replication factor of all topics.
    pub(crate) fn replicas(&self) -> usize {
        match (
            self.has(Feature::OneReplica),
            self.has(Feature::TwoReplicas),
        ) {
            (true, _) => 1,
            (false, true) => 2,
            (false, false) => 3,
        }
    }

    pub(crate) fn recovers_quorum(&self) -> bool {
        self.faults().any(FaultKind::recovers_quorum)
    }

    fn has_conflict(&self) -> bool {
        let damages_disk = self.faults().any(FaultKind::damages_disk);
        let rewinds_log = self.faults().any(FaultKind::rewinds_log);
        let recovers_quorum = self.recovers_quorum();
        let has_other_faults = self.has(Feature::SlowCommands)
            || self.has(Feature::SwapCrashes)
            || self.faults().count() > 1
            || self.faults().any(|kind| !FaultKind::LONE.contains(&kind));
        let has_groups = self.has(Feature::Groups);
        // Without fsync, a failed write can lose acknowledged records
        // (docs/internals/replication.md#unknown-logs).
        let fails_unflushed_writes = self.has(Feature::PageMode) && self.has(FaultKind::ThinVolume);
        let needs_replica_checks = self.0.iter().any(|factor| factor.needs_replica_checks());
        let needs_three_replicas = damages_disk
            || self.has_recovery()
            || self.has(Feature::LoneFault)
            || self.has(FaultKind::ChangeFactor);
        let conflicts = [
            self.has(Feature::HarmlessFaults)
                && (!self.has_only_harmless_faults() || self.has(Feature::PageMode)),
            self.replicas() < 3 && needs_three_replicas,
            self.has(Feature::OneReplica) && (self.has(Feature::TwoReplicas) || rewinds_log),
            // With several clusters, only the clients' view is checked, and the procedures already
            // lose records in their own ways.
            self.has_recovery() && (needs_replica_checks || rewinds_log || self.loses_unflushed()),
            // With `min.insync.replicas=1` or without fsync, no second durable copy is guaranteed,
            // so no system could survive disk damage.
            damages_disk && (self.has(Feature::MinIsrOne) || self.has(Feature::PageMode)),
            self.loses_unflushed() && (rewinds_log || recovers_quorum),
            self.has(FaultKind::Unmount) && (self.loses_records() || fails_unflushed_writes),
            // An imported stray lacks the records that were only in the bucket.
            self.has(FaultKind::ImportStrays) && self.has(Feature::Bucket),
            // Progress is promised only while the other nodes are healthy (guarantee
            // `majority-stays-writable`).
            self.has(Feature::LoneFault) && has_other_faults,
            // The history names a record by its producer id and sequence.
            self.has(Feature::NoIdempotence) && self.has(Feature::History),
            // The checks of coordinators have no model of lost records.
            has_groups && (self.loses_unflushed() || self.has(FaultKind::RestoreSnapshot)),
        ];
        conflicts.contains(&true)
    }
}

impl Factor {
    fn requirement(self) -> Option<Feature> {
        match self {
            Factor::Feature(Feature::Transactions) => Some(Feature::Groups),
            Factor::Feature(Feature::ShareGroup) => Some(Feature::Transactions),
            Factor::Feature(Feature::SwapCrashes) => Some(Feature::Compaction),
            Factor::Feature(Feature::Backups) | Factor::Fault(FaultKind::CutBucket) => {
                Some(Feature::Bucket)
            }
            Factor::Fault(FaultKind::MoveReplica) => Some(Feature::SeveralDisks),
            Factor::Fault(FaultKind::DisturbJournalVolume | FaultKind::WipeJournalVolume) => {
                Some(Feature::JournalVolume)
            }
            Factor::Recovery(
                Recovery::RestoreCluster
                | Recovery::RestoreTopic
                | Recovery::RestoreStandby
                | Recovery::DamagedObject,
            ) => Some(Feature::Backups),
            Factor::Feature(_) | Factor::Fault(_) | Factor::Recovery(_) => None,
        }
    }

    /// Returns whether the factor is part of the clients or checks of a run with one cluster.
    fn needs_replica_checks(self) -> bool {
        let features = [
            Feature::AcksOne,
            Feature::NoIdempotence,
            Feature::LateRetries,
            Feature::History,
            Feature::SizeRetention,
            Feature::ShareGroup,
            Feature::ProducerMemory,
            Feature::SwapCrashes,
            Feature::LoneFault,
        ];
        let faults = [
            FaultKind::PowerCutAfterRoll,
            FaultKind::RecreateTopic,
            FaultKind::Undelete,
            FaultKind::ImportStrays,
            FaultKind::Upgrade,
        ];
        features.map(Factor::from).contains(&self) || faults.map(Factor::from).contains(&self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_cover_every_compatible_pair_of_features_and_faults() {
        let mixes = Vec::from_iter(
            (0..20_000)
                .chain((FIRST_RECOVERY_SEED..).take(5_000))
                .map(Mix::of),
        );
        for one in Factor::all() {
            let alone = Mix::default().with(one).unwrap();
            let with_one = Vec::from_iter(mixes.iter().filter(|mix| mix.has(one)));
            for other in Factor::all() {
                let is_drawn = with_one.iter().any(|mix| mix.has(other));
                assert_eq!(is_drawn, alone.with(other).is_some(), "{one} and {other}");
            }
        }
    }
}
