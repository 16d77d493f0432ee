//! `ottla-sim-mutants`: enables each injected bug in turn and counts the seeds until an invariant
//! detects it. Prints one JSON object per line, which `just mutants` turns into a table.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use clap::Parser;
use ottla_mutants::{Mutant, choose};
use ottla_sim::{Factor, Params, run, search_seed};
use serde_json::json;

/// How the simulator detects one mutant.
struct Expected {
    mutant: Mutant,
    /// The invariants that it may violate. Any other violation does not count as detection.
    ids: &'static [&'static str],
    /// The features and faults that expose it. Seeds without them are skipped to save time.
    factors: &'static [&'static str],
}

const fn caught(mutant: Mutant, ids: &'static [&'static str]) -> Expected {
    Expected {
        mutant,
        ids,
        factors: &[],
    }
}

impl Expected {
    const fn with(self, factors: &'static [&'static str]) -> Expected {
        Expected { factors, ..self }
    }

    /// Returns the suitable seeds from `from` on.
    fn seeds(&self, from: u64) -> impl Iterator<Item = u64> {
        let factors = Vec::from_iter(
            self.factors
                .iter()
                .map(|name| name.parse::<Factor>().expect("a listed factor")),
        );
        let has_recovery = factors
            .iter()
            .any(|factor| matches!(factor, Factor::Recovery(_)));
        let all = (from..).map(move |number| {
            if has_recovery {
                search_seed(number)
            } else {
                number
            }
        });
        all.filter(move |seed| {
            let mix = Params::of(*seed).mix;
            factors.iter().all(|factor| mix.has(*factor))
        })
    }
}

