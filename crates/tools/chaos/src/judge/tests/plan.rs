//! What a generated run is like: its application, what is broken, and which evidence is hidden.

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub seed: u64,
    pub producer: Producer,
    pub flaw: Option<Flaw>,
    pub obstacle: Option<Obstacle>,
    /// Whether the run is judged as one of the built-in workload.
    pub is_built_in: bool,
    /// Whether inputs go on arriving after the faults, so that the application stops in its work.
    pub has_late_inputs: bool,
    pub has_zombies: bool,
    /// Whether brokers reject writes, after which the application goes back to its last commit.
    pub has_rejections: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Producer {
    Plain,
    Idempotent,
    /// The outputs and the offsets are in one transaction, and the rule is `exactly-once`.
    Transactional,
}

/// What goes wrong, once in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    // The application handles a record wrongly.
    DropOutput,
    RepeatOutput,
    SwapOutputs,
    /// It writes the output of an old input again.
    ReviveOutput,
    InventOutput,
    OutputWithoutId,
    // A consumer fetches the wrong records.
    SkipInput,
    ReadAborted,
    // A broker or a client library mishandles a batch.
    LoseBatch,
    StoreRetryTwice,
    RetryInNewEpoch,
    OvertakeRetry,
    LeaveTransactionHanging,
    // Something around the records fails.
    StopEarly,
    Hang,
    Crash,
    ExitAfterFault,
    IgnoreSigterm,
    FailCheck,
    CrashNode,
    RecoverLate,
    StallWrites,
    DivergeReplicas,
    BreakWorkload,
}

/// What keeps a part of the truth from the judge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// Retention has removed the start of every log.
    Retention,
    /// All records have the same timestamp, so a replay looks like a retry.
    EqualRecords,
    /// Two inputs have the same id.
    SharedId,
    /// The outputs of a key go to several partitions.
    ScatteredKeys,
    /// A client commits without a generation.
    StandaloneCommit,
    /// The aborted inputs' transaction is still open when the logs are read.
    OpenInput,
    /// Each attempt uses a new connection.
    Reconnections,
    Interrupted,
    Starved,
    UnseenRecovery,
    CheckNotRun,
    UnreadReplicas,
    FewOperations,
}

const FLAWS: [Flaw; 24] = [
    Flaw::DropOutput,
    Flaw::RepeatOutput,
    Flaw::SwapOutputs,
    Flaw::ReviveOutput,
    Flaw::InventOutput,
    Flaw::OutputWithoutId,
    Flaw::SkipInput,
    Flaw::ReadAborted,
    Flaw::LoseBatch,
    Flaw::StoreRetryTwice,
    Flaw::RetryInNewEpoch,
    Flaw::OvertakeRetry,
    Flaw::LeaveTransactionHanging,
    Flaw::StopEarly,
    Flaw::Hang,
    Flaw::Crash,
    Flaw::ExitAfterFault,
    Flaw::IgnoreSigterm,
    Flaw::FailCheck,
    Flaw::CrashNode,
    Flaw::RecoverLate,
    Flaw::StallWrites,
    Flaw::DivergeReplicas,
    Flaw::BreakWorkload,
];

const OBSTACLES: [Obstacle; 13] = [
    Obstacle::Retention,
    Obstacle::EqualRecords,
    Obstacle::SharedId,
    Obstacle::ScatteredKeys,
    Obstacle::StandaloneCommit,
    Obstacle::OpenInput,
    Obstacle::Reconnections,
    Obstacle::Interrupted,
    Obstacle::Starved,
    Obstacle::UnseenRecovery,
    Obstacle::CheckNotRun,
    Obstacle::UnreadReplicas,
    Obstacle::FewOperations,
];

impl Plan {
    pub(super) fn draw(seed: u64) -> Plan {
        let random = &mut StdRng::seed_from_u64(seed);
        // The flaws of records can happen in the most ways, so they get most runs.
        let flaws = match random.random_range(0..10) {
            0..3 => &[][..],
            3..7 => &FLAWS[..4],
            7..9 => &FLAWS[..13],
            _ => &FLAWS[..],
        };
        let flaw = flaws.choose(random).copied();
        let obstacle = OBSTACLES.choose(random).copied();
        let obstacle = obstacle.filter(|_| random.random_bool(0.3));
        let producers = match flaw {
            Some(Flaw::RetryInNewEpoch) => &[Producer::Idempotent][..],
            Some(Flaw::LeaveTransactionHanging) => &[Producer::Transactional],
            _ => &[
                Producer::Plain,
                Producer::Idempotent,
                Producer::Transactional,
            ],
        };
        let is_built_in = match flaw {
            Some(Flaw::DivergeReplicas | Flaw::BreakWorkload) => true,
            Some(_) => false,
            None => {
                matches!(
                    obstacle,
                    Some(Obstacle::UnreadReplicas | Obstacle::FewOperations)
                ) || random.random_bool(0.02)
            }
        };
        Plan {
            seed,
            producer: producers[random.random_range(0..producers.len())],
            flaw,
            obstacle,
            is_built_in,
            has_late_inputs: random.random_bool(0.25),
            has_zombies: random.random_bool(0.5),
            has_rejections: random.random_bool(0.3) && obstacle != Some(Obstacle::EqualRecords),
        }
    }

    pub(super) fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    pub(super) fn hides(&self, obstacle: Obstacle) -> bool {
        self.obstacle == Some(obstacle)
    }

    /// Returns whether the run is compared with one without faults, which needs the same work, and
    /// no repeats in a correct application.
    pub(super) fn has_baseline(&self) -> bool {
        self.producer == Producer::Transactional && !self.has_late_inputs && !self.is_built_in
    }
}
