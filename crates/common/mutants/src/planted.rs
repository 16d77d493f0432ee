//! Selects the mutant (injected bug) that is enabled in this process.

use std::{
    collections::HashSet,
    hash::Hash,
    sync::atomic::{AtomicU8, Ordering},
};

use crate::Mutant;

/// Environment variable that selects a mutant, such as `TruncateToOwnHighWatermark`.
const VARIABLE: &str = "OTTLA_MUTANT";

/// Value of `CHOSEN` before the environment variable has been read.
const UNREAD: u8 = 255;
/// Value of `CHOSEN` when no mutant is enabled.
const NONE: u8 = 254;

static CHOSEN: AtomicU8 = AtomicU8::new(UNREAD);

impl Mutant {
    /// The mutants for the simulator. The others are for the model checker and `ottla chaos`.
    pub const ALL: [Mutant; 61] = [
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
        Mutant::EndTxnEpochNotChecked,
        Mutant::AbortedIndexNotRebuilt,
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
        Mutant::MarkerBeforeDecision,
        Mutant::JournalNotSynced,
        Mutant::InPlaceNotSynced,
        Mutant::JournalReusedEarly,
        Mutant::TruncatedBatchesReplayed,
        Mutant::TailNotCompared,
        Mutant::EvictedProducerAccepted,
        Mutant::UnsavedProducersNotRecorded,
        Mutant::MissingProducersSnapshotted,
        Mutant::FileMinIsrIgnored,
        Mutant::DeletedBatchesCountAsImported,
        Mutant::RecoveryTrustsIsr,
        Mutant::UndeleteTrustsAnyLog,
        Mutant::ImportKeepsFullIsr,
        Mutant::OutdatedDiskTrusted,
        Mutant::ReplacedBatchAcknowledged,
        Mutant::DemotionIgnoresMinIsr,
        Mutant::SlowWithoutComparison,
        Mutant::ControllerNeverResigns,
        Mutant::StuckLeaderYieldsToAny,
        Mutant::EpochsOnlyLocal,
        Mutant::NewerManifestIgnored,
        Mutant::LastBatchNotCompared,
        Mutant::CompactedCopyTrusted,
        Mutant::ObjectsNotAudited,
        Mutant::HeldOffsetsForgotten,
        Mutant::OnePartitionHoldsAll,
        Mutant::TransactionsTieNothing,
        Mutant::ShareGroupNotMovedBack,
        Mutant::RetentionNotHeld,
        Mutant::RestoreDropsCut,
        Mutant::CommitsCountOutOfOrder,
        Mutant::RolledSegmentNotReplayed,
        Mutant::DirectoryChangesAssumedInOrder,
        Mutant::AbsentLeaderKeepsIsr,
        Mutant::DamagedBlockSkipped,
        Mutant::ChangedPartitionSkipped,
        Mutant::AckCallsDisk,
    ];
}

pub fn active(mutant: Mutant) -> bool {
    let chosen = CHOSEN.load(Ordering::Relaxed);
    let chosen = if chosen == UNREAD { read() } else { chosen };
    chosen == mutant as u8
}

/// Enables one mutant or none for the whole process, overriding the environment variable.
pub fn choose(mutant: Option<Mutant>) {
    CHOSEN.store(
        mutant.map_or(NONE, |mutant| mutant as u8),
        Ordering::Relaxed,
    );
}

/// Reads the selected mutant from the environment. Panics on an unknown name, so that a typo cannot
/// test unmodified code.
fn read() -> u8 {
    let chosen = match std::env::var(VARIABLE) {
        Err(_) => None,
        Ok(name) => {
            let named = |mutant: &Mutant| name == format!("{mutant:?}");
            let found = Mutant::ALL.into_iter().find(named);
            assert!(found.is_some(), "{VARIABLE}={name} is not a known mutant");
            eprintln!("this process runs with a planted bug: {name}");
            found
        }
    };
    choose(chosen);
    chosen.map_or(NONE, |mutant| mutant as u8)
}

/// Returns `members` in an order that differs from call to call.
pub(crate) fn in_hash_order<T: Clone + Eq + Hash>(members: &[T]) -> Vec<T> {
    let members: HashSet<T> = members.iter().cloned().collect();
    members.into_iter().collect()
}
