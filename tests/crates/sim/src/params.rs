//! What a seed decides before anything happens: the cluster's shape and what will go wrong when.

use crate::{compaction::CompactionParams, groups::GroupParams, rng::Rng};

/// Virtual time, in microseconds since the beginning.
pub(crate) type Micros = u64;

/// One second.
pub(crate) const SECOND: Micros = 1_000_000;
/// One millisecond.
pub(crate) const MS: Micros = 1_000;

/// The shape of one run.
#[derive(Clone, Debug)]
pub struct Params {
    /// Where it all comes from.
    pub seed: u64,
    pub(crate) brokers: usize,
    pub(crate) partitions: i32,
    pub(crate) shards: usize,
    pub(crate) min_isr: usize,
    /// Mode `page` instead of `ack`.
    pub(crate) page: bool,
    pub(crate) segment_bytes: u64,
    pub(crate) lag_ms_max: u64,
    pub(crate) window_bytes: usize,
    pub(crate) producers: usize,
    /// How many of them ask for acks=1.
    pub(crate) hasty: usize,
    pub(crate) delay: (Micros, Micros),
    /// Messages of a replica stream that are doubled or overtaken, of a thousand.
    pub(crate) unruly: u64,
    pub(crate) pause_between_sends: Micros,
    /// Commands that the controllers take seconds to decide, of a thousand.
    pub(crate) slow_commands: u64,
    /// How often a broker reads all of its logs to see whether they are still what was written.
    pub(crate) scrub_every: Micros,
    /// Records expire after an hour, which no run lasts: none may go, however clocks jump (P-22).
    pub(crate) expiring: bool,
    /// When the faults stop.
    pub(crate) faults_until: Micros,
    /// Consumer groups, in some runs.
    pub(crate) groups: Option<GroupParams>,
    /// Compacted topics, in some runs.
    pub(crate) compaction: Option<CompactionParams>,
}

/// Something that goes wrong, or is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    Kill,
    KillAll,
    /// All but the one whose disk is not whole, if there is such a one.
    KillOthers,
    Stop,
    PowerCut,
    PowerCutAll,
    /// Power goes off between two calls to the disk.
    PowerCutInCall,
    Pause,
    Isolate,
    IsolateFromController,
    CutPair,
    CutOneWay,
    CutClients,
    ControllerChange,
    DiskFull,
    SyncError,
    SyncStall,
    /// Something that is derived from the records rots.
    Rot,
    /// Records rot that were on disk for long.
    RotRecords,
    Wipe,
    ClockJump,
    Reassign,
    DeleteRecords,
    /// The topic is deleted, and another one of the same name made.
    TopicAnew,
    PreferredElection,
    /// A disk is copied, and its broker restarts.
    Backup,
    RestoreBackup,
    /// A disk is copied, and its broker keeps its registration.
    Snapshot,
    RestoreSnapshot,
}

/// The kinds that are drawn at random, with the names under which they are left out or reported.
pub(crate) const KINDS: [(FaultKind, &str); 25] = [
    (FaultKind::Kill, "kill"),
    (FaultKind::KillAll, "kill-all"),
    (FaultKind::KillOthers, "kill-others"),
    (FaultKind::Stop, "stop"),
    (FaultKind::PowerCut, "power-cut"),
    (FaultKind::PowerCutAll, "power-cut-all"),
    (FaultKind::PowerCutInCall, "power-cut-in-call"),
    (FaultKind::Pause, "pause"),
    (FaultKind::Isolate, "isolate"),
    (FaultKind::IsolateFromController, "isolate-from-controller"),
    (FaultKind::CutPair, "cut-pair"),
    (FaultKind::CutOneWay, "cut-one-way"),
    (FaultKind::CutClients, "cut-clients"),
    (FaultKind::ControllerChange, "controller-change"),
    (FaultKind::DiskFull, "disk-full"),
    (FaultKind::SyncError, "sync-error"),
    (FaultKind::SyncStall, "sync-stall"),
    (FaultKind::Rot, "rot"),
    (FaultKind::RotRecords, "rot-records"),
    (FaultKind::Wipe, "wipe"),
    (FaultKind::ClockJump, "clock-jump"),
    (FaultKind::Reassign, "reassign"),
    (FaultKind::DeleteRecords, "delete-records"),
    (FaultKind::TopicAnew, "topic-anew"),
    (FaultKind::PreferredElection, "preferred-election"),
];

/// The kinds that [`crate::restore`] plans in pairs.
const PAIRED: [(FaultKind, &str); 4] = [
    (FaultKind::Backup, "backup"),
    (FaultKind::RestoreBackup, "restore-backup"),
    (FaultKind::Snapshot, "snapshot"),
    (FaultKind::RestoreSnapshot, "restore-snapshot"),
];