const EXPECTED: &[Expected] = &[
    caught(
        Mutant::AckBeforeReplication,
        &["acked-means-replicated", "acked-records-survive"],
    ),
    caught(
        Mutant::PendingRemovalCounts,
        &[
            "acked-means-replicated",
            "isr-completeness",
            "leader-completeness",
        ],
    ),
    caught(
        Mutant::ReportBeforeFlush,
        &[
            "acked-means-replicated",
            "isr-completeness",
            "leader-completeness",
        ],
    ),
    caught(
        Mutant::TruncateToOwnHighWatermark,
        &["isr-completeness", "leader-completeness", "safe-truncation"],
    ),
    caught(
        Mutant::UnknownEpochMatches,
        &["log-matching", "isr-completeness"],
    ),
    caught(
        Mutant::EpochNotChecked,
        &[
            "log-matching",
            "isr-completeness",
            "leader-completeness",
            "epoch-fencing",
        ],
    ),
    caught(
        Mutant::AnyReplicaElected,
        &["isr-completeness", "leader-completeness"],
    ),
    caught(
        Mutant::IncarnationNotChecked,
        &[
            "acked-means-replicated",
            "isr-completeness",
            "leader-completeness",
        ],
    )
    .with(&["wipe-while-joining"]),
    caught(
        Mutant::UncleanStaysEligible,
        &["isr-completeness", "leader-completeness"],
    )
    .with(&["page-mode", "power-cut-all"]),
    caught(
        Mutant::FetchBeyondHighWatermark,
        &["ordered-reads", "only-committed-reads"],
    ),
    caught(
        Mutant::ProducersForgotten,
        &["idempotent-writes", "acked-records-survive"],
    ),
    caught(
        Mutant::AnswerBeforeLoaded,
        &["one-owner-per-partition", "committed-offsets-survive"],
    )
    .with(&["groups"]),
    caught(
        Mutant::EndTxnEpochNotChecked,
        &["atomic-transactions", "transaction-fencing"],
    )
    .with(&["transactions"]),
    caught(
        Mutant::AbortedIndexNotRebuilt,
        &["read-committed-isolation"],
    )
    .with(&["transactions"]),
    caught(Mutant::HashOrder, &["consistent-metadata"]),
    caught(Mutant::TornBatchKept, &["crash-recovery"]),
    caught(
        Mutant::CommitBeforeReplication,
        &["committed-offsets-survive", "one-owner-per-partition"],
    )
    .with(&["groups"]),
    caught(
        Mutant::FailedSyncBelieved,
        &["disk-failure-isolation", "crash-recovery"],
    )
    .with(&["sync-error"]),
    caught(Mutant::RevokedKept, &["one-owner-per-partition"]).with(&["groups"]),
    caught(
        Mutant::TombstoneRemovedEarly,
        &["deleted-keys-stay-deleted", "no-early-expiry"],
    )
    .with(&["compaction"]),
    caught(
        Mutant::SwapNotAtomic,
        &[
            "crash-recovery",
            "compaction-keeps-latest",
            "deleted-keys-stay-deleted",
        ],
    )
    .with(&["swap-crashes"]),
    caught(
        Mutant::StaleDirectoryStaysEligible,
        &["isr-completeness", "leader-completeness"],
    )
    .with(&["restore-backup"]),
    caught(Mutant::CommittedRecordsTruncated, &["safe-truncation"]).with(&["restore-snapshot"]),
    caught(Mutant::MarkerBeforeDecision, &["atomic-transactions"]).with(&["transactions"]),
    caught(Mutant::JournalNotSynced, &["crash-recovery"]),
    caught(Mutant::InPlaceNotSynced, &["crash-recovery"]).with(&["power-cut"]),
    caught(Mutant::JournalReusedEarly, &["crash-recovery"]),
    caught(Mutant::CommitsCountOutOfOrder, &["crash-recovery"]).with(&["power-cut"]),
    caught(Mutant::RolledSegmentNotReplayed, &["crash-recovery"]).with(&["power-cut-after-roll"]),
    caught(Mutant::DirectoryChangesAssumedInOrder, &["crash-recovery"])
        .with(&["power-cut-after-roll"]),
    caught(Mutant::AbsentLeaderKeepsIsr, &["majority-stays-writable"])
        .with(&["harmless-faults", "min-isr-one"]),
    caught(Mutant::TruncatedBatchesReplayed, &["crash-recovery"])
        .with(&["power-cut-after-truncation"]),
    caught(Mutant::TailNotCompared, &["stale-disks-detected"]).with(&["lose-log"]),
    caught(
        Mutant::EvictedProducerAccepted,
        &["acked-records-survive", "idempotent-writes"],
    )
    .with(&["producer-limit"]),
    caught(
        Mutant::UnsavedProducersNotRecorded,
        &["acked-records-survive", "idempotent-writes"],
    )
    .with(&["disk-full", "late-retries", "size-retention"]),
    caught(
        Mutant::MissingProducersSnapshotted,
        &["acked-records-survive", "idempotent-writes"],
    )
    .with(&["stop-after-reset", "late-retries", "size-retention"]),
    caught(Mutant::FileMinIsrIgnored, &["acked-means-replicated"]).with(&["min-isr-in-file"]),
    caught(
        Mutant::DeletedBatchesCountAsImported,
        &["acked-records-survive", "idempotent-writes"],
    )
    .with(&["import-strays", "late-retries", "size-retention"]),
    caught(
        Mutant::RecoveryTrustsIsr,
        &[
            "acked-means-replicated",
            "isr-completeness",
            "leader-completeness",
        ],
    )
    .with(&["recover-quorum"]),
    caught(
        Mutant::UndeleteTrustsAnyLog,
        &["isr-completeness", "leader-completeness"],
    )
    .with(&["undelete"]),
    caught(
        Mutant::ImportKeepsFullIsr,
        &["isr-completeness", "leader-completeness"],
    )
    .with(&["import-strays"]),
    caught(
        Mutant::OutdatedDiskTrusted,
        &["isr-completeness", "leader-completeness"],
    )
    .with(&["restore-backup", "several-disks"]),
    caught(
        Mutant::ReplacedBatchAcknowledged,
        &["acked-records-survive"],
    )
    .with(&["no-idempotence", "isolate"]),
    caught(Mutant::DemotionIgnoresMinIsr, &["slow-nodes-demoted"])
        .with(&["lone-fault", "stall-two"]),
    caught(Mutant::SlowWithoutComparison, &["slow-nodes-demoted"])
        .with(&["lone-fault", "all-slow"]),
    caught(Mutant::ControllerNeverResigns, &["majority-stays-writable"]).with(&[
        "lone-fault",
        "combined",
        "block-calls",
    ]),
    caught(
        Mutant::StuckLeaderYieldsToAny,
        &["isr-completeness", "leader-completeness"],
    )
    .with(&["stall-two", "kill"]),
    caught(Mutant::EpochsOnlyLocal, &["log-matching"]).with(&["restore-cluster"]),
    caught(
        Mutant::NewerManifestIgnored,
        &[
            "upload-before-delete",
            "acked-records-survive",
            "leader-completeness",
        ],
    )
    .with(&["bucket", "recover-quorum"]),
    caught(Mutant::LastBatchNotCompared, &["consistent-mirror"])
        .with(&["planned-promotion", "unclean-election"]),
    caught(Mutant::CompactedCopyTrusted, &["consistent-mirror"]).with(&[
        "planned-promotion",
        "compaction",
        "backlog",
    ]),
    caught(Mutant::ObjectsNotAudited, &["consistent-restore"])
        .with(&["restore-cluster", "damaged-object"]),
    caught(Mutant::HeldOffsetsForgotten, &["consistent-mirror"])
        .with(&["planned-promotion", "select-topic"]),
    caught(
        Mutant::OnePartitionHoldsAll,
        &["consistent-restore", "consistent-mirror"],
    )
    .with(&["forced-promotion", "stuck-topic"]),
    caught(
        Mutant::TransactionsTieNothing,
        &["consistent-restore", "consistent-mirror"],
    )
    .with(&["forced-promotion", "stuck-topic"]),
    caught(Mutant::ShareGroupNotMovedBack, &["consistent-mirror"]).with(&["forced-promotion"]),
    caught(
        Mutant::RetentionNotHeld,
        &["consistent-restore", "acked-records-survive"],
    )
    .with(&["restore-cluster"]),
    caught(Mutant::RestoreDropsCut, &["consistent-mirror"])
        .with(&["forced-promotion", "restore-standby"]),
];

