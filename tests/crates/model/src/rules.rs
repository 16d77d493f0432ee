//! What a search covers, and the guards that it can be asked to do without.

use std::fmt;

use ottla_types::FlushMode;

/// How far a search goes. Within these bounds nothing is left out.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// When an offset counts as stored.
    pub mode: FlushMode,
    /// Records that are produced, over all leaders.
    pub records: u8,
    /// Leaders that the controller elects after the first.
    pub leader_changes: u8,
    /// Versions of the partition's record after the first: elections, and changes of the ISR.
    pub versions: u8,
    /// Brokers that stop, with or without loss.
    pub crashes: u8,
    /// Messages, flushes and proposals that are overtaken by what comes after them.
    pub late: u8,
    /// States after which the search gives up.
    pub states_max: usize,
}

impl Bounds {
    /// Bounds in the order of the fields, without an end to the states.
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
            states_max: usize::MAX,
        }
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = match self.mode {
            FlushMode::Ack => "ack",
            FlushMode::Page => "page",
        };
        write!(
            f,
            "mode {mode}, {} records, {} leader changes, {} versions, {} crashes, {} late",
            self.records, self.leader_changes, self.versions, self.crashes, self.late
        )
    }
}

/// A rule of the protocol that can be switched off, to see that the search finds what it is for.
///
/// The machines stay as they are: what a guard would have refused is made to look acceptable on
/// its way in, or what it would have demanded is done on its way out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// A removal from the ISR counts only once it is committed (R-12, B-9).
    PendingRemovalBinds,
    /// A follower cuts where the leader's lineage says, not at its own high watermark (R-8, B-1).
    LineageTruncates,
    /// Nobody leads from outside ISR and ELR.
    ElectionFromMembers,
    /// An acknowledgement counts in its own leader epoch only.
    EpochOfReports,
    /// Who joins the ISR is registered as it was when it was seen (R-13, B-3).
    IncarnationOfJoins,
    /// A flush that began before a truncation counts for nothing.
    FlushOfThisLog,
    /// Who lost what it had leaves ISR and ELR before it returns (R-14, B-4).
    UncleanRestartLeaves,
}

impl Guard {
    /// Every guard.
    pub const ALL: [Guard; 7] = [
        Guard::PendingRemovalBinds,
        Guard::LineageTruncates,
        Guard::ElectionFromMembers,
        Guard::EpochOfReports,
        Guard::IncarnationOfJoins,
        Guard::FlushOfThisLog,
        Guard::UncleanRestartLeaves,
    ];

    /// The smallest bounds that show what the guard is for.
    #[must_use]
    pub fn bounds(self) -> Bounds {
        let (mode, counts) = match self {
            Guard::PendingRemovalBinds => (FlushMode::Ack, [1, 0, 0, 0, 0]),
            Guard::LineageTruncates => (FlushMode::Ack, [1, 1, 1, 0, 0]),
            Guard::ElectionFromMembers => (FlushMode::Ack, [1, 2, 3, 0, 0]),
            Guard::EpochOfReports => (FlushMode::Page, [2, 2, 3, 0, 1]),
            Guard::IncarnationOfJoins => (FlushMode::Ack, [1, 0, 2, 1, 0]),
            Guard::FlushOfThisLog => (FlushMode::Ack, [2, 1, 1, 0, 1]),
            Guard::UncleanRestartLeaves => (FlushMode::Ack, [1, 1, 2, 1, 0]),
        };
        Bounds::new(mode, counts)
    }
}

/// The rules of one search.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// How far it goes.
    pub bounds: Bounds,
    /// The guard that is missing.
    pub without: Option<Guard>,
}

impl Rules {
    pub(crate) fn lacks(&self, guard: Guard) -> bool {
        self.without == Some(guard)
    }
}