impl FaultKind {
    pub(crate) fn name(self) -> &'static str {
        let found = KINDS.iter().chain(&PAIRED).find(|(kind, _)| *kind == self);
        found.map_or("?", |(_, name)| name)
    }

    /// What takes a disk: the ISR may shrink to it before anybody knows, unless those who leave stay
    /// eligible below two members (P-14, R-14).
    fn spoils(self) -> bool {
        matches!(
            self,
            FaultKind::Rot
                | FaultKind::RotRecords
                | FaultKind::Wipe
                | FaultKind::SyncError
                | FaultKind::RestoreBackup
        )
    }

    /// What loses unflushed bytes: mode `page` says what it lost (P-13), and what coordinators
    /// promise of the internal topic does not know of that.
    fn cuts_power(self) -> bool {
        matches!(
            self,
            FaultKind::PowerCut | FaultKind::PowerCutAll | FaultKind::PowerCutInCall
        )
    }
}

/// One planned fault.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub(crate) at: Micros,
    pub(crate) kind: FaultKind,
    pub(crate) lasts: Micros,
    /// Chooses its target when the time comes.
    pub(crate) choice: u64,
}

impl Params {
    /// What this seed decides.
    #[must_use]
    pub fn of(seed: u64) -> Params {
        let mut rng = Rng::new(seed ^ 0x7061_7261_6d73);
        let low = rng.between(20, 400);
        let producers = rng.index(4) + 1;
        Params {
            seed,
            brokers: rng.index(3) + 3,
            partitions: 1 + i32::try_from(rng.below(3)).unwrap_or(0),
            shards: rng.index(2) + 1,
            min_isr: if rng.chance(850) { 2 } else { 1 },
            page: rng.chance(200),
            segment_bytes: 2_048 << rng.below(6),
            lag_ms_max: rng.between(1_000, 6_000),
            window_bytes: 2_048 << rng.below(8),
            producers,
            hasty: usize::from(rng.chance(300)).min(producers - 1),
            delay: (low, low + rng.between(50, 3_000)),
            unruly: if rng.chance(300) {
                rng.between(1, 30)
            } else {
                0
            },
            pause_between_sends: (12 << rng.below(5)) * MS,
            faults_until: rng.between(6, 20) * SECOND,
            slow_commands: if rng.chance(300) {
                rng.between(5, 400)
            } else {
                0
            },
            expiring: rng.chance(500),
            scrub_every: rng.between(1, 20) * SECOND,
            groups: GroupParams::of(seed),
            compaction: CompactionParams::of(seed),
        }
    }

    /// Whether its topics are compacted.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.compaction.is_some()
    }

    /// Whether this cluster promises to survive it.
    pub(crate) fn allows(&self, kind: FaultKind) -> bool {
        let survives_page = !kind.spoils() && (self.groups.is_none() || !kind.cuts_power());
        (!self.page || survives_page) && (self.min_isr > 1 || !kind.spoils())
    }

    /// The faults of this seed, in the order of their times.
    #[must_use]
    pub fn plan(&self) -> Vec<Fault> {
        let mut rng = Rng::new(self.seed ^ 0x6661_756c_7473);
        // Two to five classes at a time, so that rare meetings of two come up often.
        let possible: Vec<FaultKind> = KINDS
            .iter()
            .map(|(kind, _)| *kind)
            .filter(|kind| self.allows(*kind))
            .collect();
        let classes = rng.index(4) + 2;
        let chosen: Vec<FaultKind> = (0..classes).filter_map(|_| rng.pick(&possible)).collect();
        let mean = rng.between(100, 2_000) * MS;
        let longest = rng.between(300, 6_000) * MS;
        let mut plan: Vec<Fault> = Vec::new();
        let mut at = SECOND;
        loop {
            at += rng.between(1, 2 * mean);
            if at >= self.faults_until {
                crate::restore::add_to_plan(self, &mut plan);
                plan.sort_by_key(|fault| fault.at);
                return plan;
            }
            if let Some(kind) = rng.pick(&chosen) {
                let lasts = rng.between(10 * MS, longest);
                plan.push(Fault {
                    at,
                    kind,
                    lasts,
                    choice: rng.draw(),
                });
                if kind == FaultKind::Wipe && rng.chance(700) {
                    kill_the_others(&mut plan, at, lasts, &mut rng);
                }
            }
        }
    }
}

/// Whoever still has everything may go while a blank disk is being filled: then nobody may lead who
/// only once had it (R-14, B-4).
fn kill_the_others(plan: &mut Vec<Fault>, wiped: Micros, lasts: Micros, rng: &mut Rng) {
    let mut kill = |at, kind, lasts, rng: &mut Rng| {
        plan.push(Fault {
            at,
            kind,
            lasts,
            choice: rng.draw(),
        });
    };
    if rng.chance(500) {
        // One is out of the ISR before; the last one that has everything stays away for longer than
        // the one that has nothing.
        let before = wiped.saturating_sub(rng.between(300, 1_500) * MS);
        let long = lasts + rng.between(1, 4) * SECOND;
        kill(before, FaultKind::Kill, 4 * (long + SECOND), rng);
        let after = wiped + rng.between(50, 1_500) * MS;
        kill(after, FaultKind::KillOthers, long, rng);
        return;
    }
    for _ in 0..5 {
        let at = wiped + rng.between(1, lasts + SECOND);
        let lasts = rng.between(4 * SECOND, 16 * SECOND);
        kill(at, FaultKind::Kill, lasts, rng);
    }
}