#[derive(Parser)]
#[command(about = "Check that the simulator detects each injected bug")]
struct Arguments {
    /// Mutants to run, such as `TruncateToOwnHighWatermark` (default: all)
    mutants: Vec<String>,
    /// First seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Number of seeds after which an undetected mutant counts as a failure
    #[arg(long, default_value_t = 400)]
    seeds: usize,
}

/// The result of running seeds with one mutant, or with none.
#[derive(Default)]
struct Search {
    /// Number of seeds run, up to and including the first expected failure.
    seeds: usize,
    events: u64,
    /// The lowest seed that failed as expected, with the invariant id and message.
    caught: Option<(u64, &'static str, String)>,
    /// Counts of unexpected violations, by invariant id.
    other: BTreeMap<&'static str, u64>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Silence panic output: each run reports its panics as violations.
    std::panic::set_hook(Box::new(|_| {}));
    let mut passed = true;
    let mut catching = BTreeSet::new();
    for expected in EXPECTED {
        let name = format!("{:?}", expected.mutant);
        if !arguments.mutants.is_empty() && !arguments.mutants.contains(&name) {
            continue;
        }
        choose(Some(expected.mutant));
        let suitable = expected.seeds(arguments.from);
        let seeds = Vec::from_iter(suitable.take(arguments.seeds));
        let found = search(&name, &seeds, |id| expected.ids.contains(&id));
        passed &= found.caught.is_some();
        catching.extend(found.caught.map(|(seed, ..)| seed));
    }
    choose(None);
    // The seeds that caught a mutant must pass without it.
    let baseline = search("none", &Vec::from_iter(catching), |_| true);
    if passed && baseline.caught.is_none() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs seeds in ascending order on all cores until one violates an expected invariant.
#[allow(
    clippy::disallowed_methods,
    reason = "the search itself runs in real time"
)]
fn search(name: &str, seeds: &[u64], expected: impl Fn(&str) -> bool + Sync) -> Search {
    let next = AtomicUsize::new(0);
    let stop = AtomicUsize::new(seeds.len());
    let began = Instant::now();
    let sum = Mutex::new(Search::default());
    let work = || loop {
        let position = next.fetch_add(1, Ordering::Relaxed);
        if position >= stop.load(Ordering::Relaxed) {
            return;
        }
        let seed = seeds[position];
        let outcome = run(seed, false);
        let Ok(mut sum) = sum.lock() else { return };
        sum.events += outcome.steps;
        let Some(violation) = outcome.failed() else {
            continue;
        };
        if !expected(violation.id) {
            *sum.other.entry(violation.id).or_default() += 1;
        } else if sum.caught.as_ref().is_none_or(|(least, ..)| seed < *least) {
            sum.caught = Some((seed, violation.id, violation.what.clone()));
            // Lower seeds are already running. Report the lowest failure regardless of thread
            // timing.
            stop.fetch_min(position, Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let mut sum = sum.into_inner().unwrap_or_default();
    sum.seeds = seeds.len().min(stop.into_inner() + 1);
    let caught = sum.caught.as_ref();
    let line = json!({
        "mutant": name,
        "caught_by": caught.map(|(_, id, _)| id),
        "says": caught.map(|(_, _, message)| message),
        "seed": caught.map(|(seed, ..)| seed),
        "seeds": sum.seeds,
        "events": sum.events,
        "seconds": began.elapsed().as_secs_f64(),
        "other": sum.other,
    });
    println!("{line}");
    sum
}
