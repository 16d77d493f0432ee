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
    caught(Mutant::AckBeforeReplication, &["P-1", "P-2", "P-3"]),
    caught(Mutant::PendingRemovalCounts, &["R-3", "R-4", "R-5"]),
    caught(Mutant::ReportBeforeFlush, &["R-3", "R-4", "R-5"]),
    caught(Mutant::TruncateToOwnHighWatermark, &["R-4", "R-5", "R-7"]),
    caught(Mutant::UnknownEpochMatches, &["R-2", "R-4", "R-9"]),
    caught(
        Mutant::EpochNotChecked,
        &["R-2", "R-4", "R-5", "R-9", "R-10"],
    ),
    caught(Mutant::AnyReplicaElected, &["R-4", "R-5"]),
    caught(Mutant::IncarnationNotChecked, &["R-3", "R-4", "R-5"]).with(&["wipe", "slow-commands"]),
    caught(Mutant::UncleanStaysEligible, &["R-4", "R-5"]).with(&["page-mode", "power-cut-all"]),
    caught(Mutant::FetchBeyondHighWatermark, &["P-40", "P-41"]),
    caught(Mutant::ProducersForgotten, &["R-16", "P-3", "P-8"]),
    caught(Mutant::AnswerBeforeLoaded, &["G-4", "G-6", "P-44"]).with(&["groups"]),
    caught(Mutant::EndTxnEpochNotChecked, &["P-51", "P-52", "T-5"]).with(&["transactions"]),
    caught(Mutant::AbortedIndexNotRebuilt, &["T-7"]).with(&["transactions"]),
    caught(Mutant::HashOrder, &["C-2"]),
    caught(Mutant::TornBatchKept, &["S-1"]),
    caught(Mutant::CommitBeforeReplication, &["G-1", "G-4", "P-44"]).with(&["groups"]),
    caught(Mutant::FailedSyncBelieved, &["S-6", "S-1"]).with(&["sync-error"]),
    caught(Mutant::RevokedKept, &["G-2", "G-3"]).with(&["groups"]),
    caught(Mutant::TombstoneRemovedEarly, &["L-3", "L-4"]).with(&["compaction"]),
    caught(Mutant::SwapNotAtomic, &["S-1", "L-2", "L-3"]).with(&["swap-crashes"]),
    caught(Mutant::StaleDirectoryStaysEligible, &["R-4", "R-5"]).with(&["restore-backup"]),
    caught(Mutant::CommittedRecordsTruncated, &["R-7"]).with(&["restore-snapshot"]),
    caught(Mutant::MarkerBeforeDecision, &["T-1", "T-2"]).with(&["transactions"]),
    caught(Mutant::JournalNotSynced, &["S-1", "S-2"]),
    caught(Mutant::JournalReusedEarly, &["S-1", "S-2"]),
    caught(Mutant::CommitsCountOutOfOrder, &["S-1", "S-2"]).with(&["power-cut"]),
    caught(Mutant::RolledSegmentNotReplayed, &["S-1", "S-2"]).with(&["power-cut-after-roll"]),
    caught(Mutant::DirectoryChangesAssumedInOrder, &["S-1", "S-2"]).with(&["power-cut-after-roll"]),
    caught(Mutant::AbsentLeaderKeepsIsr, &["P-66"]).with(&["crashes-only", "min-isr-one"]),
    caught(Mutant::TruncatedBatchesReplayed, &["S-1", "S-2", "S-22"])
        .with(&["power-cut-after-truncation"]),
    caught(Mutant::TailNotCompared, &["P-33"]).with(&["lose-log"]),
    caught(Mutant::EvictedProducerAccepted, &["P-3", "P-8", "R-16"]).with(&["producer-limit"]),
    caught(Mutant::UnsavedProducersNotRecorded, &["P-3", "P-8", "R-16"]).with(&[
        "disk-full",
        "late-retries",
        "size-retention",
    ]),
    caught(Mutant::MissingProducersSnapshotted, &["P-3", "P-8", "R-16"]).with(&[
        "stop-after-reset",
        "late-retries",
        "size-retention",
    ]),
    caught(Mutant::FileMinIsrIgnored, &["R-3"]).with(&["min-isr-in-file"]),
    caught(
        Mutant::DeletedBatchesCountAsImported,
        &["P-3", "P-8", "R-16"],
    )
    .with(&["import-strays", "late-retries", "size-retention"]),
    caught(Mutant::RecoveryTrustsIsr, &["R-3", "R-4", "R-5"]).with(&["recover-quorum"]),
    caught(Mutant::UndeleteTrustsAnyLog, &["R-4", "R-5"]).with(&["undelete"]),
    caught(Mutant::ImportKeepsFullIsr, &["R-4", "R-5"]).with(&["import-strays"]),
    caught(Mutant::OutdatedDiskTrusted, &["R-4", "R-5"]).with(&["restore-backup", "several-disks"]),
    caught(Mutant::ReplacedBatchAcknowledged, &["P-2"]).with(&["no-idempotence", "isolate"]),
    caught(Mutant::DemotionIgnoresMinIsr, &["P-24"]).with(&["lone-fault", "stall-two"]),
    caught(Mutant::SlowWithoutComparison, &["P-24"]).with(&["lone-fault", "all-slow"]),
    caught(Mutant::ControllerNeverResigns, &["P-66"]).with(&[
        "lone-fault",
        "combined",
        "block-calls",
    ]),
    caught(Mutant::StuckLeaderYieldsToAny, &["R-4", "R-5"]).with(&["stall-two", "kill"]),
    caught(Mutant::EpochsOnlyLocal, &["R-9"]).with(&["restore-cluster"]),
    caught(Mutant::NewerManifestIgnored, &["P-62", "P-2", "R-5"])
        .with(&["bucket", "recover-quorum"]),
    caught(Mutant::LastBatchNotCompared, &["P-65"])
        .with(&["planned-promotion", "unclean-election"]),
    caught(Mutant::CompactedCopyTrusted, &["P-65"]).with(&[
        "planned-promotion",
        "compaction",
        "backlog",
    ]),
    caught(Mutant::ObjectsNotAudited, &["P-63"]).with(&["restore-cluster", "damaged-object"]),
    caught(Mutant::HeldOffsetsForgotten, &["P-65"]).with(&["planned-promotion", "select-topic"]),
    caught(Mutant::OnePartitionHoldsAll, &["P-63", "P-65"])
        .with(&["forced-promotion", "stuck-topic"]),
    caught(Mutant::TransactionsTieNothing, &["P-63", "P-65"])
        .with(&["forced-promotion", "stuck-topic"]),
    caught(Mutant::ShareGroupNotMovedBack, &["P-65"]).with(&["forced-promotion"]),
    caught(Mutant::RetentionNotHeld, &["P-63", "P-2"]).with(&["restore-cluster"]),
    caught(Mutant::RestoreDropsCut, &["P-65"]).with(&["forced-promotion", "restore-standby"]),
];

#[derive(Parser)]
#[command(about = "Check that the simulator detects each injected bug")]
struct Arguments {
    /// Mutants to run, such as MU-4 (default: all)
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
    let (mut passed, mut catching) = (true, BTreeSet::new());
    for expected in EXPECTED {
        let name = format!("MU-{}", expected.mutant.number());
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
    let (next, stop) = (AtomicUsize::new(0), AtomicUsize::new(seeds.len()));
    let (began, sum) = (Instant::now(), Mutex::new(Search::default()));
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
