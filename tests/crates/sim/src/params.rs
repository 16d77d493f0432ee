//! The cluster parameters and the fault plan, both derived from the seed.

mod bucket;
mod compaction;
mod groups;
mod operators;
mod transactions;

use ottla_types::WallClockMs;

use crate::rng::Rng;

pub(crate) use self::{
    bucket::BucketParams,
    compaction::{CompactionParams, NEVER_MS},
    groups::GroupParams,
    transactions::TransactionParams,
};

/// Virtual time, in microseconds since the start of the run.
pub(crate) type Micros = u64;

pub(crate) const SECOND: Micros = 1_000_000;
/// One millisecond.
pub(crate) const MS: Micros = 1_000;

/// Returns the correct wall clock time at a simulation time.
pub(crate) fn true_time(now: Micros) -> WallClockMs {
    WallClockMs(1_700_000_000_000 + i64::try_from(now / 1_000).unwrap_or(0))
}

/// The cluster and workload parameters of one run.
#[derive(Clone, Debug)]
pub struct Params {
    /// The seed of all random choices in the run.
    pub seed: u64,
    pub(crate) brokers: usize,
    pub(crate) partitions: i32,
    pub(crate) shards: usize,
    pub(crate) min_isr: usize,
    /// Whether topics use flush mode `page` (acknowledge before fsync) instead of `ack`.
    pub(crate) page: bool,
    pub(crate) segment_bytes: u64,
    pub(crate) lag_ms_max: u64,
    pub(crate) window_bytes: usize,
    pub(crate) producers: usize,
    /// Number of producers that use acks=1.
    pub(crate) acks_one_producers: usize,
    pub(crate) delay: (Micros, Micros),
    /// Replica stream messages duplicated or reordered, per thousand.
    pub(crate) stream_faults: u64,
    pub(crate) pause_between_sends: Micros,
    /// Controller commands that take up to seconds to commit, per thousand.
    pub(crate) slow_commands: u64,
    /// Interval between scrubs, in which a broker verifies the checksums of all its logs.
    pub(crate) scrub_every: Micros,
    /// Whether retention is one hour. No run lasts that long, so no record may expire even if
    /// clocks jump (P-22).
    pub(crate) expiring: bool,
    /// Time at which fault injection ends.
    pub(crate) faults_until: Micros,
    /// Consumer group settings; `None` in runs without groups.
    pub(crate) groups: Option<GroupParams>,
    /// Compaction settings; `None` in runs without compaction.
    pub(crate) compaction: Option<CompactionParams>,
    /// Transaction settings; `None` in runs without transactions.
    pub(crate) transactions: Option<TransactionParams>,
    /// Settings of the object store; `None` in runs without one.
    pub(crate) bucket: Option<BucketParams>,
}

/// A kind of injected fault or administrative operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    Kill,
    KillAll,
    /// Kills all brokers but one, sparing the broker with a degraded disk if there is one.
    KillOthers,
    Stop,
    PowerCut,
    PowerCutAll,
    /// Cuts the power between two file operations.
    PowerCutInCall,
    /// Cuts the power of the next broker that truncates a log, right after it has done so.
    PowerCutAfterTruncation,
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
    /// Flips a bit in an index, snapshot or leader epoch checkpoint.
    CorruptIndex,
    /// Flips a bit in a record batch below the recovery point.
    CorruptRecords,
    Wipe,
    /// Removes or shortens a segment file of a stopped broker, or removes its partition directory.
    RemoveFiles,
    ClockJump,
    /// Restarts a broker with its wall clock a month ahead or behind.
    WrongClockAtStart,
    Reassign,
    DeleteRecords,
    /// Deletes the topic and creates another with the same name.
    RecreateTopic,
    PreferredElection,
    /// Copies a broker's disk, then restarts the broker.
    Backup,
    RestoreBackup,
    /// Copies a broker's disk while the broker keeps its broker epoch.
    Snapshot,
    RestoreSnapshot,
    /// Restarts all brokers on empty directories, and later on their own again.
    Unmount,
    /// Registers a copy of a running broker.
    StartCopy,
    /// Makes the object store unreachable for one broker, or for all.
    CutBucket,
}

/// The fault kinds that are drawn at random, with their names in reports.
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
    (FaultKind::CorruptIndex, "rot"),
    (FaultKind::CorruptRecords, "rot-records"),
    (FaultKind::Wipe, "wipe"),
    (FaultKind::ClockJump, "clock-jump"),
    (FaultKind::Reassign, "reassign"),
    (FaultKind::DeleteRecords, "delete-records"),
    (FaultKind::RecreateTopic, "recreate-topic"),
    (FaultKind::PreferredElection, "preferred-election"),
];

/// The fault kinds that are added to some plans after the random draw.
const ADDED: [(FaultKind, &str); 10] = [
    (FaultKind::RemoveFiles, "remove-files"),
    (FaultKind::WrongClockAtStart, "wrong-clock-at-start"),
    (FaultKind::PowerCutAfterTruncation, "power-cut-truncated"),
    (FaultKind::Backup, "backup"),
    (FaultKind::RestoreBackup, "restore-backup"),
    (FaultKind::Snapshot, "snapshot"),
    (FaultKind::RestoreSnapshot, "restore-snapshot"),
    (FaultKind::Unmount, "unmount"),
    (FaultKind::StartCopy, "start-copy"),
    (FaultKind::CutBucket, "cut-bucket"),
];

