//! `ottla-sim-mutants`: enables each injected bug in turn and counts the seeds until an invariant
//! detects it. Prints one JSON object per line, which `just mutants` turns into a table.

use std::{
    collections::BTreeMap,
    process::ExitCode,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use clap::Parser;
use ottla_mutants::{Mutant, choose};
use ottla_sim::run;
use serde_json::json;

/// The mutants that the simulator can detect, each with the invariants it is expected to violate.
/// Any other violation does not count as detection.
const EXPECTED: [(Mutant, &[&str]); 27] = [
    (Mutant::AckBeforeReplication, &["P-1", "P-2", "P-3"]),
    (Mutant::PendingRemovalCounts, &["R-3", "R-4", "R-5"]),
    (Mutant::ReportBeforeFlush, &["R-3", "R-4", "R-5"]),
    (Mutant::TruncateToOwnHighWatermark, &["R-4", "R-5", "R-7"]),
    (Mutant::UnknownEpochMatches, &["R-2", "R-4", "R-9"]),
    (Mutant::EpochNotChecked, &["R-2", "R-4", "R-5", "R-10"]),
    (Mutant::AnyReplicaElected, &["R-4", "R-5"]),
    (Mutant::IncarnationNotChecked, &["R-3", "R-4", "R-5"]),
    (Mutant::UncleanStaysEligible, &["R-4", "R-5"]),
    (Mutant::FetchBeyondHighWatermark, &["P-40", "P-41"]),
    (Mutant::ProducersForgotten, &["R-16", "P-3", "P-8"]),
    (Mutant::AnswerBeforeLoaded, &["G-4", "G-6", "P-44"]),
    (Mutant::EndTxnEpochNotChecked, &["P-51", "P-52", "T-5"]),
    (Mutant::AbortedIndexNotRebuilt, &["T-7"]),
    (Mutant::HashOrder, &["C-2"]),
    (Mutant::TornBatchKept, &["S-1"]),
    (Mutant::CommitBeforeReplication, &["G-1", "G-4", "P-44"]),
    (Mutant::FailedSyncBelieved, &["S-6", "S-1"]),
    (Mutant::RevokedKept, &["G-2", "G-3"]),
    (Mutant::TombstoneRemovedEarly, &["L-3", "L-4"]),
    (Mutant::SwapNotAtomic, &["S-1", "L-2", "L-3"]),
    (Mutant::StaleDirectoryStaysEligible, &["R-4", "R-5"]),
    (Mutant::CommittedRecordsTruncated, &["R-7"]),
    (Mutant::MarkerBeforeDecision, &["T-1", "T-2"]),
    (Mutant::JournalNotSynced, &["S-1", "S-2"]),
    (Mutant::JournalReusedEarly, &["S-1", "S-2"]),
    (Mutant::TruncatedBatchesReplayed, &["S-1", "S-2", "S-22"]),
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
    seeds: u64,
}

/// The result of running seeds with one mutant, or with none.
#[derive(Default)]
struct Search {
    /// Number of seeds run, up to and including the first expected failure.
    seeds: u64,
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
    let (from, end) = (arguments.from, arguments.from + arguments.seeds);
    let (mut passed, mut last) = (true, from);
    for (mutant, expected) in EXPECTED {
        let name = format!("MU-{}", mutant.number());
        if !arguments.mutants.is_empty() && !arguments.mutants.contains(&name) {
            continue;
        }
        choose(Some(mutant));
        let found = search(&name, from..end, |id| expected.contains(&id));
        passed &= found.caught.is_some();
        last = last.max(from + found.seeds);
    }
    choose(None);
    // The same seeds must pass without any mutant.
    let baseline = search("none", from..last, |_| true);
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
fn search(
    name: &str,
    seeds: std::ops::Range<u64>,
    expected: impl Fn(&str) -> bool + Sync,
) -> Search {
    let (next, stop) = (AtomicU64::new(seeds.start), AtomicU64::new(seeds.end));
    let (began, sum) = (Instant::now(), Mutex::new(Search::default()));
    let work = || loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= stop.load(Ordering::Relaxed) {
            return;
        }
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
            stop.fetch_min(seed, Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let mut sum = sum.into_inner().unwrap_or_default();
    let last = sum.caught.as_ref().map_or(seeds.end, |(seed, ..)| seed + 1);
    sum.seeds = last - seeds.start;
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
