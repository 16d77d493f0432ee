//! The bounds of a search, and the protocol safeguards that it can disable.

use std::fmt;

use ottla_types::FlushMode;

/// Limits of a search, which is exhaustive within them.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Flush mode, which determines when a record counts as stored.
    pub mode: FlushMode,
    /// Maximum number of records produced, across all leaders.
    pub records: u8,
    /// Maximum number of leader changes.
    pub leader_changes: u8,
    /// Maximum number of partition epoch bumps (elections and ISR changes).
    pub versions: u8,
    /// Maximum number of broker crashes, with or without data loss.
    pub crashes: u8,
    /// Maximum number of delayed messages, flushes and ISR proposals.
    pub late: u8,
    /// Maximum number of times that a broker is demoted as stuck, although it keeps running.
    pub demotions: u8,
    /// Maximum number of heartbeat streams that break before their broker is fenced.
    pub disconnects: u8,
    /// Maximum number of failed disks and of logs that cannot be opened. Each also needs a crash.
    pub disk_faults: u8,
    /// Number of states after which the search stops.
    pub states_max: usize,
}

impl Bounds {
    /// Creates bounds from `[records, leader_changes, versions, crashes, late]`, without other faults
    /// or a state limit.
    #[must_use]
    pub const fn new(mode: FlushMode, counts: [u8; 5]) -> Bounds {
        let [records, leader_changes, versions, crashes, late] = counts;
        Bounds {
            mode,
            records,
            leader_changes,
            versions,
            crashes,
            late,
            demotions: 0,
            disconnects: 0,
            disk_faults: 0,
            states_max: usize::MAX,
        }
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = match self.mode {
            FlushMode::Fsync => "ack",
            FlushMode::PageCache => "page",
        };
        write!(
            f,
            "mode {mode}, {} records, {} leader changes, {} versions, {} crashes, {} late",
            self.records, self.leader_changes, self.versions, self.crashes, self.late
        )?;
        write!(
            f,
            ", {} demotions, {} disconnects, {} disk faults",
            self.demotions, self.disconnects, self.disk_faults
        )
    }
}

/// A protocol safeguard that can be disabled to verify that the search finds the resulting bug.
///
/// The state machines are not modified. The model bypasses a safeguard by altering their inputs or
/// effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// An ISR shrink takes effect only after the controller commits it (guarantee
    /// `isr-completeness`).
    IsrShrinkAwaitsCommit,
    /// A follower truncates by leader epoch history, not to its own high watermark (guarantee
    /// `safe-truncation`).
    TruncateByLeaderEpoch,
    /// Leaders are elected only from the ISR and ELR (guarantee `leader-completeness`).
    ElectFromIsrOrElr,
    /// A follower acknowledgement is valid only in its own leader epoch (guarantee
    /// `epoch-fencing`).
    CheckReportEpoch,
    /// A replica joins the ISR only with the broker epoch in which it caught up (guarantee
    /// `isr-completeness`).
    CheckBrokerEpochOnJoin,
    /// A flush that started before a truncation is ignored (guarantee `acked-means-replicated`).
    CheckFlushGeneration,
    /// A broker that lost data is removed from the ISR and ELR when it registers (guarantee
    /// `leader-completeness`).
    RemoveAfterUncleanRestart,
    /// A missing log is reported as unwritten only if the disk shows that it never had a record
    /// (guarantee `leader-completeness`).
    UnwrittenNeedsProof,
}

impl Guard {
    /// All safeguards, in the order that `--without` numbers them.
    pub const ALL: [Guard; 8] = [
        Guard::IsrShrinkAwaitsCommit,
        Guard::TruncateByLeaderEpoch,
        Guard::ElectFromIsrOrElr,
        Guard::CheckReportEpoch,
        Guard::CheckBrokerEpochOnJoin,
        Guard::CheckFlushGeneration,
        Guard::RemoveAfterUncleanRestart,
        Guard::UnwrittenNeedsProof,
    ];

    /// Returns the smallest bounds in which disabling this safeguard violates an invariant.
    #[must_use]
    pub fn bounds(self) -> Bounds {
        let (mode, counts) = match self {
            Guard::IsrShrinkAwaitsCommit => (FlushMode::Fsync, [1, 0, 0, 0, 0]),
            Guard::TruncateByLeaderEpoch => (FlushMode::Fsync, [1, 1, 1, 0, 0]),
            Guard::ElectFromIsrOrElr => (FlushMode::Fsync, [1, 2, 3, 0, 0]),
            Guard::CheckReportEpoch => (FlushMode::PageCache, [2, 2, 3, 0, 1]),
            Guard::CheckBrokerEpochOnJoin => (FlushMode::Fsync, [1, 0, 2, 1, 0]),
            Guard::CheckFlushGeneration => (FlushMode::Fsync, [2, 1, 1, 0, 1]),
            Guard::RemoveAfterUncleanRestart | Guard::UnwrittenNeedsProof => {
                (FlushMode::Fsync, [1, 1, 2, 1, 0])
            }
        };
        Bounds::new(mode, counts)
    }
}

/// The configuration of one search.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Limits on the explored states.
    pub bounds: Bounds,
    /// The protocol safeguard to disable, if any.
    pub without: Option<Guard>,
}

impl Rules {
    pub(crate) fn is_disabled(&self, guard: Guard) -> bool {
        self.without == Some(guard)
    }
}