impl FaultKind {
    pub(crate) fn name(self) -> &'static str {
        let found = KINDS.iter().chain(&ADDED).find(|(kind, _)| *kind == self);
        found.map_or("?", |(_, name)| name)
    }

    /// Returns whether this fault loses durable data on one disk. Surviving it requires
    /// `min.insync.replicas` of at least 2 (P-14, R-14).
    pub(crate) fn damages_disk(self) -> bool {
        matches!(
            self,
            FaultKind::CorruptIndex
                | FaultKind::CorruptRecords
                | FaultKind::Wipe
                | FaultKind::RemoveFiles
                | FaultKind::SyncError
                | FaultKind::RestoreBackup
        )
    }

    /// Returns whether this fault loses unflushed data. Flush mode `page` permits that loss (P-13),
    /// but the consumer group checks do not model it.
    pub(crate) fn cuts_power(self) -> bool {
        matches!(
            self,
            FaultKind::PowerCut
                | FaultKind::PowerCutAll
                | FaultKind::PowerCutInCall
                | FaultKind::PowerCutAfterTruncation
        )
    }
}

/// One planned fault.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub(crate) at: Micros,
    pub(crate) kind: FaultKind,
    pub(crate) lasts: Micros,
    /// Random seed that selects the fault's target at injection time.
    pub(crate) choice: u64,
}

impl Params {
    /// Derives the run's parameters from a seed.
    #[must_use]
    pub fn of(seed: u64) -> Params {
        let mut rng = Rng::new(seed ^ 0x7061_7261_6d73);
        let low = rng.between(20, 400);
        let producers = rng.index(4) + 1;
        let mut groups = GroupParams::of(seed);
        let transactions = groups.as_mut().and_then(|groups| {
            let transactions = TransactionParams::of(seed)?;
            // A copy job would process its input again if its offset expired.
            groups.retention_ms = 24 * 3_600_000;
            Some(transactions)
        });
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
            acks_one_producers: usize::from(rng.chance(300)).min(producers - 1),
            delay: (low, low + rng.between(50, 3_000)),
            stream_faults: if rng.chance(300) {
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
            groups,
            transactions,
            compaction: CompactionParams::of(seed),
            bucket: BucketParams::of(seed, transactions.is_some()),
        }
    }

    /// Returns whether the run uses compacted topics.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.compaction.is_some()
    }

    /// Returns whether the run has an object store.
    #[must_use]
    pub fn has_bucket(&self) -> bool {
        self.bucket.is_some()
    }

    /// Returns whether the run has a share group.
    #[must_use]
    pub fn has_share_group(&self) -> bool {
        self.transactions
            .is_some_and(|params| params.has_share_group)
    }

    /// Returns whether the run uses transactions.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.transactions.is_some()
    }

    /// Returns whether a cluster with these parameters is guaranteed to survive this kind of fault.
    pub(crate) fn allows(&self, kind: FaultKind) -> bool {
        let survives_page = !kind.damages_disk() && (self.groups.is_none() || !kind.cuts_power());
        (!self.page || survives_page) && (self.min_isr > 1 || !kind.damages_disk())
    }

    /// Returns the seed's fault plan, ordered by time.
    #[must_use]
    pub fn plan(&self) -> Vec<Fault> {
        let mut rng = Rng::new(self.seed ^ 0x6661_756c_7473);
        // Use only two to five fault kinds per run, so that rare combinations occur often.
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
                self.add_power_cuts_after_truncations(&mut plan);
                operators::add_restore(self, &mut plan);
                operators::add_mistakes(self, &mut plan);
                operators::add_identity_fault(self, &mut plan);
                bucket::add_outages(self, &mut plan);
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

    /// In a tenth of the plans, isolates brokers just long enough to replace them as leaders, and
    /// cuts their power after they have truncated. Random faults rarely hit a journal that still
    /// holds truncated batches (S-22).
    fn add_power_cuts_after_truncations(&self, plan: &mut Vec<Fault>) {
        let mut rng = Rng::new(self.seed ^ 0x74_7275_6e63);
        if !self.allows(FaultKind::PowerCut) || !rng.chance(100) {
            return;
        }
        for at in (2 * SECOND..self.faults_until).step_by(4_000_000) {
            let (lasts, choice) = (rng.between(2_100, 2_600) * MS, rng.draw());
            let kinds = [FaultKind::Isolate, FaultKind::PowerCutAfterTruncation];
            plan.extend(kinds.map(|kind| Fault {
                at,
                kind,
                lasts,
                choice,
            }));
        }
    }
}

/// Plans kills of the other brokers while a wiped disk is catching up. The wiped replica must not
/// be elected.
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
        // Take one broker out of the ISR first, then keep the last complete replica down for longer
        // than the wiped one.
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
