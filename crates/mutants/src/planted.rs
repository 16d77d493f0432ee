//! Which mutant is active in this process.

use std::{
    collections::HashSet,
    hash::Hash,
    sync::atomic::{AtomicU8, Ordering},
};

use crate::Mutant;

/// Names the mutant of a process, as `MU-4`.
const VARIABLE: &str = "OTTLA_MUTANT";

/// The variable has not been looked at.
const UNREAD: u8 = 255;
/// Every guard stands.
const NONE: u8 = 0;

static CHOSEN: AtomicU8 = AtomicU8::new(UNREAD);

impl Mutant {
    /// Every mutant.
    pub const ALL: [Mutant; 22] = [
        Mutant::AckBeforeReplication,
        Mutant::PendingRemovalCounts,
        Mutant::ReportBeforeFlush,
        Mutant::TruncateToOwnHighWatermark,
        Mutant::UnknownEpochMatches,
        Mutant::EpochNotChecked,
        Mutant::AnyReplicaElected,
        Mutant::IncarnationNotChecked,
        Mutant::UncleanStaysEligible,
        Mutant::FetchBeyondHighWatermark,
        Mutant::ProducersForgotten,
        Mutant::AnswerBeforeLoaded,
        Mutant::RaftNotSynced,
        Mutant::HashOrder,
        Mutant::TornBatchKept,
        Mutant::CommitBeforeReplication,
        Mutant::FailedSyncBelieved,
        Mutant::RevokedKept,
        Mutant::TombstoneRemovedEarly,
        Mutant::SwapNotAtomic,
        Mutant::StaleDirectoryStaysEligible,
        Mutant::CommittedRecordsTruncated,
    ];

    /// Its number: that of MU-`number`.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Mutant::AckBeforeReplication => 1,
            Mutant::PendingRemovalCounts => 2,
            Mutant::ReportBeforeFlush => 3,
            Mutant::TruncateToOwnHighWatermark => 4,
            Mutant::UnknownEpochMatches => 5,
            Mutant::EpochNotChecked => 6,
            Mutant::AnyReplicaElected => 7,
            Mutant::IncarnationNotChecked => 8,
            Mutant::UncleanStaysEligible => 9,
            Mutant::FetchBeyondHighWatermark => 10,
            Mutant::ProducersForgotten => 11,
            Mutant::AnswerBeforeLoaded => 12,
            Mutant::RaftNotSynced => 15,
            Mutant::HashOrder => 16,
            Mutant::TornBatchKept => 17,
            Mutant::CommitBeforeReplication => 18,
            Mutant::FailedSyncBelieved => 19,
            Mutant::RevokedKept => 20,
            Mutant::TombstoneRemovedEarly => 21,
            Mutant::SwapNotAtomic => 22,
            Mutant::StaleDirectoryStaysEligible => 23,
            Mutant::CommittedRecordsTruncated => 24,
        }
    }
}

/// Whether this guard is taken away.
#[must_use]
pub fn active(mutant: Mutant) -> bool {
    let chosen = CHOSEN.load(Ordering::Relaxed);
    let chosen = if chosen == UNREAD { read() } else { chosen };
    chosen == mutant.number()
}

/// Takes away this guard from now on, or none, whatever the environment says.
pub fn choose(mutant: Option<Mutant>) {
    CHOSEN.store(mutant.map_or(NONE, Mutant::number), Ordering::Relaxed);
}

/// What the environment chooses. A name that means nothing ends the process: a test of it would
/// prove nothing.
fn read() -> u8 {
    let chosen = match std::env::var(VARIABLE) {
        Err(_) => None,
        Ok(name) => {
            let named = |mutant: &Mutant| name == format!("MU-{}", mutant.number());
            let found = Mutant::ALL.into_iter().find(named);
            assert!(found.is_some(), "{VARIABLE}={name} is no mutant");
            eprintln!("this process runs with a planted bug: {name}");
            found
        }
    };
    choose(chosen);
    chosen.map_or(NONE, Mutant::number)
}

/// The members in an order that differs from call to call.
pub(crate) fn in_hash_order<T: Clone + Eq + Hash>(members: &[T]) -> Vec<T> {
    let members: HashSet<T> = members.iter().cloned().collect();
    members.into_iter().collect()
}
